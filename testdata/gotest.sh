#!/usr/bin/env bash
# gotest.sh NAME PACKAGES FLAGS...: `go test`, with what was printed in bin/tests/NAME.log, and what each test printed in
# NAME.json. `make lint` runs go vet, so this does not.
#
# A test that fails, fails the run. There is one exception, and only if NAME is "real": a test that ends with wait.Late runs
# once more, by itself, if nothing else has failed. NAME.late lists these, and `make` ends with their names.
set -uo pipefail
name=$1 packages=$2 logs=${LOGS:-bin/tests}
shift 2
mkdir -p "$logs"

# Go's test cache has the name of the temporary folder in its keys, so each target of a checkout keeps one name. If another run
# or another user has that folder, this run takes a random one.
claim_memory() {
  local sum
  sum=$(echo "$UID $PWD $logs $name" | cksum)
  memory=/dev/shm/tidewire-${sum%% *}
  mkdir -p "$memory" && [ ! -L "$memory" ] && [ -O "$memory" ] && exec 9<"$memory" && flock -n 9 && return
  memory=$(mktemp -d /dev/shm/tidewire-XXXXXX)
}

# Virtual time stands still while a disk writes. So the tests' files are in memory, where Linux has room for them and may run
# programs from there. t.TempDir prefers GOTMPDIR, so both variables name that folder.
room=$(df --output=avail /dev/shm 2>/dev/null | tail -n 1)
if [ "${room:-0}" -gt 6000000 ] && claim_memory; then
  trap 'rm -rf "$memory"' EXIT
  chmod 755 "$memory" # a test acts as another user
  if cp /bin/true "$memory" && "$memory/true"; then export GOTMPDIR=$memory TMPDIR=$memory; fi
fi
rm -f "$logs/$name".*
export GORACE="suppressions='$PWD/testdata/race.txt' ${GORACE:-}"

run() { # LOG PACKAGES FLAGS...
  ${GO:-go} tool gotestsum --format standard-quiet --hide-summary skipped --jsonfile "$1.json" --packages "$2" -- -vet=off "${@:3}" 2>&1 9<&- | tee "$1.log"
}

export TIDEWIRE_TEST_LATE=fail
if [ "$name" != real ]; then
  run "$logs/$name" "$packages" "$@"
  exit
fi
TIDEWIRE_TEST_LATE=skip run "$logs/$name" "$packages" "$@" || exit
sed -n 's/.*"Package":"\([^"]*\)","Test":"\([^"/]*\).*ONLY LATE: .*/\1 \2/p' "$logs/$name.json" | sort -u >"$logs/$name.late"
for package in $(cut -d' ' -f1 "$logs/$name.late" | uniq); do
  tests=$(sed -n "s|^$package ||p" "$logs/$name.late" | paste -sd '|' -)
  run "$logs/$name.again-${package##*/}" "$package" "$@" -parallel 1 -run "^($tests)\$" || exit
done
