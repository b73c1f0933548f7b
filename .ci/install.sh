# shellcheck shell=bash
# This part of .ci/run installs what the selected stages need. It is sourced, because the stages need its PATH.

# Some tests of e2e run examples in other languages, and would be skipped without them.
needs_java() { selected e2e kafka real phones faults; }
needs_node() { selected e2e js real phones; }
needs_python() { selected e2e real quicklint lint; }

find_missing_packages() {
  command -v make >/dev/null || need+=(make)
  if needs_node; then command -v npm >/dev/null || need+=(nodejs npm); fi
  if selected real quickrace race; then command -v gcc >/dev/null || need+=(gcc libc6-dev); fi
  if selected e2e real phones; then command -v curl >/dev/null || need+=(curl); fi
  if selected cilint; then command -v shellcheck >/dev/null || need+=(shellcheck); fi
  if selected kafka real; then # Nodes log in to Kafka with Kerberos.
    [ -x /usr/sbin/krb5kdc ] || need+=(krb5-kdc)
    [ -x /usr/sbin/kadmin.local ] || need+=(krb5-admin-server)
  fi
  if selected e2e phones faults; then # Nodes get network namespaces and disks of their own, and Swift gets a chroot.
    command -v ip >/dev/null || need+=(iproute2)
    command -v mkfs.ext4 >/dev/null || need+=(e2fsprogs)
    command -v fsfreeze >/dev/null || need+=(util-linux)
    command -v mount >/dev/null || need+=(mount)
  fi
  if selected real; then find_missing_for_real; fi
}

find_missing_for_real() {
  export TIDEWIRE_TEST_BROWSER=${TIDEWIRE_TEST_BROWSER:-required}
  if [ "$TIDEWIRE_TEST_BROWSER" = required ] && [ ! -x /usr/bin/chromium-headless-shell ]; then
    # A machine that has Chrome from elsewhere, as GitHub's have, needs no second one.
    if command -v google-chrome >/dev/null; then TIDEWIRE_TEST_BROWSER=$(command -v google-chrome); else need+=(chromium-headless-shell); fi
  fi
  command -v firefox-esr >/dev/null || command -v firefox >/dev/null || need+=(firefox-esr)
  command -v WebKitWebDriver >/dev/null || need+=(webkit2gtk-driver)
  command -v Xvfb >/dev/null || need+=(xvfb) # WebKit needs a screen.
  [ -e /usr/include/libwebsockets.h ] || need+=(libwebsockets-dev)
  [ -x /usr/sbin/nginx ] || need+=(nginx)
  [ -e /usr/lib/nginx/modules/ngx_stream_module.so ] || need+=(libnginx-mod-stream)
  [ -x /usr/sbin/haproxy ] || need+=(haproxy)
  compgen -G "/usr/lib/postgresql/*/bin/initdb" >/dev/null || need+=(postgresql) # Debezium needs a table.
  command -v promtool >/dev/null || need+=(prometheus)
}

