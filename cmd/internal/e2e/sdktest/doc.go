// Package sdktest tests the published Centrifuge SDKs, libwebsockets and libcurl with real nodes.
// Each is unmodified and runs in its own process. The programs for this are in testdata/centrifuge
// and testdata/libraries. The package has only tests.
package sdktest
