#!/usr/bin/env bash
# examples/react-native for `make phones`, where it runs only TestReactNative: see ../README.md.
. "$(dirname "$0")/../lib.sh"

toolchain=react-native-$(cksum <"$here/package-lock.json" | cut -d' ' -f1)
megabytes=700

install() {
  need npm "it comes with Node.js 26"
  mkdir -p "$1"
  cp "$here"/{package.json,package-lock.json,.npmrc} "$1"
  (cd "$1" && npm ci --prefer-offline --ignore-scripts --loglevel=error)
}

# The example gets the client as a package would bring it: built, and with its types.
add_client() { # DIR
  cd "$root/clients/js"
  if [ ! -e dist/cjs/index.d.ts ] || [ -n "$(find src build.js -newer dist/index.d.ts)" ]; then
    install_js_packages
    npm run --silent types
  fi
  mkdir -p "$1"
  cp -R package.json dist react "$1"
}

build() {
  # Metro reads only what is below the project, and other checkouts share $tools. So a copy gets hard links to the packages.
  app=$(mktemp -d "$tools.app.XXXXXX")
  trap 'rm -rf "$app"' EXIT
  cp -R "$root"/examples/react-native/{*.json,*.ts,*.tsx} "$app"
  cp -RPl "$tools/node_modules" "$app"
  add_client "$app/node_modules/tidewire"
  cd "$app"

  # Expo must not use the network or the user's files. The test puts a real token in place of this one.
  mkdir .home
  env -u EXPO_PUBLIC_NODE HOME="$app/.home" TMPDIR="$app/.home" CI=1 EXPO_OFFLINE=1 EXPO_NO_TELEMETRY=1 EXPO_NO_DOTENV=1 \
    EXPO_PUBLIC_TOKEN=TOKEN-OF-THE-TEST node_modules/.bin/expo export --max-workers 1 --no-bytecode --no-minify --platform android --platform ios

  node "$here/lower.mjs" "$tools" dist/_expo/static/js/android/*.js >"$out/android.js" &
  local lowering=$! status=0
  check || status=$?
  wait "$lowering"
  return "$status"
}

# The test needs a bundle as text, so Expo has made no bytecode, and its compiler runs here.
check() {
  for platform in android ios; do
    "node_modules/hermes-compiler/hermesc/$(hermes_folder)/hermesc" -w -O0 -emit-binary -out "$out/$platform.hbc" dist/_expo/static/js/"$platform"/*.js || return
  done
  node_modules/.bin/tsc
}

hermes_folder() { if [ "$(uname)" = Darwin ]; then echo osx-bin; else echo linux64-bin; fi; }

# This is no driver of the other tests: it runs the app's own, against the node and with the token of the environment.
driver() {
  TOOLS=$tools HERMES=$tools/node_modules/hermes-engine-cli/$(hermes_folder)/hermes BUNDLE=$out/android.js exec node --test-reporter=spec "$here/app.test.mjs"
}

main "$@"
