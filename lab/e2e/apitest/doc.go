// Package apitest checks that Go programs that import clients/go or its tidewiretest from a release still compile.
// The manual shows no other package, so the server's names change freely.
//
// testdata/released.txt lists what the releases from 0.3.0 to 0.12.0 export there, one fact in a
// line. Lines are only ever added. After each release, add its facts from the repository's root:
//
//	source=$(mktemp -d)
//	git archive COMMIT | tar -x -C "$source"
//	go test ./lab/e2e/apitest -count 1 -run TestReleasedNames -release "$source"
//
// Then name the release above, and check that git diff removes no line of released.txt.
package apitest
