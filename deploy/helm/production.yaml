# Three nodes for the Internet, behind a Gateway that speaks TLS. The Secret has, besides cluster-secret and admin-token, the keys
# kafka-password, jwt-secret, prometheus-token, and admin.crt and admin.key for the admin port (docs/production.md makes them).
image: registry.example.com/tidewire:v1.2.3
secret: tidewire
env:
  TIDEWIRE_KAFKA_BROKERS: kafka1:9093,kafka2:9093,kafka3:9093
  TIDEWIRE_KAFKA_TOPICS: prices,chat
  TIDEWIRE_KAFKA_PUBLISH_TOPICS: chat
  TIDEWIRE_KAFKA_TLS: "on"
  TIDEWIRE_KAFKA_SASL_MECHANISM: SCRAM-SHA-512
  TIDEWIRE_KAFKA_SASL_USERNAME: tidewire
  TIDEWIRE_KAFKA_SASL_PASSWORD_FILE: /secrets/kafka-password
  TIDEWIRE_AUTH: jwt
  TIDEWIRE_AUTH_JWT_SECRET_FILE: /secrets/jwt-secret
  TIDEWIRE_HOSTS: live.example.com
  TIDEWIRE_ALLOWED_ORIGINS: https://www.example.com
  TIDEWIRE_ADMIN_TLS_CERT: /secrets/admin.crt
  TIDEWIRE_ADMIN_TLS_KEY: /secrets/admin.key
  # The network of the gateway's pods.
  TIDEWIRE_TRUSTED_PROXIES: 10.244.0.0/16
resources:
  requests: {cpu: "2", memory: 8Gi}
  limits: {memory: 8Gi}
storage:
  size: 20Gi
route:
  gateway: gateways/live # which has to allow routes from this namespace
  hostnames: [live.example.com]
networkPolicy:
  clients:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: gateways}
  admin:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: monitoring}
monitoring:
  enabled: true
