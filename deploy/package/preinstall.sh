#!/bin/sh
# Makes the user before the files that belong to it are unpacked. It is never removed, since the
# data outlast the package.
set -e
getent group redoubt >/dev/null || groupadd --system redoubt
getent passwd redoubt >/dev/null ||
  useradd --system --gid redoubt --home-dir /var/lib/redoubt --no-create-home \
    --shell /usr/sbin/nologin --comment Redoubt redoubt
