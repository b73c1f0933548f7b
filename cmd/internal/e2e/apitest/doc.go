// Package apitest checks that Go programs that import the packages of a release still compile, and
// that the server gets no new importable package.
//
// Each file in testdata lists the exported API of a release, one fact in a line. To add the list of
// a new release, unpack it into a directory that is named after its commit, and run:
//
//	go test ./cmd/internal/e2e/apitest -run TestReleasedNames -release /path/to/COMMIT
package apitest
