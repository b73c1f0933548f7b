#!/usr/bin/env bash
# run.sh connect WORKER.properties runs Kafka Connect with Debezium's connectors.
# run.sh streams BROKERS DIR PREFIX runs Tables.java, an application of Kafka Streams.
# run.sh mongo URL DATABASE runs Mongo.java, a client of MongoDB.
# run.sh postgres prints the folder of PostgreSQL's programs.
# run.sh mysql and run.sh mongodb print theirs, and first install them from conda-forge with micromamba.
#
# Without arguments, run.sh only installs the first three, with Maven as it is configured. They are kept in
#   ${XDG_CACHE_HOME:-$HOME/.cache}/tidewire/tables/
# and installed again when a file in this folder changes. run.sh exits with 3 if a tool is missing.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cache=${XDG_CACHE_HOME:-${HOME:?set HOME or XDG_CACHE_HOME}/.cache}/tidewire/tables
dir=$cache/$(cd "$here" && cat -- * | cksum | tr ' ' -)

for postgres in /usr/lib/postgresql/*/bin; do :; done # Debian keeps it out of PATH
[ -x "$postgres/initdb" ] || postgres=$(dirname "$(command -v initdb || echo /none/initdb)")
for tool in 'javac:Java 25' 'mvn:Maven 3.10' "$postgres/initdb:PostgreSQL"; do
  command -v "${tool%:*}" >/dev/null || {
    echo "run.sh: $(basename "${tool%:*}") is not installed (it comes with ${tool#*:})" >&2
    exit 3
  }
done

if [ ! -d "$dir" ]; then
  # The folder appears complete or not at all.
  mkdir -p "$cache"
  work=$(mktemp -d "$cache/.install.XXXXXX")
  trap 'rm -rf "$work"' EXIT
  cp "$here"/* "$work"
  (cd "$work" && mvn -q -B -Dstyle.color=never dependency:copy-dependencies -DincludeScope=runtime -DoutputDirectory=jars &&
    javac --release 25 -Xlint:all,-path,-classfile -Werror -proc:none -cp 'jars/*' -d classes ./*.java) >&2
  [ -d "$dir" ] || mv "$work" "$dir"
fi

# from_conda NAME PACKAGE... prints the folder of the packages' programs.
from_conda() {
  if [ ! -e "$cache/$1/installed" ]; then
    command -v micromamba >/dev/null || {
      echo "run.sh: $1 needs micromamba: https://mamba.readthedocs.io" >&2
      exit 3
    }
    rm -rf "${cache:?}/$1"
    micromamba create -y -q -p "$cache/$1" --override-channels -c conda-forge "${@:2}" >&2
    touch "$cache/$1/installed"
  fi
  echo "$cache/$1/bin"
}

java=(java -Xmx400m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Djava.net.preferIPv4Stack=true
  -Dorg.slf4j.simpleLogger.defaultLogLevel=warn -cp "$dir/classes:$dir/jars/*")
case ${1-} in
  '') ;;
  postgres) echo "$postgres" ;;
  mysql) from_conda mysql-9 mysql-server=9 mysql-client=9 ;;
  mongodb) from_conda mongodb-8 mongodb=8 ;;
  mongo) exec "${java[@]}" Mongo "${@:2}" ;;
  connect) exec "${java[@]}" org.apache.kafka.connect.cli.ConnectStandalone "$2" ;;
  streams) exec "${java[@]}" Tables "${@:2}" ;;
  *) echo "run.sh: want connect, streams, mongo, postgres, mysql or mongodb, not $1" >&2 && exit 2 ;;
esac
