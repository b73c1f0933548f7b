#!/usr/bin/env bash
# clients/kotlin and examples/android for `make phones`: see ../README.md. Beside the commands of all languages:
#
#   android  runs the example's tests on Robolectric, with the node at NODE and the backend at BACKEND
#   apk      builds the example's APK
. "$(dirname "$0")/../lib.sh"

# The toolchain is a Maven repository of its own, so the library is not installed into the user's.
toolchain=kotlin-2.5.0-robolectric-4.15.1
megabytes=1200
r8=9.6.3 # This is the release line of the example's Gradle plugin for Android.

quick=(-XX:+UseSerialGC -XX:TieredStopAtLevel=1) # these programs end before a better compiler would pay

target=$root/clients/kotlin/target
classes="$target/classes:$target/test-classes:$target/dependency/*"
example=$here/android/target
outputs+=("$target" "$example")

# Downloads get the better compiler, because without it TLS takes several times as long.
fetch() { mvn -q -B -Dstyle.color=never -gs "$here/settings.xml" -Dmaven.repo.local="$tools" "$@"; }
maven() { MAVEN_OPTS="${quick[*]} -Xms512m ${MAVEN_OPTS-}" fetch "$@"; }

install() {
  need javac "it comes with Java 25"
  need mvn "it comes with Maven 3.10"
  # Without sources, a build of the example downloads the compiler, Robolectric and the Androids, and does nothing else.
  mkdir -p "$1/download"
  cp "$here/android/pom.xml" "$1/download"
  fetch -f "$1/download" -Ddownload -Dexample=. test-compile dependency:copy@androids
  mkdir "$1/androids"
  ln -s "$1"/org/robolectric/android-all-instrumented/*/*.jar "$1/androids"
  "$here/android/androidx-test.sh" "$1/androidx-test" "$(cat "$1/download/target/classpath")"
  rm -r "$1/download"
}

build() {
  rm -rf "$target" "$example"
  maven -f "$here" -Pchecks -DskipTests install
  for test in BytesTestKt LayersTestKt OwnerTestKt StoredListsTestKt ConnectTestKt PipelineTestKt LifecycleModelKt; do java "${quick[@]}" -cp "$classes" "$test"; done
}

driver() {
  exec java "${quick[@]}" -Xmx400m -cp "$classes" DriverKt
}

example() { exec java "${quick[@]}" -cp "$classes" ExampleKt "$@"; }

newcomer() {
  mkdir "$1/app"
  cd "$1/app"
  cp "$here"/newcomer/* .
  MAVEN_OPTS="${quick[*]} -Xms512m -Dmaven.repo.local=$tools" sh -ec "$PRINTED"
  rm -rf "${tools:?}/io/github/tidewire" # Maven would prefer the jar of the build, or of the last run, to that in libs.
  maven compile dependency:build-classpath -Dmdep.outputFile=classpath >&2
  java "${quick[@]}" -cp "target/classes:$(cat classpath)" OrdersKt "$2"
}

# Robolectric downloads nothing. The app draws nothing and has no database, so it needs no native libraries either.
android() {
  exec java "${quick[@]}" -Xmx1g -Drobolectric.offline=true -Drobolectric.dependency.dir="$tools/androids" \
    -Drobolectric.graphicsMode=LEGACY -Drobolectric.sqliteMode=LEGACY -Drobolectric.conscryptMode=OFF \
    -cp "$example/classes:$example/test-classes:$tools/androidx-test:$(cat "$example/classpath")" \
    org.junit.runner.JUnitCore example.orders.AppTest
}

apk() {
  for tool in aapt apksigner zipalign dexdump; do need $tool "Debian: apt-get install aapt apksigner zipalign dexdump android-framework-res"; done
  install_once
  fetch -f "$here/android" -Ddownload dependency:get -Dartifact=com.android.tools:r8:$r8 -Dtransitive=false
  rm -rf "$example"
  maven -f "$here" -Dmaven.test.skip package
  "$here/android/apk.sh" "$root/bin/android" "$tools/com/android/tools/r8/$r8/r8-$r8.jar"
}

case ${1-} in
  android | apk)
    tools=$cache/$toolchain
    "$1"
    ;;
  *) main "$@" ;;
esac
