#!/usr/bin/env bash
# kotlin.sh VERSION OUT: builds clients/kotlin as this version, and puts its jar and its POM into OUT. `make release` calls it.
set -euo pipefail
version=$1 out=$(cd "$2" && pwd)
cd "$(dirname "$0")/../.."

tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
mkdir "$tmp/src"
cp -R clients/kotlin/src/main "$tmp/src"
mkdir -p "$tmp/src/main/resources/META-INF/tidewire"
cp LICENSE "$tmp/src/main/resources/META-INF/tidewire"
# The POM gets the release's version, and loses the profile of our own checks.
sed -e "s|^  <version>.*|  <version>$version</version>|" -e '/<profiles>/,/<\/profiles>/d' clients/kotlin/pom.xml >"$tmp/pom.xml"
mvn -q -B -Dstyle.color=never -gs testdata/phones/kotlin/settings.xml -f "$tmp" -Dmaven.test.skip \
  -Dproject.build.outputTimestamp="${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}" package >&2
cp "$tmp/target/tidewire-$version.jar" "$out"
cp "$tmp/pom.xml" "$out/tidewire-$version.pom"
