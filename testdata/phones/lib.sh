# What the run.sh of all languages share. Each defines five functions, then calls `main "$@"`:
#
#   install DIR       puts the toolchain into DIR
#   build             lints the library, and builds its driver into $out
#   driver            becomes the driver
#   example URL DIR   runs the first example of the library's README, with its store in DIR
#   newcomer DIR URL  makes a new project in DIR/app that uses the library, and runs it. DIR/tidewire is a copy of the
#                     repository, and $PRINTED is the first block under "Install" in the library's README
#
# and two variables: `toolchain`, a name with its version, and `megabytes`, the room that it needs. If tests need
# something of a build that is outside $out, its path is added to `outputs`.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../../.." && pwd)
out=$root/bin/phones/${here##*/}
outputs=("$out")
cache=${XDG_CACHE_HOME:-${HOME:?set HOME or XDG_CACHE_HOME}/.cache}/tidewire/phones

fail() {
  echo "phones, ${here##*/}: $*" >&2
  exit 3
}

need() { # TOOL HOW
  command -v "$1" >/dev/null || fail "$1 is not installed ($2)"
}

# Installs what clients/js needs, in the current directory. The builds of two folders may ask for it at the same time.
install_js_packages() (
  exec 9>"$out/../js.lock"
  ! command -v flock >/dev/null || flock 9
  [ -d node_modules ] || npm ci --prefer-offline --ignore-scripts
)

install_once() {
  [ ! -e "$tools.complete" ] || return 0
  mkdir -p "$cache"
  if command -v flock >/dev/null; then # another checkout may be installing it
    exec 9>"$tools.lock"
    flock 9
  fi
  if [ ! -e "$tools.complete" ]; then
    rm -rf "$tools"
    local free=$(($(df -Pk "$cache" | awk 'NR == 2 {print $4}') / 1024))
    [ "$free" -ge "$megabytes" ] || fail "$toolchain needs $megabytes MB, and $cache has $free: make room, or set XDG_CACHE_HOME"
    install "$tools" >&2
    touch "$tools.complete"
  fi
  exec 9>&-
}

# No build reads Go or Markdown. Every other file counts, so there is no list of sources that could be incomplete.
input_checksum() {
  {
    echo "$root $tools"
    env | sed -n '/^TIDEWIRE_TEST_[A-Z_]*SEEDS=/p' | sort
    for program in java node swiftc; do "$program" --version 2>/dev/null || true; done
    cd "$root" && git ls-files -z --cached --others --exclude-standard ':!*.go' ':!*.md' | { xargs -0 cksum 2>/dev/null || true; } | sort
  } | git hash-object --stdin
}

output_checksum() { { find "${outputs[@]}" -type f -exec cksum {} + 2>/dev/null || true; } | sort | git hash-object --stdin; }

run_build() {
  mkdir -p "$out"
  rm -f "$out.passed"
  build
}

build_if_changed() {
  local inputs
  inputs=$(input_checksum) # It is taken first, so that an edit during the build counts as a change.
  if [ "$(cat "$out.passed" 2>/dev/null)" = "$inputs $(output_checksum)" ]; then
    echo "phones, ${here##*/}: nothing has changed since its build passed"
    return
  fi
  run_build
  echo "$inputs $(output_checksum)" >"$out.passed"
}

main() {
  tools=$cache/$toolchain
  case ${1-} in
    install) install_once ;;
    build)
      install_once
      run_build
      ;;
    build-if-changed)
      install_once
      build_if_changed
      ;;
    where) echo "$tools" ;;
    driver | example | newcomer) "$@" ;;
    *) fail "usage: run.sh install | build | build-if-changed | where | driver | example URL DIR | newcomer DIR URL" ;;
  esac
}
