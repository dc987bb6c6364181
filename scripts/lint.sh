#!/usr/bin/env bash
# gofmt, vet and staticcheck over the whole module, and a look for lines of more than 100 columns;
# prints what is found and fails if that is anything.
set -eu
cd "$(dirname "$0")/.."
unformatted=$(gofmt -l .)
[ -z "$unformatted" ] || { printf 'not gofmt-ed:\n%s\n' "$unformatted"; exit 1; }
# A tab counts as one column.
long=$(LC_ALL=C.UTF-8 grep -rnE --include='*.go' '^.{101,}' . || true)
[ -z "$long" ] || { printf 'more than 100 columns:\n%s\n' "$long"; exit 1; }
go vet ./...
go vet -tags failpoints ./cmd/redoubt-server
# What a later Go builds in place of the code that relies on this one's runtime.
go vet -tags plainruntime $(grep -rl --include='*.go' '^//go:build.*plainruntime' . | sed 's,/[^/]*$,,' | sort -u)
go tool staticcheck ./...
