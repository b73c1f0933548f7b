#!/usr/bin/env bash
# run.sh CASES SEED prints what Confluent's and Google's libraries for Python make of generated values: see cases.py.
# Without arguments, run.sh only installs the libraries, with pip as it is configured.
#
# They are kept in ${XDG_CACHE_HOME:-$HOME/.cache}/tidewire/serializers/, and installed again when their versions
# change. run.sh exits with 3 if Python is missing.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"

# Tink has no wheel for Python 3.15 yet, so this folder names an older one.
python=python$(cat .python-version)
"$python" -c 'import ensurepip' 2>/dev/null || {
  echo "run.sh: needs $python with venv, which is not installed" >&2
  exit 3
}

cache=${XDG_CACHE_HOME:-${HOME:?set HOME or XDG_CACHE_HOME}/.cache}/tidewire/serializers
dir=$cache/$({ "$python" -V && cat requirements.txt; } | cksum | tr ' ' -)
if [ ! -d "$dir" ]; then
  # The folder appears complete or not at all, also if two processes install at once.
  mkdir -p "$cache"
  work=$(mktemp -d "$cache/.install.XXXXXX")
  trap 'rm -rf "$work"' EXIT
  "$python" -m venv "$work"
  "$work/bin/python" -m pip install --quiet --disable-pip-version-check -r requirements.txt >&2
  [ -d "$dir" ] || mv "$work" "$dir"
fi

[ $# = 0 ] || exec "$dir/bin/python" -B "$1.py" "$2"
