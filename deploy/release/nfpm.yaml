# What the deb and the rpm hold. build.sh sets the variables.
name: tidewire
version: ${VERSION}
platform: linux
arch: ${ARCH}
section: net
priority: optional
maintainer: Tidewire
description: |
  Opens Kafka topics to web and mobile apps over WebSocket and SSE.
  A cluster of nodes serves records from memory, in order, without loss or repeats.
license: Apache-2.0
contents:
  - src: ${FILES}/tidewire
    dst: /usr/bin/tidewire
    expand: true
  - src: ${FILES}/tidectl
    dst: /usr/bin/tidectl
    expand: true
  - src: deploy/systemd/tidewire.service
    dst: /usr/lib/systemd/system/tidewire.service
  - dst: /etc/tidewire
    type: dir
    file_info: {mode: 0750}
  - src: deploy/systemd/tidewire.env
    dst: /etc/tidewire/tidewire.env
    type: config|noreplace
    file_info: {mode: 0640}
  - src: LICENSE
    dst: /usr/share/doc/tidewire/copyright
  - src: ${FILES}/THIRD-PARTY
    dst: /usr/share/doc/tidewire/THIRD-PARTY
    expand: true
rpm:
  buildhost: tidewire # else that of the machine which packs it
scripts:
  postinstall: deploy/release/installed.sh
  preremove: deploy/release/removing.sh
overrides:
  deb:
    depends: [passwd]
  rpm:
    depends: [shadow-utils]
