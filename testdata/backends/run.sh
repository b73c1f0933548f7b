#!/usr/bin/env bash
# run.sh installs what examples/backends/python and readers.py need, with pip as it is configured, and prints the
# path of a Python that has it. `run.sh lint` runs ruff and mypy on that folder instead.
#
# The packages are kept in ${XDG_CACHE_HOME:-$HOME/.cache}/tidewire/backends/, and installed again when
# their versions change. run.sh exits with 3 if Python is missing.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

python3 -c 'import ensurepip, sys; sys.exit(sys.version_info < (3, 15))' 2>/dev/null || {
  echo "run.sh: needs Python 3.15 or newer with venv, which is not installed" >&2
  exit 3
}

example=examples/backends/python
cache=${XDG_CACHE_HOME:-${HOME:?set HOME or XDG_CACHE_HOME}/.cache}/tidewire/backends
dir=$cache/$({ python3 -V && cat $example/requirements.txt testdata/backends/{linters,readers}.txt; } | cksum | tr ' ' -)
if [ ! -d "$dir" ]; then
  # The folder appears complete or not at all, also if two processes install at once.
  mkdir -p "$cache"
  work=$(mktemp -d "$cache/.install.XXXXXX")
  trap 'rm -rf "$work"' EXIT
  python3 -m venv "$work"
  "$work/bin/python" -m pip install --quiet --disable-pip-version-check --no-compile \
    -r $example/requirements.txt -r testdata/backends/linters.txt -r testdata/backends/readers.txt >&2
  [ -d "$dir" ] || mv "$work" "$dir"
fi

if [ "${1:-}" != lint ]; then
  echo "$dir/bin/python"
  exit
fi
"$dir/bin/ruff" check --no-cache --target-version py315 --line-length 120 --select E,F,W,I,B,UP,ANN $example
"$dir/bin/ruff" format --no-cache --target-version py315 --line-length 120 --diff $example
"$dir/bin/python" -m mypy --strict --python-version 3.15 --cache-dir "$dir/mypy-cache" $example
