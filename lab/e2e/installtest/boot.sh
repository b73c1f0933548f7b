#!/bin/bash
# boot.sh FOLDER: starts the systemd of the Debian in FOLDER, in namespaces and a control group of its own, until it gets SIGTERM. It shares the
# network alone, so that the node reaches the test's Kafka, and may change no setting of the kernel.
set -e
groups=/sys/fs/cgroup
[ -e $groups/cgroup.controllers ] || groups=$groups/systemd # version 1
group=$groups/tidewire-test-$$
mkdir $group
end() {
  kill -KILL "$machine"
  echo $$ >$groups/cgroup.procs
  until find "$group" -depth -type d -exec rmdir {} + 2>/dev/null; do sleep 0.1; done # its processes are still ending
}
trap end EXIT
trap exit TERM
echo $$ >$group/cgroup.procs
unshare --mount --pid --uts --ipc --cgroup --fork --kill-child --propagation private bash -ec '
cd "$1"
mount --bind . .
cd "$1"
mount -t proc proc proc
mount --bind proc/sys proc/sys
mount -o remount,bind,ro proc/sys
mount -t sysfs -o ro sysfs sys
for folder in run tmp dev; do mount -t tmpfs -o mode=755 tmpfs $folder; done
chmod 1777 tmp
for device in null zero full random urandom tty; do touch dev/$device; mount --bind /dev/$device dev/$device; done
mkdir dev/shm
ln -s pts/ptmx dev/ptmx
if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
  mount -t cgroup2 cgroup2 sys/fs/cgroup
else
  mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
  mkdir sys/fs/cgroup/systemd
  mount -t cgroup -o none,name=systemd cgroup sys/fs/cgroup/systemd
  mount -o remount,ro sys/fs/cgroup # it leaves the other controllers alone
fi
pivot_root . .
umount -l .
exec env -i container=test PATH=/usr/sbin:/usr/bin:/sbin:/bin /lib/systemd/systemd
' boot "$1" &
machine=$!
wait $machine
