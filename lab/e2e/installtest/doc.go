// Package installtest tests how people install Tidewire: the packages that `make release` builds,
// and the files in deploy. It has only tests.
package installtest
