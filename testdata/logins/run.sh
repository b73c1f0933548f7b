#!/usr/bin/env bash
# run.sh django|jjwt SECRET_FILE USER... writes a new secret into the file, in the form that users of that library
# keep it, and prints a token for each user. With only the library's name, run.sh only installs it.
#
# The libraries come from pip and Maven as they are configured. They are kept in
# ${XDG_CACHE_HOME:-$HOME/.cache}/tidewire/logins/, and installed again when a file in their folder changes.
set -euo pipefail

library=${1:?name django or jjwt}
shift
here=$(cd "$(dirname "${BASH_SOURCE[0]}")/$library" && pwd)
cache=${XDG_CACHE_HOME:-${HOME:?set HOME or XDG_CACHE_HOME}/.cache}/tidewire/logins
dir=$cache/$library-$(cat -- "$here"/* | cksum | tr ' ' -)

install_django() {
  python3 -m venv venv
  venv/bin/python -m pip install --quiet --disable-pip-version-check --no-compile -r requirements.txt
}

install_jjwt() {
  mvn -q -B -Dstyle.color=never dependency:copy-dependencies -DoutputDirectory=jars
  javac --release 25 -cp 'jars/*' Login.java
}

if [ ! -d "$dir" ]; then
  # The folder appears complete or not at all, also if two processes install at once.
  mkdir -p "$cache"
  work=$(mktemp -d "$cache/.install.XXXXXX")
  trap 'rm -rf "$work"' EXIT
  cp "$here"/* "$work"
  (cd "$work" && "install_$library" >&2)
  [ -d "$dir" ] || mv "$work" "$dir"
fi

[ $# -gt 0 ] || exit 0
case $library in
  django) "$dir/venv/bin/python" "$dir/login.py" "$@" ;;
  jjwt) java -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -cp "$dir:$dir/jars/*" Login "$@" ;;
esac
