// Package apitest checks that Go programs that import the packages of a release still compile, and
// that the server exports no new name by accident.
//
// testdata/released.txt lists the exported API of the releases from 0.3.0 to 0.9.0, one fact in a
// line. Lines are only ever added. After each release, add its facts from the repository's root:
//
//	source=$(mktemp -d)
//	git archive COMMIT | tar -x -C "$source"
//	go test ./cmd/internal/e2e/apitest -count 1 -run TestReleasedNames -release "$source"
//
// Then name the release above, empty exportedOnPurpose, and check that git diff removes no line of released.txt.
package apitest
