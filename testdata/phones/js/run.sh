#!/usr/bin/env bash
# clients/js for `make phones`, where it runs only TestDevice: see ../README.md. `make js` lints it.
. "$(dirname "$0")/../lib.sh"

toolchain=js
megabytes=0
outputs+=("$root/clients/js/node_modules/.package-lock.json")

install() { need npm "it comes with Node.js 26"; }

build() {
  cd "$root/clients/js"
  install_js_packages
  node_modules/.bin/esbuild src/index.ts --bundle --format=cjs --target=es2022 --log-level=warning --outfile="$out/tidewire.cjs"
}

driver() { exec node "$here/driver.mjs" "$out/tidewire.cjs"; }

main "$@"
