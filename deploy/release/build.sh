#!/usr/bin/env bash
# make release: everything that a release consists of, into bin/release (OUT=). The same commit and Go version make the same bytes.
set -euo pipefail
cd "$(dirname "$0")/../.."

platforms=${PLATFORMS:-linux/amd64 linux/arm64 darwin/amd64 darwin/arm64}
packagers=${PACKAGERS-deb rpm}
kotlin=${KOTLIN-yes} # KOTLIN= leaves out the jar, which takes a minute
nfpm=github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.48.0
out=${OUT:-$PWD/bin/release} # a full path
umask 022

die() { echo "make release: $*" >&2; exit 1; }
# Go ignores the toolchain of go.mod with GOTOOLCHAIN=local, and an older one has known vulnerabilities.
patched=$(sed -n 's/^toolchain //p' go.mod)
installed=$(go env GOVERSION)
printf '%s\n' "$patched" "${installed%%[ -]*}" | sort -V -C || die "this is $installed, but a release needs $patched or newer: install it, or set GOTOOLCHAIN=auto"
tar=$(command -v gtar || command -v tar)
"$tar" --version | grep -q GNU && command -v sha256sum >/dev/null || die "this needs GNU tar and sha256sum (macOS: brew install gnu-tar coreutils)"
command -v npm >/dev/null || die "clients/js needs Node.js 26 or newer and npm"
[ -z "$kotlin" ] || command -v mvn >/dev/null || die "clients/kotlin needs a JDK and Maven (KOTLIN= leaves it out)"

tag=$(deploy/release/version.sh)
version=${tag#v}
# Without a commit the files get a fixed time, the start of 2000, so that the same source still makes the same bytes.
SOURCE_DATE_EPOCH=946684800
[ ! -e .git ] || SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
export SOURCE_DATE_EPOCH TZ=UTC

tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
mkdir -p "$out"
rm -f "$out"/tidewire* "$out/SHA256SUMS"

echo "Tidewire $tag"
go run ./lab/licences -sbom "$out/tidewire_$version.cdx.json" -notices "$tmp/THIRD-PARTY" -release "$tag"

for platform in $platforms; do
  os=${platform%/*} arch=${platform#*/}
  files=$tmp/tidewire_${version}_${os}_$arch
  mkdir "$files"
  make --no-print-directory -s programs GOOS="$os" GOARCH="$arch" RELEASED="$tag" TO="$files"
  cp LICENSE "$tmp/THIRD-PARTY" "$files"
  if [ "$os" = linux ]; then
    for packager in $packagers; do
      VERSION=$version ARCH=$arch FILES=$files go run "$nfpm" package -f deploy/release/nfpm.yaml -p $packager -t "$out/" >/dev/null
    done
    cp deploy/systemd/* "$files"
  fi
  "$tar" --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner --mode=u=rwX,go=rX -C "$tmp" -cf - "${files##*/}" | gzip -n >"$out/${files##*/}.tar.gz"
done

# Packed from a copy, whose version is the tag's.
"$tar" --exclude=node_modules --exclude=dist --exclude=package.json.whole -cf - clients/js | "$tar" -xf - -C "$tmp"
(cd "$tmp/clients/js" && npm pkg set "version=$version" && npm pack --silent --pack-destination "$out" >/dev/null)

[ -z "$kotlin" ] || deploy/release/kotlin.sh "$out"

cd "$out"
sha256sum tidewire* >SHA256SUMS
cat SHA256SUMS
