#!/bin/sh
# Stops and disables the nodes when the package is removed, but not when it is upgraded. dpkg says
# "remove", and rpm gives the number of versions that stay. The data are left alone.
set -e
case "$1" in
remove | 0)
  if [ -d /run/systemd/system ]; then
    systemctl stop redoubt.service 'redoubt@*.service'
  fi
  if command -v systemctl >/dev/null; then
    systemctl --quiet --no-reload disable redoubt.service redoubt@.service || true
  fi
  ;;
esac
