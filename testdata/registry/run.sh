#!/usr/bin/env bash
# run.sh serve PORT runs a schema registry (Apicurio) on the loopback interface, which keeps its
# schemas only in memory. It offers Confluent's API at http://127.0.0.1:PORT/apis/ccompat/v7
#
# run.sh write|read REGISTRY BROKERS ORDERS PAYMENTS runs Company.java, which writes or reads these
# two topics. For records without a registry, REGISTRY is avro or avro-single-object.
#
# run.sh describe FILE lets protoc write the descriptor set of payment.proto.
#
# Without arguments, run.sh only installs both, with Maven as it is configured. They are kept in
#   ${XDG_CACHE_HOME:-$HOME/.cache}/tidewire/registry/
# and installed again when a file in this folder changes. run.sh exits with 3 if a tool is missing.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cache=${XDG_CACHE_HOME:-${HOME:?set HOME or XDG_CACHE_HOME}/.cache}/tidewire/registry
dir=$cache/$(cd "$here" && cat -- * | cksum | tr ' ' -)

install_all() {
  local system machine
  system=$(uname -s | sed 's/Linux/linux/; s/Darwin/osx/')
  machine=$(uname -m | sed 's/^\(aarch64\|arm64\)$/aarch_64/')
  mvn -q -B -Dstyle.color=never dependency:copy-dependencies -Dprotoc="$system-$machine" -DincludeScope=runtime -DoutputDirectory=jars
  (cd jars && jar xf protobuf-java-*.jar google/protobuf/timestamp.proto)
  mkdir registry java
  tar -xzf jars/apicurio-registry-app-*.tar.gz -C registry
  rm jars/*.tar.gz
  chmod +x jars/protoc-*.exe
  jars/protoc-*.exe -I. -Ijars --java_out=java ./*.proto
  find . -name '*.java' -exec javac --release 25 -cp 'jars/*' -d classes {} +
}

if [ ! -d "$dir" ]; then
  for tool in 'javac:Java 25' 'mvn:Maven 3.10'; do
    command -v "${tool%:*}" >/dev/null || {
      echo "run.sh: ${tool%:*} is not installed (it comes with ${tool#*:})" >&2
      exit 3
    }
  done
  # The folder appears complete or not at all. If two processes install at once, both do the work,
  # and one folder stays.
  mkdir -p "$cache"
  work=$(mktemp -d "$cache/.install.XXXXXX")
  trap 'rm -rf "$work"' EXIT
  cp "$here"/* "$work"
  (cd "$work" && install_all >&2)
  [ -d "$dir" ] || mv "$work" "$dir"
fi

case ${1-} in
  '') ;;
  describe) exec "$dir"/jars/protoc-*.exe -I"$dir" -I"$dir/jars" --include_imports --include_source_info -o "$2" payment.proto ;;
  serve)
    exec java -Xmx300m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Dquarkus.http.host=127.0.0.1 -Dquarkus.http.port="$2" \
      -Dquarkus.management.host=127.0.0.1 -Dquarkus.management.port=0 -jar "$dir/registry/quarkus-run.jar"
    ;;
  *) exec java -Xmx200m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -cp "$dir:$dir/classes:$dir/jars/*" Company "$@" ;;
esac
