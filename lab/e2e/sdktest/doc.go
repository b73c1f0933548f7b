// Package sdktest tests the published Centrifuge SDKs, libwebsockets, libcurl, Simple JWT and JJWT with real nodes.
// Each is unmodified and runs in its own process. The programs for this are in testdata/centrifuge,
// testdata/libraries and testdata/logins. The package has only tests.
package sdktest
