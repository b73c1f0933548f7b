# Kafka and three nodes of Tidewire on one machine, and with demo.env the page and the sample data of `make run`:
#
#   cp demo.env .env
#   docker compose up --build
#
# This needs Compose 2.24 or newer. Older versions, such as `docker-compose` 1.29, cannot read the file.
#
# Open http://127.0.0.1:8000/, and use it from a second terminal. Nothing else has to be installed:
#
#   docker compose exec n1 tidectl sub -n 5 '/prices/*'
#   docker compose exec n1 tidectl sub -n 1 '/my-trades/anna/*'
#   docker compose exec n1 tidectl pub /chat/general '{"from":"me","text":"hello"}'
#   docker compose exec n1 tidectl status
#   docker compose exec kafka /opt/kafka/bin/kafka-topics.sh --bootstrap-server kafka:19092 --describe
#   docker compose run --rm secrets cat /secrets/admin-token
#
# The last one prints what the console, http://127.0.0.1:8081/, asks for. A port that is taken is changed by a variable, in
# your shell or in .env: N1_PORT, N1_ADMIN_PORT (so for n2 and n3), KAFKA_PORT, DEMO_PORT. In Git Bash on Windows begin with
# export MSYS_NO_PATHCONV=1, or it changes /prices and other paths.
#
# A .env of your own chooses topics, mappings, formats and tokens, or your Kafka: see .env.example and docs/compose.md.
#
# For development: one broker, no TLS to it or to clients, and by default no tokens. So all ports are published on the
# loopback interface only. TIDEWIRE_PUBLISH=0.0.0.0 opens the clients' to your network: to a phone, say.
# That needs a login, or TIDEWIRE_AUTH=none, which lets in everybody who reaches them. Set a login before you put a proxy
# or a tunnel in front, too: without one the nodes refuse its clients, but only if it adds a header such as X-Forwarded-For.
name: tidewire

x-node: &node
  build: . # without a name: some versions of Compose fail when three services build one image of the same name
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  extra_hosts: ["host.docker.internal:host-gateway"] # for a Kafka on this machine; Docker on Linux lacks the name
  depends_on:
    topics:
      condition: service_completed_successfully
    secrets:
      condition: service_completed_successfully
    check:
      condition: service_completed_successfully
  healthcheck:
    test: ["CMD", "tidewire", "healthcheck", "--ready"] # so `up --wait` returns when apps can connect
    interval: 5s
    timeout: 5s
    retries: 5
    start_period: 2m

