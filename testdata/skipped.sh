#!/bin/sh
# skipped.sh: flags of `go test` for the tests that the last `make test` and `make e2e` skipped, all or in part, because they need other
# programs. It prints nothing, which runs all tests, if one of them did not pass here or a test has changed since.
runs="bin/tests/test bin/tests/e2e"
for run in $runs; do
  grep -qs '^DONE ' "$run.log" && [ -z "$(find . -name node_modules -prune -o -name '*_test.go' -newer "$run.log" -print | head -n 1)" ] || exit 0
  # A package that has crashed or did not compile has not reported all its skips.
  if grep -q '"Action":"fail"' "$run.json"; then exit 0; fi
done
names=$(for run in $runs; do sed -n 's/.*"Action":"skip".*"Test":"\([^"/]*\).*/\1/p' "$run.json"; done | sort -u | paste -sd '|' -)
[ -z "$names" ] || echo "-run ^($names)\$"
