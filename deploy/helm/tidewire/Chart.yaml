apiVersion: v2
name: tidewire
description: Kafka topics for web and mobile apps, over WebSocket and SSE
type: application
version: 0.13.0
appVersion: "0.13.0"
kubeVersion: ">=1.25.0-0"