x-node-environment: &node-environment
  TIDEWIRE_LISTEN: ":8080"
  # Inside the container; published on the loopback interface below. The other containers can reach it too, so it wants a token.
  TIDEWIRE_ADMIN_LISTEN: ":8081"
  TIDEWIRE_ADMIN_TOKEN_FILE: /secrets/admin-token
  TIDEWIRE_CLUSTER_LISTEN: ":7070"
  TIDEWIRE_CLUSTER_SECRET_FILE: /secrets/cluster-secret
  TIDEWIRE_CLUSTER_PEERS: "n1=n1:7070,n2=n2:7070,n3=n3:7070"
  TIDEWIRE_DATA_DIR: /data
  # These have other defaults here. An empty variable counts as not set.
  TIDEWIRE_LOG_FORMAT: "${TIDEWIRE_LOG_FORMAT:-console}"
  TIDEWIRE_KAFKA_BROKERS: "${TIDEWIRE_KAFKA_BROKERS:-kafka:19092}"
  # On your Kafka, the group tidewire may be that of a real cluster.
  TIDEWIRE_KAFKA_GROUP_ID: "${TIDEWIRE_KAFKA_GROUP_ID:-tidewire${TIDEWIRE_KAFKA_BROKERS:+-compose}}"
  TIDEWIRE_KAFKA_TOPICS: "${TIDEWIRE_KAFKA_TOPICS:-prices,chat,orders}"
  TIDEWIRE_KAFKA_PUBLISH_TOPICS: "${TIDEWIRE_KAFKA_PUBLISH_TOPICS-chat}" # set it to nothing for none
  TIDEWIRE_CACHE_BYTES: "${TIDEWIRE_CACHE_BYTES:-64MiB}" # of each of the three
  # A container has to listen beyond loopback, so it is the published ports that keep a node without a login to this machine.
  # Such a node refuses forwarded requests. The list of hosts keeps other sites from reading it through your browser.
  TIDEWIRE_LOCAL_CONTAINER: "true"
  TIDEWIRE_AUTH: "${TIDEWIRE_AUTH:-}"
  TIDEWIRE_HOSTS: "${TIDEWIRE_HOSTS-localhost,*.docker.internal}" # with a login or TIDEWIRE_AUTH=none, set it to nothing for any
  TIDEWIRE_GROUPS: "${TIDEWIRE_GROUPS:-3}" # existing volumes keep their number
  # All other settings come from .env or your shell, if they are set there.
  OTEL_EXPORTER_OTLP_PROTOCOL:
  OTEL_EXPORTER_OTLP_HEADERS:
  OTEL_EXPORTER_OTLP_CERTIFICATE:
  OTEL_TRACES_SAMPLER:
  OTEL_TRACES_SAMPLER_ARG:
  # The rest of this list is generated: go test ./lab/e2e/deploytest -run TestComposeList -update
  TIDEWIRE_KAFKA_START:
  TIDEWIRE_KAFKA_FORMATS:
  TIDEWIRE_SUBJECTS:
  TIDEWIRE_FIELDS:
  TIDEWIRE_STATE:
  TIDEWIRE_STATE_DISK_BYTES:
  TIDEWIRE_KEY_INDEX_BYTES:
  TIDEWIRE_PRESENCE:
  TIDEWIRE_KAFKA_PARTITIONER:
  TIDEWIRE_CLUSTER_TLS_CA:
  TIDEWIRE_CLUSTER_TLS_CERT:
  TIDEWIRE_CLUSTER_TLS_KEY:
  TIDEWIRE_CLUSTER_TLS_NAMES:
  TIDEWIRE_CLUSTER_INSECURE:
  TIDEWIRE_EDGE_SECRET:
  TIDEWIRE_EDGE_SECRET_FILE:
  TIDEWIRE_WRITE_BEHIND:
  TIDEWIRE_ISOLATION_GRACE:
  TIDEWIRE_DRAIN_DELAY:
  TIDEWIRE_AUTH_JWT_SECRET:
  TIDEWIRE_AUTH_JWT_SECRET_FILE:
  TIDEWIRE_AUTH_JWT_SECRET_2:
  TIDEWIRE_AUTH_JWT_SECRET_2_FILE:
  TIDEWIRE_AUTH_JWT_SECRET_ENCODING:
  TIDEWIRE_AUTH_JWT_KEY_FILE:
  TIDEWIRE_AUTH_JWKS_URL:
  TIDEWIRE_AUTH_JWT_ALGORITHMS:
  TIDEWIRE_AUTH_JWT_ISSUER:
  TIDEWIRE_AUTH_JWT_AUDIENCE:
  TIDEWIRE_AUTH_JWT_LEEWAY:
  TIDEWIRE_AUTH_JWT_CLAIM:
  TIDEWIRE_AUTH_JWT_USER_CLAIM:
  TIDEWIRE_AUTH_MAX_LIFETIME:
  TIDEWIRE_USER_SUB:
  TIDEWIRE_USER_PUB:
  TIDEWIRE_MEMBER_SUB:
  TIDEWIRE_MEMBER_PUB:
  TIDEWIRE_ANONYMOUS_SUB:
  TIDEWIRE_ANONYMOUS_PUB:
  TIDEWIRE_AUTH_TLS_CA:
  TIDEWIRE_AUTH_WEBHOOK:
  TIDEWIRE_AUTH_WEBHOOK_TOKEN:
  TIDEWIRE_AUTH_WEBHOOK_TOKEN_FILE:
  TIDEWIRE_AUTH_WEBHOOK_TIMEOUT:
  TIDEWIRE_ALLOWED_ORIGINS:
  TIDEWIRE_HEARTBEAT:
  TIDEWIRE_MAX_FRAME_BYTES:
  TIDEWIRE_COMPRESSION:
  TIDEWIRE_UNCOMPRESSED_TOPICS:
  TIDEWIRE_FLOW_CONTROL:
  TIDEWIRE_CENTRIFUGE:
  TIDEWIRE_TLS_CERT:
  TIDEWIRE_TLS_KEY:
  TIDEWIRE_TLS_MIN_VERSION:
  TIDEWIRE_TLS_CLIENT_CA:
  TIDEWIRE_ACME_DOMAINS:
  TIDEWIRE_ACME_EMAIL:
  TIDEWIRE_ACME_DIRECTORY:
  TIDEWIRE_KAFKA_TLS:
  TIDEWIRE_KAFKA_TLS_CA:
  TIDEWIRE_KAFKA_TLS_CA_PASSWORD:
  TIDEWIRE_KAFKA_TLS_CA_PASSWORD_FILE:
  TIDEWIRE_KAFKA_TLS_NAMES:
  TIDEWIRE_KAFKA_TLS_CERT:
  TIDEWIRE_KAFKA_TLS_CERT_PASSWORD:
  TIDEWIRE_KAFKA_TLS_CERT_PASSWORD_FILE:
  TIDEWIRE_KAFKA_TLS_KEY:
  TIDEWIRE_KAFKA_TLS_KEY_PASSWORD:
  TIDEWIRE_KAFKA_TLS_KEY_PASSWORD_FILE:
  TIDEWIRE_KAFKA_SASL_MECHANISM:
  TIDEWIRE_KAFKA_SASL_USERNAME:
  TIDEWIRE_KAFKA_SASL_PASSWORD:
  TIDEWIRE_KAFKA_SASL_PASSWORD_FILE:
  TIDEWIRE_KAFKA_OAUTH_TOKEN_URL:
  TIDEWIRE_KAFKA_OAUTH_CLIENT_ID:
  TIDEWIRE_KAFKA_OAUTH_CLIENT_SECRET:
  TIDEWIRE_KAFKA_OAUTH_CLIENT_SECRET_FILE:
  TIDEWIRE_KAFKA_OAUTH_SCOPE:
  TIDEWIRE_KAFKA_OAUTH_TOKEN:
  TIDEWIRE_KAFKA_OAUTH_TOKEN_FILE:
  TIDEWIRE_KAFKA_OAUTH_EXTENSIONS:
  TIDEWIRE_KAFKA_AWS_REGION:
  TIDEWIRE_KAFKA_KERBEROS_KEYTAB:
  TIDEWIRE_KAFKA_KERBEROS_CONFIG:
  TIDEWIRE_KAFKA_KERBEROS_SERVICE:
  TIDEWIRE_KAFKA_CLIENT_ID:
  TIDEWIRE_SCHEMA_REGISTRY:
  TIDEWIRE_SCHEMA_REGISTRY_USERNAME:
  TIDEWIRE_SCHEMA_REGISTRY_PASSWORD:
  TIDEWIRE_SCHEMA_REGISTRY_PASSWORD_FILE:
  TIDEWIRE_SCHEMA_REGISTRY_TOKEN_URL:
  TIDEWIRE_SCHEMA_REGISTRY_SCOPE:
  TIDEWIRE_SCHEMA_REGISTRY_TOKEN:
  TIDEWIRE_SCHEMA_REGISTRY_TOKEN_FILE:
  TIDEWIRE_SCHEMA_REGISTRY_HEADERS:
  TIDEWIRE_SCHEMA_REGISTRY_HEADERS_FILE:
  TIDEWIRE_SCHEMA_REGISTRY_TLS_CERT:
  TIDEWIRE_SCHEMA_REGISTRY_TLS_KEY:
  TIDEWIRE_SCHEMA_FILES:
  TIDEWIRE_SCHEMA_UNIONS:
  TIDEWIRE_ADMIN_READ_TOKEN:
  TIDEWIRE_ADMIN_READ_TOKEN_FILE:
  TIDEWIRE_ADMIN_TLS_CERT:
  TIDEWIRE_ADMIN_TLS_KEY:
  TIDEWIRE_ADMIN_TLS_CLIENT_CA:
  TIDEWIRE_CACHE_TTL:
  TIDEWIRE_MAX_CONNECTIONS:
  TIDEWIRE_MAX_CONNECTIONS_PER_IP:
  TIDEWIRE_MAX_HANDSHAKES:
  TIDEWIRE_HANDSHAKE_TIMEOUT:
  TIDEWIRE_IDLE_TIMEOUT:
  TIDEWIRE_MAX_HEADER_BYTES:
  TIDEWIRE_TRUSTED_PROXIES:
  TIDEWIRE_PROXY_PROTOCOL:
  TIDEWIRE_MAX_FRAMES_PER_SECOND:
  TIDEWIRE_MAX_BYTES_PER_SECOND:
  TIDEWIRE_FRAME_TIMEOUT:
  TIDEWIRE_MAX_BAD_REQUESTS:
  TIDEWIRE_MAX_SUBSCRIPTIONS:
  TIDEWIRE_MAX_RESUME_POSITIONS:
  TIDEWIRE_MAX_RECORD_HEADERS:
  TIDEWIRE_MAX_RECORD_HEADER_BYTES:
  TIDEWIRE_MAX_PUBLISHES:
  TIDEWIRE_MAX_SESSION_PUBLISHES_PER_SECOND:
  TIDEWIRE_MAX_USER_PUBLISHES_PER_SECOND:
  TIDEWIRE_MAX_USER_CONNECTIONS:
  TIDEWIRE_MAX_USER_SUBSCRIPTIONS:
  TIDEWIRE_MAX_USER_BYTES_PER_SECOND:
  TIDEWIRE_MAX_REPLAYS:
  TIDEWIRE_MAX_SESSION_REPLAYS:
  TIDEWIRE_MAX_REPLAY_BYTES_PER_SECOND:
  TIDEWIRE_MAX_WAITING_REPLAYS:
  TIDEWIRE_MAX_SINCE:
  TIDEWIRE_MAX_PENDING_BYTES:
  TIDEWIRE_AUDIT:
  TIDEWIRE_LOG_LEVEL:
  OTEL_EXPORTER_OTLP_ENDPOINT:

