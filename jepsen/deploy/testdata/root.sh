#!/bin/sh
# root.sh LAYERS SCRATCH COMMAND...
#
# Runs as process 1 of new namespaces. It makes a root of the directories in LAYERS, whose changes
# go to SCRATCH/upper, and runs the command there. The kernel's settings are read-only, and there
# are no devices but the harmless ones, so that nothing outside changes.
#
#   BINDS     SOURCE:TARGET ..., files and directories of the outside
#   CGROUP    an empty control group, for systemd
#   READONLY  makes the root read-only
set -eu
layers=$1 scratch=$2 root=$2/root
shift 2
mount --make-rprivate /
mkdir -p "$root" "$scratch/upper" "$scratch/work"
mount -t overlay -o "lowerdir=$layers,upperdir=$scratch/upper,workdir=$scratch/work" overlay "$root"
cd "$root"
mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
mount -t tmpfs -o mode=755 tmpfs run
mount -t tmpfs -o mode=755 tmpfs dev
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty dev
mkdir dev/pts dev/shm
mount -t devpts -o newinstance devpts dev/pts
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd
for bind in ${BINDS:-}; do
  [ -e ".${bind#*:}" ] || mkdir -p ".${bind#*:}"
  mount --bind "${bind%%:*}" ".${bind#*:}"
done
if [ -n "${CGROUP:-}" ]; then
  echo 0 >"$CGROUP/cgroup.procs"
  set -- unshare --cgroup sh -ec 'mount -t cgroup2 cgroup2 /sys/fs/cgroup; exec "$@"' sh "$@"
fi
pivot_root . .
umount -l .
cd /
rm -f /etc/resolv.conf
[ -z "${READONLY:-}" ] || mount -o remount,bind,ro /
exec setpriv \
  --bounding-set=-sys_module,-sys_time,-sys_boot,-sys_rawio,-syslog,-audit_control,-audit_read "$@"
