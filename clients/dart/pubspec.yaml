name: tidewire
description: Live lists from Kafka topics for Flutter and Dart, at once, offline too, and exact after any break.
version: 0.13.0
publish_to: none
environment:
  sdk: ^3.7.0
