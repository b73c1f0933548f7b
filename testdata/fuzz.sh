#!/bin/sh
# fuzz.sh PACKAGE TARGET TIME [blind] runs one fuzz target for this time, and prints one line. If
# the target fails, it prints all output and exits with 255, which ends xargs.
#
# blind changes inputs at random, and does not measure which code they reach. It runs the package's
# ordinary test binary in bin/fuzz. To measure, Go has to compile everything differently, the
# standard library too, which takes minutes.
package=$1 target=$2 time=$3
if [ "$4" = blind ]; then
  found=$(mktemp -d)
  trap 'rm -rf "$found"' EXIT
  binary=$PWD/bin/fuzz/$(basename "$package").test
  cd "$package"
  set -- "$binary" -test.run '^$' -test.parallel 1 -test.fuzz "^$target\$" -test.fuzztime "$time" -test.fuzzcachedir "$found"
else
  set -- "${GO:-go}" test -run '^$' -parallel 1 -fuzz "^$target\$" -fuzztime "$time" "$package"
fi
if out=$("$@" 2>&1); then
  echo "$out" | tail -n 1 | sed "s|^|fuzz $target: |"
else
  echo "$out"
  exit 255
fi