install_packages() {
  local need=()
  find_missing_packages
  if [ ${#need[@]} -gt 0 ]; then
    say "installing ${need[*]}"
    root=()
    [ "$(id -u)" = 0 ] || root=(sudo)
    ( # Debian starts the services that it installs, unless this program says no. The tests start the proxies themselves.
      policy=/usr/sbin/policy-rc.d
      if [ ! -e $policy ]; then
        trap '"${root[@]}" rm -f $policy' EXIT
        printf '#!/bin/sh\nexit 101\n' | "${root[@]}" install -m 755 /dev/stdin $policy
      fi
      "${root[@]}" apt-get update -qq
      "${root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${need[@]}"
    )
  fi

  # The client is for Node.js 26 and newer; a distribution may have an older one.
  if needs_node && [ "$(node -p 'process.versions.node.split(".")[0]')" -lt 26 ]; then
    say "installing Node.js"
    npm install --global --silent node@26
    hash -r
  fi

  install_runtimes

  say "versions"
  go version
  if needs_java; then java -version 2>&1 | sed -n 1p; fi
  if needs_node; then echo "node $(node --version), npm $(npm --version)"; fi
}

tools=$PWD/bin/tools
from_conda() { # FOLDER PACKAGE...
  local conda
  conda=$(command -v micromamba || command -v conda || echo "${CONDA:-}/bin/conda") # the last one is on GitHub's machines
  [ -x "$conda" ] || { echo "installing $1 needs micromamba: https://mamba.readthedocs.io"; exit 1; }
  "$conda" create -y -q -p "$tools/$1" --override-channels -c conda-forge "${@:2}" >/dev/null
}

# Debian's Java, Maven and Python are too old, so conda-forge has those that the machine lacks.
install_runtimes() {
  if needs_java && ! javac --release 25 --version >/dev/null 2>&1; then
    from_conda java openjdk=25
    export JAVA_HOME=$tools/java/lib/jvm PATH=$tools/java/bin:$PATH
  fi
  if selected kafka real phones faults && [[ $(mvn --version 2>/dev/null) != *'Maven 3.1'[0-9].* ]]; then
    from_conda maven --no-deps maven=3.10
    export PATH=$tools/maven/bin:$PATH
  fi
  if needs_python && ! python3 -c 'import ensurepip, sys; sys.exit(sys.version_info < (3, 15))' 2>/dev/null; then
    from_conda python python=3.15
    export PATH=$tools/python/bin:$PATH
  fi
  local older
  older=$(cat testdata/serializers/.python-version)
  if selected real && ! "python$older" -c 'import ensurepip' 2>/dev/null; then
    from_conda "python$older" "python=$older"
    export PATH=$PATH:$tools/python$older/bin
  fi
}

install_for_real() {
  say "Centrifuge SDKs"
  for sdk in js go python java; do testdata/centrifuge/run.sh "$sdk"; done

  say "WebSocket libraries for C"
  for library in libwebsockets libcurl; do testdata/libraries/run.sh "$library"; done

  say "libraries that sign tokens"
  for library in django jjwt; do testdata/logins/run.sh "$library"; done

  say "what the backend in Python needs"
  testdata/backends/run.sh

  say "a schema registry"
  testdata/registry/run.sh

  say "Confluent's and Google's serializers for Python"
  testdata/serializers/run.sh

  say "Debezium and Kafka Streams"
  testdata/tables/run.sh

  say "what checks the chart"
  export PATH=$PATH:$tools/helm/bin
  command -v helm >/dev/null || from_conda helm kubernetes-helm
  for v in 1.34 1.25; do # a new one and the oldest that the chart is for
    [ -x "$tools/kubernetes-$v/bin/kube-apiserver" ] || from_conda "kubernetes-$v" "kubernetes-server=$v" etcd
    export PATH=$PATH:$tools/kubernetes-$v/bin
  done

  say "what reads the descriptions of nodes"
  testdata/describe/install.sh
}

# shellcheck disable=SC2089,SC2090 # Go reads the quotes in GOFLAGS.
install_for_stages() { # PHONE_CLIENTS
  # Go's compiler and linker need less CPU if they collect garbage less often. Tests and nodes keep the default.
  GOFLAGS="$(go env GOFLAGS) '-toolexec=env GOGC=400'"
  export GOFLAGS
  install_packages
  go mod download & # It runs beside the next steps, which leave a processor idle.
  local modules_pid=$!
  if selected phones; then
    # The toolchains are mostly downloads, so they come beside the next steps. `make phones` waits for their locks,
    # and retries an installation that has failed.
    (for client in $1; do nice -n 19 "testdata/phones/$client/run.sh" install || true; done) >bin/phones-install.log 2>&1 &
  fi
  if selected kafka real phones faults; then
    say "Kafka's jars"
    for v in 3.9 4; do testdata/kafka/get-kafka.sh "$v"; done
  fi
  if selected real; then install_for_real; fi
  if selected cilint; then
    say "what checks GitHub's workflows"
    export PATH=$PATH:$tools/actionlint/bin
    command -v actionlint >/dev/null || from_conda actionlint actionlint
  fi
  say "modules"
  wait "$modules_pid"
}
