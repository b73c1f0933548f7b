#!/bin/sh
# build.sh DIR builds the helpdesk into DIR: the programs helpdesk, helpdesk-notifier and tidewire, and the app's files in helpdesk-app.
# The app takes the client from this repository, and React and esbuild from the client's packages.
set -eu
mkdir -p "$1"
out=$(cd "$1" && pwd)
cd "$(dirname "$0")/../.."

if ! command -v npm >/dev/null; then
  echo "The helpdesk needs Node.js 26 or newer and npm." >&2
  exit 1
fi
(
  cd clients/js
  [ -e node_modules/.package-lock.json ] || npm ci --prefer-offline --ignore-scripts --no-audit --no-fund
  app=../../examples/helpdesk/app
  NODE_PATH=node_modules node_modules/.bin/esbuild $app/main.tsx $app/style.css $app/worker.js $app/index.html $app/manifest.json \
    --bundle --minify --sourcemap --format=esm --loader:.html=copy --loader:.json=copy --alias:tidewire=./src \
    --outdir="$out/helpdesk-app" --log-level=warning
)
"${GO:-go}" build -o "$out/" ./cmd/tidewire ./examples/helpdesk
"${GO:-go}" build -o "$out/helpdesk-notifier" ./examples/helpdesk/notifier
