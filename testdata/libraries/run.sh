#!/usr/bin/env bash
# run.sh LIBRARY PORT REQUEST WORK_MS connects to a node on 127.0.0.1 with a WebSocket library for C,
# sends the request, and prints each message on a line. LIBRARY is libwebsockets or libcurl.
#
#   testdata/libraries/run.sh libcurl 8080 '{"op":"sub","id":1,"subject":"/prices/*"}' 0
#
# After each of its first 200 messages, the program reads nothing for WORK_MS milliseconds. It ends
# at the end of standard input, and fails if the connection ends before.
#
# With only a library, run.sh builds the program. It is kept in
#   ${XDG_CACHE_HOME:-$HOME/.cache}/tidewire/libraries/
# and built again when a file here changes. run.sh exits with 3 if a tool is missing.
set -euo pipefail

library=${1:?usage: run.sh libwebsockets|libcurl PORT REQUEST WORK_MS}
shift
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)

missing() {
  echo "run.sh: $library needs $1" >&2
  exit 3
}

compile() { cc -std=gnu23 -O1 -Wall -Wextra -pthread -o app "$here/$library.c" "$@"; }

build_libwebsockets() {
  cc -E -include libwebsockets.h - </dev/null >/dev/null 2>&1 || missing "its headers (Debian: apt-get install libwebsockets-dev)"
  compile -lwebsockets
}

# Debian 12 builds libcurl without WebSocket, so it comes from conda-forge.
build_libcurl() {
  local conda
  conda=$(command -v micromamba || command -v conda || echo "${CONDA:-}/bin/conda") # the last one is on GitHub's machines
  [ -x "$conda" ] || missing "micromamba (https://mamba.readthedocs.io)"
  "$conda" create -y -q -p "$PWD/curl" --override-channels -c conda-forge libcurl=8.23 >/dev/null
  compile -Icurl/include -Lcurl/lib -lcurl -Wl,-rpath,"$dir/curl/lib"
}

case $library in
  libwebsockets | libcurl) command -v cc >/dev/null || missing "a compiler for C23, such as GCC 16" ;;
  *) echo "run.sh: no such library: $library" >&2 && exit 2 ;;
esac

cache=${XDG_CACHE_HOME:-${HOME:?set HOME or XDG_CACHE_HOME}/.cache}/tidewire/libraries
dir=$cache/$library-$(cd "$here" && cat run.sh app.h "$library.c" | cksum | tr ' ' -)
if [ ! -d "$dir" ]; then
  # The folder appears complete or not at all.
  mkdir -p "$cache"
  work=$(mktemp -d "$cache/.build.XXXXXX")
  trap 'rm -rf "$work"' EXIT
  (cd "$work" && "build_$library" >&2)
  [ -d "$dir" ] || mv "$work" "$dir"
fi
[ $# -gt 0 ] || exit 0
exec "$dir/app" "$@"
