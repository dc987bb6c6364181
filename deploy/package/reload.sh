#!/bin/sh
# Tells systemd of changed units. Nothing is started or restarted: a new node needs its password
# first, and a cluster is upgraded one node after the other.
set -e
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload || true
fi
