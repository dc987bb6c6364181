#!/bin/sh
# Without arguments, or with --directive value ..., starts a node whose password is REDISCLI_AUTH.
# Other arguments are a command, such as: redoubt-cluster status --addr node1:7000
set -eu
case "${1:---}" in
--version | --help) exec redoubt-server "$@" ;;
--*) ;;
*) exec "$@" ;;
esac
# The password goes through standard input, where ps does not show it. Each byte is written as \xNN,
# so that none has a meaning.
password=$(printf %s "${REDISCLI_AUTH:-}" | od -An -v -tx1 | tr -d '\n' | sed 's/ /\\x/g')
exec redoubt-server - "$@" <<END
dir /data
port 7000
standalone-port 7100
http-port 7300
bind 0.0.0.0
requirepass "$password"
END
