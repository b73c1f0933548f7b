#!/usr/bin/env bash
# clients/dart for `make phones`: see ../README.md.
. "$(dirname "$0")/../lib.sh"

version=3.12.1
toolchain=dart-$version
megabytes=1600 # with the package from which it is unpacked

dart() { CI=true PUB_CACHE=${PUB_CACHE:-$out/pub} "$tools/bin/dart" --suppress-analytics "$@"; }

install() {
  local conda
  conda=$(command -v micromamba || command -v conda || echo "${CONDA:-}/bin/conda") # the last one is on GitHub's machines
  need "$conda" "Dart comes with micromamba: https://mamba.readthedocs.io"
  "$conda" create -y -q -p "$1" --override-channels -c conda-forge "dart-sdk=$version"
  echo $version >"$1/version" # the package lacks it, and `dart analyze` crashes
}

build() {
  cd "$root/clients/dart"
  dart pub get --offline
  dart format --output none --set-exit-if-changed .
  dart analyze --fatal-infos
  dart compile exe tool/driver.dart -o "$out/driver"
  cd "$here"
  dart pub get --offline
  dart format --output none --set-exit-if-changed .
  dart analyze --fatal-infos
  dart run --verbosity error checks/main.dart
  dart compile exe example.dart -o "$out/example"
  cd "$root/examples/my-orders/phone" # the tutorial's
  dart pub get --offline
  dart format --output none --set-exit-if-changed .
  dart analyze --fatal-infos
}

driver() { exec "$out/driver"; }

example() { exec "$out/example" "$@"; }

newcomer() {
  mkdir -p "$1/app/bin"
  cd "$1/app"
  cp "$here"/{orders,web}.dart bin
  cat >pubspec.yaml <<END
name: orders
environment:
  sdk: ^3.7.0
$PRINTED
END
  export PUB_CACHE=$1/pub
  dart pub get >&2
  dart run --verbosity error bin/orders.dart "$2" | tee native.txt

  # Node.js has a browser's WebSocket and fetch.
  need node "Node.js 26 or newer"
  dart compile js -O1 -Dnode="$2" bin/web.dart -o web.js >&2
  node -e 'globalThis.self = globalThis; require("./web.js")' | diff native.txt - >&2
}

main "$@"
