#!/usr/bin/env bash
# run.sh SDK URL CHANNEL... subscribes to channels with a published Centrifuge SDK, and prints one
# JSON object a line for everything that happens. SDK is js, js-5.6, go, python or java.
#
#   testdata/centrifuge/run.sh python ws://127.0.0.1:8080/connection/websocket '/prices/*'
#
#   SDK_PROTOBUF=1     uses Protobuf instead of JSON; java always does
#   SDK_TOKEN=FILE     has the token. The SDK reads the file again when it needs a new one
#   SDK_DATA=JSON      is sent as data with each subscription
#   SDK_FILTER=JSON    is the tags filter of each subscription; java has none
#   SDK_PROGRAM=FILE   runs another program with the SDK: one in Python, or one file in Java. See
#                      ../../examples
#
# Each line of standard input is a command. At the end of standard input, the program disconnects
# and ends. The commands are:
#
#   rpc METHOD JSON     publish CHANNEL JSON     history CHANNEL LIMIT     filter CHANNEL JSON
#   disconnect          connect
#
# Without a URL, run.sh only installs what the SDK needs, with npm, go, pip or Maven as they are
# configured. It is kept in
#   ${XDG_CACHE_HOME:-$HOME/.cache}/tidewire/centrifuge/
# and installed again when the SDK's folder here changes. run.sh exits with 3 if a tool is missing.
set -euo pipefail

sdk=${1:?usage: run.sh js|js-5.6|go|python|java URL CHANNEL...}
shift
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)

need() { # TOOL PRODUCT
  command -v "$1" >/dev/null || {
    echo "run.sh: $sdk needs $1, which is not installed (it comes with $2)" >&2
    exit 3
  }
}

language=${sdk%%-*}
case $sdk in
  js | js-5.6) need node 'Node.js 26' && need npm 'Node.js 26' ;;
  go) need go 'Go 1.27' ;;
  python) need python3 'Python 3.15' ;;
  java) need javac 'Java 25' && need mvn 'Maven 3.10' ;;
  *) echo "run.sh: no such SDK: $sdk" >&2 && exit 2 ;;
esac

install_js() {
  npm ci --silent --ignore-scripts --prefer-offline
}
install_go() {
  GOWORK=off CGO_ENABLED=0 go build -o client .
}
install_python() {
  python3 -m venv venv
  venv/bin/python -m pip install --quiet --disable-pip-version-check -r requirements.txt
}
install_java() {
  mvn -q -B -Dstyle.color=never dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory=jars
  javac --release 25 -cp 'jars/*' -d classes Main.java
}

cache=${XDG_CACHE_HOME:-${HOME:?set HOME or XDG_CACHE_HOME}/.cache}/tidewire/centrifuge
dir=$cache/$language-$(cd "$here/$language" && cat -- * | cksum | tr ' ' -)
if [ ! -d "$dir" ]; then
  # The folder appears complete or not at all. If two processes install at once, both do the work,
  # and one folder stays.
  mkdir -p "$cache"
  work=$(mktemp -d "$cache/.install.XXXXXX")
  trap 'rm -rf "$work"' EXIT
  cp "$here/$language"/* "$work"
  (cd "$work" && "install_$language" >&2)
  [ -d "$dir" ] || mv "$work" "$dir"
fi
[ $# -gt 0 ] || exit 0

case $sdk in
  js) exec node "$dir/client.mjs" "$@" ;;
  js-5.6) SDK_OLD=1 exec node "$dir/client.mjs" "$@" ;;
  go) exec "$dir/client" "$@" ;;
  python) exec "$dir/venv/bin/python" "${SDK_PROGRAM:-$dir/client.py}" "$@" ;;
  java) exec java -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -cp "$dir/classes:$dir/jars/*" "${SDK_PROGRAM:-Main}" "$@" ;;
esac
