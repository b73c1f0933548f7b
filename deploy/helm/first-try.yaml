# One small node, to see it work:
#
#   kubectl create secret generic tidewire \
#     --from-literal=cluster-secret="$(openssl rand -base64 32)" --from-literal=admin-token="$(openssl rand -hex 24)"
#   helm install tidewire deploy/helm/tidewire -f deploy/helm/first-try.yaml --set image=registry.example.com/tidewire:v1.2.3 \
#     --set env.TIDEWIRE_LISTEN=127.0.0.1:8080
#   kubectl port-forward tidewire-0 8080 8081
#
# The node has no login, so it starts only on loopback, where the port-forward reaches it, or with TIDEWIRE_AUTH set to none,
# which opens the topics to everybody who reaches the node.
secret: tidewire
replicas: 1
env:
  TIDEWIRE_AUTH: ""
  TIDEWIRE_KAFKA_BROKERS: kafka:9092
  TIDEWIRE_KAFKA_TOPICS: prices,chat
  TIDEWIRE_KAFKA_PUBLISH_TOPICS: chat
  TIDEWIRE_KAFKA_START: earliest
resources:
  requests: {cpu: 100m, memory: 512Mi}
  limits: {memory: 512Mi}
storage:
  size: 2Gi
