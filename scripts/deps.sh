#!/bin/sh
# As root on Debian, installs what the tests compare with: redis-server, redis-cli, redis-check-rdb, tclsh and redis-py;
# the frameworks Sidekiq, Celery and RQ; Prometheus and redis_exporter; and ip, nft and mkfs.ext4, with which nodes get a network, NAT and disks of their own.
# For anybody else it only names the packages.
set -eu
packages=
want() { command -v "$1" >/dev/null || packages="$packages $2"; } # want PROGRAM PACKAGE
want redis-server redis-server
want redis-cli redis-tools
want tclsh tcl
[ "$(uname)" != Linux ] || [ -x /usr/sbin/ip ] || want ip iproute2
[ "$(uname)" != Linux ] || [ -x /usr/sbin/nft ] || want nft nftables
[ "$(uname)" != Linux ] || [ -x /usr/sbin/mkfs.ext4 ] || want mkfs.ext4 e2fsprogs
# The test of the packages.
[ "$(uname)" != Linux ] || { want systemctl systemd; want man man-db; want rpm rpm; want curl curl; }
for module in redis celery rq; do
  /usr/bin/python3 -c "import $module" 2>/dev/null || packages="$packages python3-$module"
done
want sidekiq ruby-sidekiq
want chromium chromium # the test of the console
want prometheus prometheus
want prometheus-redis-exporter prometheus-redis-exporter
[ -z "$packages" ] && exit 0
if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
  echo "some tests need these packages, by their names in Debian:$packages" >&2
  exit 0
fi
# The package would start a server on port 6379: forbid that while it is being installed.
policy=/usr/sbin/policy-rc.d
if [ ! -e "$policy" ]; then
  printf '#!/bin/sh\nexit 101\n' >"$policy"
  chmod 755 "$policy"
  trap 'rm -f "$policy"' EXIT
fi
apt-get update -qq
DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends $packages >/dev/null
