# Required: the image that you built and pushed, registry.example.com/tidewire:v1.2.3
image: ""
imagePullSecrets: []

# Nodes of a new cluster. With three, one may fail. Later, more pods need `tidectl members add` too.
replicas: 3

# Helm and Flux refuse fewer replicas while the last nodes are members. Argo CD cannot see them: with this the cluster itself refuses.
# It needs Kubernetes 1.30, and permission to create a ValidatingAdmissionPolicy.
guardReplicas: false

# Required: a Secret of yours. Its keys are files in /secrets. It has at least cluster-secret and admin-token:
#
#   kubectl create secret generic tidewire \
#     --from-literal=cluster-secret="$(openssl rand -base64 32)" --from-literal=admin-token="$(openssl rand -hex 24)"
secret: ""

# The nodes' settings, as docs/configuration.md lists them. The first two are required. So is a login, or TIDEWIRE_AUTH: none,
# which opens the topics to everybody who reaches the nodes.
env: {}
#  TIDEWIRE_KAFKA_BROKERS: kafka:9092
#  TIDEWIRE_KAFKA_TOPICS: prices,chat
#  TIDEWIRE_AUTH: jwt
#  TIDEWIRE_AUTH_JWT_SECRET_FILE: /secrets/jwt-secret
#  OTEL_EXPORTER_OTLP_ENDPOINT: http://collector.monitoring:4318

# For Protobuf or Avro without a registry (docs/formats.md): a ConfigMap of yours with .proto and .avsc files. All nodes get it in /schemas,
# as TIDEWIRE_SCHEMA_FILES. They read it at their start, so give a changed one a new name, which restarts them one by one.
# Select each topic's type in TIDEWIRE_KAFKA_FORMATS, with protobuf:TYPE, avro:TYPE or avro-raw:TYPE.
#
#   kubectl create configmap schemas-1 --from-file=schemas/ --from-file=schemas/shop/
schemas:
  configMap: ""

# Of each node. 40% of the memory is for records and indexes: 1Gi holds two million rows with UUIDs and a mapping.
resources:
  requests: {cpu: 500m, memory: 1Gi}
  limits: {memory: 1Gi}
storage: # stays as it is when the cluster is there. With Argo CD do not change it then: Kubernetes would refuse that
  size: 5Gi
  class: "" # the cluster's default

# Nodes without a disk and a vote that come and go with the load (docs/operations.md). They face the Internet, so they have a Secret of their own:
# the same as above with edge-secret instead of cluster-secret. The voters' Secret needs edge-secret too.
edges:
  secret: "" # without it there are none
  min: 2
  max: 10
  # When there are more, as in a HorizontalPodAutoscaler. Where a metrics adapter knows tidewire_connections, take that.
  metrics:
    - type: Resource
      resource: {name: cpu, target: {type: Utilization, averageUtilization: 60}}
  resources:
    requests: {cpu: 500m, memory: 1Gi}
    limits: {memory: 1Gi}

# Where clients arrive. A LoadBalancer, or a route from a Gateway that speaks TLS.
service:
  type: ClusterIP
  port: 8080
  annotations: {}
route:
  gateway: "" # its name, or namespace/name
  hostnames: []
  timeouts: {request: 0s} # a stream has no end. null for a gateway that refuses routes with timeouts
  gke: false # true for a Gateway of Google Kubernetes Engine (docs/kubernetes.md)

# Only the nodes reach each other's cluster port. Lists of peers, as in a NetworkPolicy, say who else reaches which port; empty: everybody.
networkPolicy:
  enabled: true
  clients: []
  admin: []

# A ServiceMonitor and alarms for the Prometheus operator, and a dashboard for Grafana's sidecar. The Secret then needs prometheus-token.
monitoring:
  enabled: false
  labels: {} # that your Prometheus selects by: {release: prometheus}

# Whatever else the pods should have: {nodeSelector: {…}, tolerations: […], serviceAccountName: …}
pod: {}
