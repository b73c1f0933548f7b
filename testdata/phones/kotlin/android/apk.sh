#!/usr/bin/env bash
# apk.sh OUT R8_JAR: shrinks and signs what Maven has built of examples/android, without Android's SDK. `make apk` calls it.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
app=$here/../../../../examples/android/app
out=$1 r8=$2
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT

gradle() { sed -n "s/^ *$1 = \"\{0,1\}\([^\"]*\).*/\1/p" "$app/build.gradle.kts"; }

# Gradle wants the package in its own file, and aapt in the manifest. aapt also writes the rules that keep the manifest's classes.
sed "s/<manifest /&package=\"$(gradle namespace)\" /" "$app/src/main/AndroidManifest.xml" >"$tmp/AndroidManifest.xml"
aapt package -M "$tmp/AndroidManifest.xml" -S "$app/src/main/res" -I /usr/share/android-framework-res/framework-res.apk \
  --min-sdk-version "$(gradle minSdk)" --target-sdk-version "$(gradle targetSdk)" --version-code "$(gradle versionCode)" \
  -G "$tmp/manifest.pro" -F "$tmp/unsigned.apk"

IFS=: read -ra libraries <<<"$(cat "$here/target/libraries")"
android=$(tr : '\n' <"$here/target/classpath" | grep /android-all/)
jar cf "$tmp/app.jar" -C "$here/target/classes" .
# In a zip, R8 also writes the libraries' resources, such as the file by which coroutines find Android's main thread.
java -XX:+UseSerialGC -cp "$r8" com.android.tools.r8.R8 --release --min-api "$(gradle minSdk)" \
  --lib "$android" --lib "$(java -XshowSettings:properties -version 2>&1 | sed -n 's/^ *java.home = //p')" \
  --pg-conf "$tmp/manifest.pro" --pg-conf "$app/proguard-rules.pro" --output "$tmp/shrunk.zip" "$tmp/app.jar" "${libraries[@]}"
mkdir "$tmp/shrunk"
(cd "$tmp/shrunk" && jar xf ../shrunk.zip && rm -rf META-INF/{MANIFEST.MF,maven,*.kotlin_module} kotlin DebugProbesKt.bin)
dexdump -c "$tmp/shrunk/classes.dex"
jar ufM "$tmp/unsigned.apk" -C "$tmp/shrunk" .

# Android installs an update only if it has the same key, so the key is kept. It is for trying the app, and is no secret.
mkdir -p "$out"
[ -e "$out/debug.jks" ] || keytool -genkeypair -keystore "$out/debug.jks" -storepass android -keyalg RSA -validity 10000 -dname CN=debug 2>/dev/null
zipalign -f 4 "$tmp/unsigned.apk" "$out/orders.apk"
apksigner sign --ks "$out/debug.jks" --ks-pass pass:android "$out/orders.apk"
apksigner verify "$out/orders.apk"
wc -c "$out/orders.apk"
