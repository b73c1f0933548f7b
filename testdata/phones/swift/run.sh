#!/usr/bin/env bash
# clients/swift for `make phones`: see ../README.md. On a Mac the driver uses Apple's WebSocket.
. "$(dirname "$0")/../lib.sh"

toolchain=swift-6.0-trixie
megabytes=2600 # with the packages from which it is unpacked

# A machine with its own Swift, such as a Mac or one of GitHub's, needs nothing installed.
has_swift() { command -v swiftc >/dev/null; }
if has_swift; then toolchain=swift-own megabytes=0; fi

# Debian 12 and conda-forge have no Swift. This unpacks that of Debian 13 into DIR, and installs nothing on the machine.
install() {
  if has_swift; then return; fi
  need apt-get "or install Swift 6: https://www.swift.org/install"
  local apt=$1/apt keys=/usr/share/keyrings/debian-archive-keyring.gpg mirror
  mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' 'Component: main' | awk '/\/debian\/$/ && !seen++')
  mirror=${TIDEWIRE_TEST_DEBIAN:-$mirror}
  [ -n "$mirror" ] || fail "apt knows no mirror of Debian: name one in TIDEWIRE_TEST_DEBIAN"
  [ -e $keys ] || fail "Debian's keys are not installed (apt-get install debian-archive-keyring)"
  mkdir -p "$apt"/{lists/partial,cache/archives/partial,empty} "$1"/{usr/{bin,lib,lib64,sbin},proc,dev,tmp}
  for folder in bin lib lib64 sbin; do ln -s usr/$folder "$1/$folder"; done
  touch "$apt/status"
  echo "deb [signed-by=$keys] $mirror trixie main" >"$apt/sources.list"
  local own=(-qq -o Dir::Etc::SourceList="$apt/sources.list" -o Dir::Etc::SourceParts="$apt/empty" -o Acquire::Retries=5
    -o Dir::State::Lists="$apt/lists" -o Dir::State::status="$apt/status" -o Dir::Cache="$apt/cache"
    -o APT::Sandbox::User="$(id -un)" -o Debug::NoLocking=1)
  apt-get "${own[@]}" update
  apt-get "${own[@]}" install -d -y --no-install-recommends swiftlang swiftlang-dev libc6-dev libstdc++-14-dev \
    libssl-dev zlib1g-dev git dash coreutils
  for deb in "$apt"/cache/archives/*.deb; do
    dpkg-deb --fsys-tarfile "$deb" | tar -x --keep-directory-symlink -C "$1" --exclude='*lldb*' --exclude='*sourcekit*' \
      --exclude=clangd --exclude=swift_static --exclude='./usr/share/doc' --exclude='./usr/share/locale'
  done
  rm -r "$apt"
}

# within DIR COMMAND… runs a command of the toolchain in DIR, which it sees under the same name, like the checkout.
within() {
  if has_swift; then
    (cd "$1" && "${@:2}")
    return
  fi
  local as_root=(--mount)
  [ "$(id -u)" = 0 ] || as_root+=(--map-root-user)
  # The mounts exist only for this command, and end with it.
  unshare "${as_root[@]}" sh -ec 'tools=$1 root=$2 dir=$3; shift 3
    mount -t tmpfs tmpfs "$tools/tmp"
    for path in /proc /dev "$root" "$dir"; do mkdir -p "$tools$path"; mount --rbind "$path" "$tools$path"; done
    exec env -i HOME=/tmp PATH=/usr/libexec/swift/bin:/usr/bin:/usr/sbin chroot "$tools" env -C "$dir" "$@"' sh "$tools" "$root" "$@"
}

build() {
  local strict=(-swift-version 6 -warnings-as-errors -wmo -module-cache-path "$out/modules")
  within "$root" swift format lint --strict --recursive --configuration clients/swift/.swift-format \
    Package.swift clients/swift/Sources "$here"
  within "$out" swiftc "${strict[@]}" -module-name Tidewire -parse-as-library -enable-testing -emit-module -c -o Tidewire.o \
    "$root"/clients/swift/Sources/Tidewire/*.swift
  within "$out" swiftc "${strict[@]}" -I . -I "$here/system" -o driver "$here"/driver/*.swift Tidewire.o
  within "$out" swiftc "${strict[@]}" -I . -parse-as-library -o parsers "$here"/{Lifecycles,Parsers,Promises,Publishes,Stores}.swift \
    Tidewire.o
  within "$out" ./parsers
  within "$out" swiftc "${strict[@]}" -I . -parse-as-library -o example "$here/Example.swift" Tidewire.o
  # The screen of docs/phones.md.
  mkdir -p "$out/standins"
  for framework in Network SwiftUI UIKit; do
    within "$out/standins" swiftc "${strict[@]}" -module-name $framework -parse-as-library -emit-module -c -o $framework.o \
      "$here/standins/$framework.swift"
  done
  within "$out" swiftc "${strict[@]}" -I . -I standins -parse-as-library -o scenes "$here"/{Screen,Scenes}.swift Tidewire.o \
    standins/{Network,SwiftUI,UIKit}.o
  within "$out" ./scenes
}

# The toolchain's loader finds its libraries without the mounts, so the program sees the tests' files.
become() { # PROGRAM ARGUMENT…
  if has_swift; then exec "$@"; fi
  local libraries=("$tools"/usr/lib/*-linux-gnu)
  exec "$libraries"/ld-linux-*.so.? --library-path "$libraries:$tools/usr/libexec/swift/lib/swift/linux" "$@"
}

driver() { become "$out/driver"; }

example() { become "$out/example" "$@"; }

newcomer() {
  mkdir -p "$1/app/Sources"
  cp "$here/Orders.swift" "$1/app/Sources"
  cat >"$1/app/Package.swift" <<END
// swift-tools-version:6.0
import PackageDescription

let package = Package(
    name: "Orders",
    platforms: [.macOS(.v12)],
    dependencies: [$PRINTED],
    targets: [.executableTarget(name: "Orders", dependencies: [.product(name: "Tidewire", package: "tidewire")])]
)
END
  within "$1" swift build --package-path app >&2
  within "$1" app/.build/debug/Orders "$2"
}

main "$@"
