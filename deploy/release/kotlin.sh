#!/usr/bin/env bash
# kotlin.sh OUT: builds clients/kotlin, and puts its jar and its POM into the folder OUT. Users and `make release` call it.
# The version is the POM's at every commit, because that is the one which the README tells apps to depend on.
set -euo pipefail
[ $# = 1 ] || { echo "usage: kotlin.sh FOLDER" >&2; exit 2; }
command -v mvn >/dev/null || { echo "kotlin.sh needs a JDK and Maven" >&2; exit 1; }
mkdir -p "$1"
out=$(cd "$1" && pwd)
cd "$(dirname "$0")/../.."
version=$(sed -n 's|^  <version>\(.*\)</version>$|\1|p' clients/kotlin/pom.xml)

tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
mkdir "$tmp/src"
cp -R clients/kotlin/src/main "$tmp/src"
mkdir -p "$tmp/src/main/resources/META-INF/tidewire"
cp LICENSE "$tmp/src/main/resources/META-INF/tidewire"
# The POM loses the profile of our own checks.
sed '/<profiles>/,/<\/profiles>/d' clients/kotlin/pom.xml >"$tmp/pom.xml"
mvn -q -B -Dstyle.color=never -gs testdata/phones/kotlin/settings.xml -f "$tmp" -Dmaven.test.skip \
  -Dproject.build.outputTimestamp="${SOURCE_DATE_EPOCH:-946684800}" package >&2
cp "$tmp/target/tidewire-$version.jar" "$out"
cp "$tmp/pom.xml" "$out/tidewire-$version.pom"
