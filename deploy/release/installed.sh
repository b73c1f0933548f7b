#!/bin/sh
# After the deb or rpm was installed or upgraded. It starts and restarts nothing: a new node has no settings yet, and of a
# cluster's nodes one restarts after the other.
set -e
# Either may exist without the other, as after a provisioning tool has run.
getent group tidewire >/dev/null || groupadd --system tidewire
id tidewire >/dev/null 2>&1 || useradd --system --gid tidewire --no-create-home --home-dir /var/lib/tidewire --shell /usr/sbin/nologin tidewire
chgrp tidewire /etc/tidewire
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
if [ -d /run/systemd/system ] && systemctl --quiet is-active tidewire; then
  echo "tidewire: the node still runs the version before: systemctl restart tidewire, when the others are ready"
else
  echo "tidewire: edit /etc/tidewire/tidewire.env, then: systemctl enable --now tidewire"
fi