services:
  kafka:
    image: apache/kafka:4.1.0@sha256:bff074a5d0051dbc0bbbcd25b045bb1fe84833ec0d3c7c965d1797dd289ec88f
    hostname: kafka
    restart: unless-stopped
    environment:
      KAFKA_NODE_ID: "1"
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:9093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      # INTERNAL for the other containers, HOST for programs on this machine.
      KAFKA_LISTENERS: INTERNAL://:19092,HOST://:9092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: "INTERNAL://kafka:19092,HOST://127.0.0.1:${KAFKA_PORT:-9092}"
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,HOST:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
      KAFKA_LOG_DIRS: /var/lib/kafka/data
      # One broker cannot keep three copies.
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: "1"
      # Topics are created below, with the partitions they should have.
      KAFKA_AUTO_CREATE_TOPICS_ENABLE: "false"
      KAFKA_HEAP_OPTS: -Xmx512m
    ports:
      - "127.0.0.1:${KAFKA_PORT:-9092}:9092"
    volumes:
      - kafka-data:/var/lib/kafka/data
    healthcheck:
      # This only connects. Each of Kafka's own tools starts a JVM, which would take a third of a core.
      test: ["CMD", "/bin/bash", "-c", ": </dev/tcp/kafka/19092"]
      interval: 5s
      timeout: 10s
      retries: 12
      start_period: 1m

  # Creates the topics and ends: the demo's, and those that .env names. It never touches a Kafka of yours.
  topics:
    image: apache/kafka:4.1.0@sha256:bff074a5d0051dbc0bbbcd25b045bb1fe84833ec0d3c7c965d1797dd289ec88f
    restart: "no"
    depends_on:
      kafka:
        condition: service_healthy
    environment:
      NAMED: "${TIDEWIRE_KAFKA_TOPICS:-},${TIDEWIRE_KAFKA_PUBLISH_TOPICS:-}"
      COMPACTED: "${COMPACTED_TOPICS:-},${TIDEWIRE_PRESENCE:-}"
      PRESENCE: "${TIDEWIRE_PRESENCE:-}"
    command:
      - /bin/bash
      - -ec
      - |
        # A broker that answers may not count yet as one that partitions can be put on.
        patiently() { for try in 1 2 3 4 5 6 7 8 9 10; do "$$@" && return; sleep 2; done; exit 1; }
        patiently /opt/kafka/bin/kafka-topics.sh --bootstrap-server kafka:19092 --create --if-not-exists --topic prices --partitions 4 --replication-factor 1
        patiently /opt/kafka/bin/kafka-topics.sh --bootstrap-server kafka:19092 --create --if-not-exists --topic chat --partitions 2 --replication-factor 1
        patiently /opt/kafka/bin/kafka-topics.sh --bootstrap-server kafka:19092 --create --if-not-exists --topic orders --partitions 2 --replication-factor 1 --config cleanup.policy=compact
        names() { echo "$$1" | sed 's|/[^/]*/||g' | tr ', ' '\n\n' | LC_ALL=C sort -u; } # without /regular expressions/
        for topic in $$(names "$$NAMED,$$COMPACTED"); do
          case $$topic in prices | chat | orders) continue ;; esac
          policy=delete
          if names "$$COMPACTED" | grep -qxF -e "$$topic"; then policy=compact; fi
          more= # Without these, Kafka keeps the records of closed connections for weeks.
          if [ "$$topic" = "$$PRESENCE" ]; then more='--config segment.ms=3600000 --config max.compaction.lag.ms=3600000 --config delete.retention.ms=3600000'; fi
          patiently /opt/kafka/bin/kafka-topics.sh --bootstrap-server kafka:19092 --create --if-not-exists --topic "$$topic" --partitions 2 --replication-factor 1 $$more --config cleanup.policy=$$policy
        done

  # Makes the secrets when it runs for the first time, and ends. Yours, from the environment, come before them.
  # It first checks the quotes in .env. The service check cannot, because it gets the same values as the nodes.
  secrets:
    image: apache/kafka:4.1.0@sha256:bff074a5d0051dbc0bbbcd25b045bb1fe84833ec0d3c7c965d1797dd289ec88f
    restart: "no"
    user: "0" # a new volume is root's
    network_mode: none
    env_file: &whole-env
      - path: .env
        required: false
    environment:
      # Outside single quotes, Compose replaces ${sub} by nothing, so "/orders/${sub}*" would allow /orders/*.
      # For this service alone it inserts a marker for the usual placeholders, which the script finds.
      sub: &unquoted "<unquoted>"
      email: *unquoted
      preferred_username: *unquoted
      org_id: *unquoted
      uid: *unquoted
      user_id: *unquoted
      key: *unquoted
      TIDEWIRE_ADMIN_TOKEN: "${TIDEWIRE_ADMIN_TOKEN:-}"
      TIDEWIRE_CLUSTER_SECRET: "${TIDEWIRE_CLUSTER_SECRET:-}"
    command:
      - /bin/bash
      - -ec
      - |
        for name in $${!TIDEWIRE_@}; do
          if [[ $${!name} == *'<unquoted>'* ]]; then
            echo "$$name: put its value in single quotes in .env, or Compose removes the placeholders from it" >&2
            exit 1
          fi
        done
        keep() { # a file, and what it has to hold if that is given
          if [ -n "$$2" ]; then printf %s "$$2" >"$$1"
          elif [ ! -s "$$1" ]; then head -c 24 /dev/urandom | od -An -v -tx1 | tr -d ' \n' >"$$1"; fi
        }
        keep /secrets/admin-token "$$TIDEWIRE_ADMIN_TOKEN"
        keep /secrets/cluster-secret "$$TIDEWIRE_CLUSTER_SECRET"
    volumes:
      - secrets:/secrets

  # Checks the settings and ends. A mistake then stops `up` with its error, where the nodes would restart for ever.
  check:
    build: .
    restart: "no"
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    depends_on:
      secrets:
        condition: service_completed_successfully
    env_file: *whole-env # with misspelt names, which the nodes never get
    environment:
      <<: *node-environment
      TIDEWIRE_NODE_ID: n1
      TIDEWIRE_CLUSTER_ADVERTISE: n1:7070
      # The check sees the published address, so it refuses to open nodes without a login to the network.
      TIDEWIRE_LISTEN: "${TIDEWIRE_PUBLISH:-127.0.0.1}:8080"
      TIDEWIRE_LOCAL_CONTAINER: ""
      # The nodes do not get these from .env, so their check must not either.
      TIDEWIRE_ADMIN_TOKEN: ""
      TIDEWIRE_CLUSTER_SECRET: ""
      TIDEWIRE_ROLE: ""
      TIDEWIRE_PUBLISH: ""
    command: [check]
    healthcheck:
      disable: true
    volumes:
      - secrets:/secrets:ro

  n1:
    <<: *node
    hostname: n1
    environment:
      <<: *node-environment
      TIDEWIRE_NODE_ID: n1
      TIDEWIRE_CLUSTER_ADVERTISE: n1:7070
    ports:
      - "${TIDEWIRE_PUBLISH:-127.0.0.1}:${N1_PORT:-8080}:8080"
      - "127.0.0.1:${N1_ADMIN_PORT:-8081}:8081"
    volumes:
      - n1-data:/data
      - secrets:/secrets:ro

  n2:
    <<: *node
    hostname: n2
    environment:
      <<: *node-environment
      TIDEWIRE_NODE_ID: n2
      TIDEWIRE_CLUSTER_ADVERTISE: n2:7070
    ports:
      - "${TIDEWIRE_PUBLISH:-127.0.0.1}:${N2_PORT:-8180}:8080"
      - "127.0.0.1:${N2_ADMIN_PORT:-8181}:8081"
    volumes:
      - n2-data:/data
      - secrets:/secrets:ro

  n3:
    <<: *node
    hostname: n3
    environment:
      <<: *node-environment
      TIDEWIRE_NODE_ID: n3
      TIDEWIRE_CLUSTER_ADVERTISE: n3:7070
    ports:
      - "${TIDEWIRE_PUBLISH:-127.0.0.1}:${N3_PORT:-8280}:8080"
      - "127.0.0.1:${N3_ADMIN_PORT:-8281}:8081"
    volumes:
      - n3-data:/data
      - secrets:/secrets:ro

  # Writes sample data to Kafka and serves a page that shows it.
  demo:
    profiles: [demo]
    build:
      context: .
      target: demo
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    depends_on:
      topics:
        condition: service_completed_successfully
      secrets:
        condition: service_completed_successfully
    environment:
      TIDEWIRE_KAFKA_BROKERS: "kafka:19092" # whatever .env says: sample data must not reach your topics
      TIDEWIRE_ADMIN_TOKEN_FILE: /secrets/admin-token
    command:
      - -host=0.0.0.0
      - -page-port=${DEMO_PORT:-8000}
      - -admin=n1:8081,n2:8081,n3:8081
      - -orders
      - -registry-port=${DEMO_REGISTRY_PORT:-0}
      # Where browsers find the nodes.
      - -client-ports=${N1_PORT:-8080},${N2_PORT:-8180},${N3_PORT:-8280}
      - -admin-ports=${N1_ADMIN_PORT:-8081},${N2_ADMIN_PORT:-8181},${N3_ADMIN_PORT:-8281}
    ports:
      - "127.0.0.1:${DEMO_PORT:-8000}:${DEMO_PORT:-8000}"
    volumes:
      - secrets:/secrets:ro

volumes:
  secrets:
  kafka-data:
  n1-data:
  n2-data:
  n3-data:
