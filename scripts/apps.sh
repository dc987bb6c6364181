#!/usr/bin/env bash
# Installs what the applications of jepsen/apps need: the packages of node/package-lock.json, and python3-redis.
# Node.js 26 has to be there already: Debian's is too old.
# Without them the tests go on: they skip those applications and say so.
set -u
cd "$(dirname "$0")/../jepsen/apps"
if ! /usr/bin/python3 -c 'import redis' 2>/dev/null && command -v apt-get >/dev/null; then
  sudo=; [ "$(id -u)" = 0 ] || sudo=sudo
  $sudo apt-get update -qq
  DEBIAN_FRONTEND=noninteractive $sudo apt-get install -y -qq --no-install-recommends python3-redis >/dev/null
fi
if ! command -v npm >/dev/null; then
  echo "no Node.js: the applications in JavaScript are skipped" >&2
elif ! cmp -s node/package-lock.json node/node_modules/.installed; then
  (cd node && npm ci --engine-strict --ignore-scripts --no-audit --no-fund --loglevel=error) && cp node/package-lock.json node/node_modules/.installed
fi
exit 0
