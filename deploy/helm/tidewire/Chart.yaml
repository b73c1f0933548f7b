apiVersion: v2
name: tidewire
description: Kafka topics for web and mobile apps, over WebSocket and SSE
type: application
version: 0.11.0
appVersion: "0.11.0"
kubeVersion: ">=1.25.0-0"
