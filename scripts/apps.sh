#!/bin/sh
# Installs the npm packages that the applications in JavaScript need, and those that check the console.
# Node.js 26 has to be there already: Debian's is too old. Without it those tests are skipped, and say so.
set -u
command -v npm >/dev/null || exit 0
for dir in jepsen/apps/node cmd/redoubt-server/web/console; do (
  cd "$(dirname "$0")/../$dir"
  cmp -s package-lock.json node_modules/.installed && exit
  npm ci --engine-strict --ignore-scripts --no-audit --no-fund --loglevel=error && cp package-lock.json node_modules/.installed
) done
exit 0
