#!/bin/sh
# Installs Redis 7.4, Redis 8 and Valkey 9 from conda-forge into bin/, for the tests that compare with them.
# Without micromamba, or offline, those tests are skipped, and say so. jepsen/redis has the same versions.
set -eu
cd "$(dirname "$0")/.."
command -v micromamba >/dev/null || exit 0
for release in redis-server-7.4.7 valkey-server-9.1.0 redis-server-8.8.0; do
  [ -x "bin/$release/bin/redis-server" ] ||
    micromamba create -q -y -p "$PWD/bin/$release" --override-channels -c conda-forge "${release%-*}=${release##*-}" >/dev/null ||
    echo "$release could not be installed: the tests that need it are skipped" >&2
done
