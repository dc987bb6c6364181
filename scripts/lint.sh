#!/usr/bin/env bash
# gofmt, vet and staticcheck over the whole module, and a look for lines of more than 100 columns;
# ruff, ruby -w and node --check over the applications of the tests; tsc over the console. Prints what is found, and fails if that is anything.
set -eu
cd "$(dirname "$0")/.."
unformatted=$(gofmt -l .)
[ -z "$unformatted" ] || { printf 'not gofmt-ed:\n%s\n' "$unformatted"; exit 1; }
# A tab counts as one column.
long=$(LC_ALL=C.UTF-8 grep -rnE --include='*.go' '^.{101,}' . || true)
[ -z "$long" ] || { printf 'more than 100 columns:\n%s\n' "$long"; exit 1; }
ruff_version=0.16.9
ruff_home=$PWD/bin/ruff-$ruff_version
if [ ! -x "$ruff_home/bin/ruff" ] && command -v micromamba >/dev/null; then
  micromamba create -q -y -p "$ruff_home" --override-channels -c conda-forge "ruff=$ruff_version" >/dev/null || true
fi
PATH=$ruff_home/bin:$PATH
has() { command -v "$1" >/dev/null || { echo "missing programs: $1"; false; }; } # CI fails at that line
if has ruff; then
  ruff check -q --no-cache --exclude redispy.py jepsen/apps/python
  ruff format -q --no-cache --diff --line-length 100 jepsen/apps/python
fi
if has ruby; then
  warnings=$(for file in jepsen/apps/ruby/*.rb; do ruby -wc "$file" 2>&1 >/dev/null || true; done)
  [ -z "$warnings" ] || { echo "$warnings"; exit 1; }
fi
if has node; then
  for file in jepsen/apps/node/*.js; do node --check "$file"; done
fi
./scripts/apps.sh
console=cmd/redoubt-server/web/console
if has "$console/node_modules/.bin/tsc"; then "$console/node_modules/.bin/tsc" -p "$console"; fi
go vet ./...
go vet -tags failpoints ./cmd/redoubt-server
# What a later Go builds in place of the code that relies on this one's runtime.
go vet -tags plainruntime $(grep -rl --include='*.go' '^//go:build.*plainruntime' . | sed 's,/[^/]*$,,' | sort -u)
go tool staticcheck ./...
