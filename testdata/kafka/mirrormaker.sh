#!/usr/bin/env bash
# mirrormaker.sh PROPERTIES runs MirrorMaker 2 for the target cluster "mirror". Without an argument it only fetches
# the jars, with Maven as it is configured. They are kept beside those of get-kafka.sh.
set -euo pipefail

release=4.4.0
cache=${TIDEWIRE_KAFKA_CACHE:-${XDG_CACHE_HOME:-${HOME:?set HOME or TIDEWIRE_KAFKA_CACHE}/.cache}/tidewire/kafka}
jars=$cache/mirrormaker-$release

if [[ ! -d $jars ]]; then
  # The folder appears complete or not at all.
  mkdir -p "$cache"
  work=$(mktemp -d "$cache/.fetch.XXXXXX")
  cat >"$work/pom.xml" <<POM
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>tidewire.test</groupId>
  <artifactId>mirrormaker</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <!-- The logger is first, so that Maven takes its version of slf4j-api and not Kafka's older one. -->
    <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-simple</artifactId><version>2.0.20</version></dependency>
    <dependency><groupId>org.apache.kafka</groupId><artifactId>connect-mirror</artifactId><version>$release</version></dependency>
  </dependencies>
</project>
POM
  trap 'rm -rf "$work"' EXIT
  (cd "$work" && mvn -q -B -Dstyle.color=never dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory=jars) >&2
  mv "$work/jars" "$jars"
  rm -rf "$work"
fi

[[ $# -gt 0 ]] || exit 0
exec java -Xmx512m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Djava.net.preferIPv4Stack=true -Dorg.slf4j.simpleLogger.defaultLogLevel=warn \
  -cp "$jars/*" org.apache.kafka.connect.mirror.MirrorMaker "$1" --clusters mirror
