#!/usr/bin/env bash
# make installers: installs clients/js from this clone's last commit as its README says, with the newest npm and pnpm. The other
# tests use the machine's npm. TOOLS= names a directory in which the package managers are kept for the next run.
set -euo pipefail
cd "$(dirname "$0")/.."
repository=$PWD
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT

tools=${TOOLS:-$tmp/tools}
if [ ! -x "$tools/node_modules/.bin/pnpm" ]; then
  mkdir -p "$tools"
  echo '{"private":true,"allowScripts":{"pnpm":true}}' >"$tools/package.json"
  (cd "$tools" && npm install --no-audit --no-fund npm@latest pnpm@latest)
fi
export PATH=$tools/node_modules/.bin:$PATH

imports() { [ "$(node -p "require('tidewire').subject('orders', '7')")" = /orders/7 ]; }

# printed prints the README's block of commands that has this text.
printed() { awk -v text="$1" '/^```/ { if (index(block, text)) printf "%s", block; block = ""; inside = ($0 == "```sh"); next } inside { block = block $0 "\n" }' "$tmp/tidewire/clients/js/README.md"; }

git clone --quiet "$repository" "$tmp/tidewire"
for command in 'npm pack' 'git+'; do
  echo "== npm $(npm --version), with $command"
  cd "$(mktemp -d "$tmp/npm-XXXXXX")"
  echo '{"private":true}' >package.json
  REPOSITORY=file://$repository sh -ec "$(printed "$command")"
  imports
  npm ci
  imports
done

echo "== pnpm $(pnpm --version)"
mkdir "$tmp/pnpm" && cd "$tmp/pnpm"
echo '{"private":true}' >package.json
if ! pnpm add "git+file://$repository" >refusal 2>&1; then
  grep -A 1 'allowBuilds:$' refusal | sed 's/^ *//; 2s/^/  /' >pnpm-workspace.yaml || { cat refusal; exit 1; }
  pnpm add "git+file://$repository"
fi
imports
echo "Both have installed a client that can be imported."
