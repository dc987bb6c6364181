#!/bin/sh
# Boots systemd in a root that root.sh has made, with no service but the journal.
set -eu
units=/usr/lib/systemd/system
rm -rf /etc/systemd/system/* $units/*.wants $units/*.requires /usr/lib/systemd/system-generators
mkdir $units/sysinit.target.wants
ln -s ../systemd-journald.service $units/sysinit.target.wants
: >/etc/machine-id
# Images forbid packages to start services. A machine does not.
rm -f /usr/sbin/policy-rc.d
exec env -i container=test /usr/lib/systemd/systemd --unit=multi-user.target
