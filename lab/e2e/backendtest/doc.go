// Package backendtest runs the backends of examples/backends as processes of their own, with real nodes and
// the Go client. The package has only tests.
package backendtest
