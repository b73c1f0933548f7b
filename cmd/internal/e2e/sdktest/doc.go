// Package sdktest tests the published Centrifuge SDKs with real nodes. Each SDK is unmodified and
// runs in its own process. The programs for this are in testdata/centrifuge. The package has only
// tests.
package sdktest
