#!/usr/bin/env bash
# Plays the test suite of redis-server 7.0.15 against a node of Redoubt that owns all slots, and
# against the real redis-server in cluster mode beside it.
#
#   run.sh [UNIT...]     such as unit/type/list; all by default
#
# What counts is what redis-server passes. Of that each case has to pass here too, unless a line of
# expected.txt names it (its unit, a colon, its name) before a comment that says why. Prints the
# cases that failed without being named there, and those that are named and pass. Fails if there are any.
# A case behind the word "skip" is not played at all. Checks of encodings are left out: ours are
# those of Redis 7.4, with which jepsen/differential compares them.
#
# With SUITE_MODE=standalone it plays without cluster mode, against the standalone port of a replica
# in a cluster of three masters, and a plain redis-server. The suite's keys lose their hash tags, so
# that they spread over the masters. Then expected-standalone.txt counts besides expected.txt.
#
# Many cases, such as those of ACL, are left out there, since they want servers that the suite has
# started. With SUITE_OWN=yes it starts all servers (server.sh), and plays these cases too.
#
# SUITE_TAGS chooses among the cases (-slow), SUITE_LIMIT is how many seconds a unit may take (300).
# SUITE_DIR keeps the suite, what it printed, and the servers' logs (a folder in the user's cache).
# Two runs at a time need a folder each, and a SUITE_PORT each, the first port to use (12000).
set -eu
cd "$(dirname "$0")/../.."
here=$PWD/jepsen/suite
dir=${SUITE_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/redoubt/suite}
tags=${SUITE_TAGS--slow} limit=${SUITE_LIMIT:-300} own=${SUITE_OWN:-}
first_port=${SUITE_PORT:-12000} mode=${SUITE_MODE:-cluster}
case $mode:$own in
  cluster:*) mode_flags=(--cluster-mode) lists=("$here/expected.txt") ;;
  standalone:) mode_flags=() lists=("$here/expected.txt" "$here/expected-standalone.txt") ;;
  *) echo 'SUITE_MODE is cluster, or standalone without SUITE_OWN' >&2; exit 2 ;;
esac
mkdir -p "$dir"
source=$dir/source

fetch() { # Debian's source package has the suite
  local apt="$dir/apt" keys=/usr/share/keyrings/debian-archive-keyring.gpg
  [ -e "$dir/source/runtest" ] && return
  mkdir -p "$apt/lists/partial"
  printf "deb-src [signed-by=$keys] http://deb.debian.org/%s main\n" \
    'debian bookworm' 'debian-security bookworm-security' >"$apt/list"
  local options=(-qq -o "Dir::Etc::sourcelist=$apt/list" -o Dir::Etc::sourceparts=- -o "Dir::State::lists=$apt/lists")
  apt-get "${options[@]}" update
  (cd "$apt" && apt-get "${options[@]}" source --download-only redis 2>/dev/null)
  mkdir -p "$dir/source/src"
  tar xzf "$apt"/redis_7.0.15.orig.tar.gz -C "$dir/source" --strip-components=1
  for tool in redis-cli redis-benchmark; do ln -sf "$(command -v $tool)" "$dir/source/src/$tool"; done
}

# spread makes a copy of the suite whose keys have no hash tags, and plays that from now on.
# unit/tracking keeps them: it expects one BCAST invalidation for a write, and each master sends one.
spread() {
  rm -rf "$dir/spread"; mkdir "$dir/spread"
  cp -a "$source"/{runtest,src,tests} "$dir/spread"
  source=$dir/spread
  find "$source/tests/unit" -name '*.tcl' ! -name tracking.tcl -exec sed -i 's/{t}/<t>/g' {} +
}

# What two connections send at the same moment runs in the order in which it came in Redis, and in
# either order here. So a client that does not wait for the reply to a command that may block, whose
# name begins with b or x, or to an UNSUBSCRIBE, waits for 10 ms.
#
# On a standalone port invalidations come from the master a moment after the write's reply, and so
# may also hit a value that is read just then. So there unit/tracking waits 50 ms before each command.
pace() {
  local client=$source/tests/support/redis.tcl
  local pause='if {$deferred \&\& [regexp -nocase {^[bx]|unsubscribe$} $method]} { after 10 }'
  sed -i '/{ after [15]0 }$/d' "$client"
  sed -i "s/^        if {!.deferred} {$/        $pause\n&/" "$client"
  if [ "$mode:$1" = standalone:unit/tracking ]; then
    sed -i 's/^proc ::redis::__dispatch__ .*/&\n    if 1 { after 50 }/' "$client"
  fi
}

expected() { sed -E '/^(#|$)/d; s/  # .*//' "${lists[@]}"; }

free_port() {
  local p
  for p in $(seq "$first_port" 50 $((first_port + 7000))); do
    (exec 3<>"/dev/tcp/127.0.0.1/$p") 2>/dev/null || { echo "$p"; return; }
  done
}

# play NAME COMMAND...: plays each unit against a fresh server, and leaves a line for each case in
# NAME.cases: ok or err, its unit, its name.
play() {
  local name=$1 unit; shift
  rm -rf "${dir:?}/$name"; mkdir -p "$dir/$name"; : >"$dir/$name.cases"
  for unit in "${units[@]}"; do
    expected | sed -n "s|^skip $unit: ||p" >"$dir/skip"
    pace "$unit"
    if [ "$own" ]; then play_own "$name" "$unit" "$@"; else play_unit "$name" "$unit" "$@"; fi
  done
}

# play_own NAME UNIT COMMAND...: plays a unit with servers that the suite starts.
play_own() {
  local name=$1 unit=$2 log=$dir/$1/${2//\//-}; shift 2
  (cd "$source" && SUITE_SERVER="$*" timeout -k 5 "$limit" ./runtest --cluster-mode --durable \
    --ignore-encoding --clients 1 --tags "$tags -repl" --baseport "$(free_port)" --portcount 100 \
    --skipfile "$dir/skip" --single "$unit") >"$log" 2>&1 || true
  note "$name" "$unit" "$log"
}

# note NAME UNIT LOG: adds the cases of a log to NAME.cases.
note() {
  sed 's/\x1b\[[0-9;]*m//g' "$3" | grep -a -E '^\[(ok|err)\]: ' |
    sed -E "s|^\[ok\]: (.*) \([0-9]+ ms\)$|ok $2: \1|; s|^\[err\]: (.*) in tests/.*|err $2: \1|" >>"$dir/$1.cases"
}

# await TEXT PORT COMMAND...: waits until the reply to a command has a text.
await() {
  local text=$1 port=$2 deadline=$((SECONDS + 60)); shift 2
  until redis-cli -p "$port" "$@" 2>/dev/null | grep -q "$text"; do
    ((SECONDS < deadline)) && kill -0 "${pids[@]}" 2>/dev/null || { tail -n 5 "$log".*log; exit 1; }
    sleep 0.1
  done
}

# start PORT COMMAND...: starts a server in a folder of its own, and adds it to pids.
start() {
  local port=$1; shift
  mkdir "$data/$port"
  (cd "$data/$port" && exec "$@" --port "$port" --bind 127.0.0.1 --enable-debug-command yes --save '' \
    >"$log.$port.log" 2>&1) &
  pids+=($!)
  trap "kill -9 ${pids[*]} 2>/dev/null; rm -rf $data" EXIT
  await PONG "$port" PING
}

# serve NAME PORT COMMAND...: starts the server that the suite finds at a port.
serve() {
  local name=$1 port=$2 replica=$(($2 + 1)) master=$(($2 + 2)) i; shift 2
  case $mode:$name in
    cluster:*)
      start "$port" "$@" --cluster-enabled yes
      await OK "$port" CLUSTER ADDSLOTSRANGE 0 16383
      await cluster_state:ok "$port" CLUSTER INFO ;;
    standalone:redis) start "$port" "$@" ;;
    standalone:redoubt) # the long time-out keeps the masters in their roles on a busy machine
      start "$replica" "$@" --standalone-port "$port" --cluster-node-timeout 10000
      for i in 0 1 2; do
        start $((master + i)) "$@" --databases 16 --cluster-node-timeout 10000
        ((i == 0)) || await OK $((master + i)) CLUSTER MEET 127.0.0.1 "$master"
        await OK $((master + i)) CLUSTER ADDSLOTSRANGE $((i * 16384 / 3)) $(((i + 1) * 16384 / 3 - 1))
      done
      await OK "$replica" CLUSTER MEET 127.0.0.1 "$master"
      await OK "$replica" CLUSTER REPLICATE "$(redis-cli -p "$master" CLUSTER MYID)"
      await master_link_status:up "$replica" INFO replication
      await '^0$' "$port" EXISTS a b c ;;
  esac
}

play_unit() {
  local name=$1 unit=$2 port pids=() data log; shift 2
  port=$(free_port) data=$(mktemp -d) log=$dir/$name/${unit//\//-}
  serve "$name" "$port" "$@"
  (cd "$source" && timeout -k 5 "$limit" ./runtest --host 127.0.0.1 --port "$port" "${mode_flags[@]}" --durable \
    --ignore-encoding --clients 1 --tags "$tags" --baseport $((port + 45)) --portcount 4 \
    --skipfile "$dir/skip" --single "$unit") >"$log" 2>&1 || true
  note "$name" "$unit" "$log"
  kill -9 "${pids[@]}" 2>/dev/null || true; wait "${pids[@]}" 2>/dev/null || true
  rm -rf "$data"
  trap - EXIT
}

# passed NAME: the cases that passed, each once; one that failed at any time does not count.
passed() {
  comm -23 <(sed -n 's/^ok //p' "$dir/$1.cases" | sort -u) <(sed -n 's/^err //p' "$dir/$1.cases" | sort -u)
}

fetch
ln -sf "$here/server.sh" "$dir/source/src/redis-server"
[ "$mode" = cluster ] || spread
units=("$@")
[ ${#units[@]} -gt 0 ] || mapfile -t units < <(cd "$source" && ./runtest --list-tests | grep '^unit/')
play redis redis-server
play redoubt "$PWD/bin/redoubt-server"

passed redis >"$dir/redis.passed"
passed redoubt >"$dir/redoubt.passed"
expected | grep -v '^skip ' | sort -u >"$dir/expected"
missing=$(comm -23 "$dir/redis.passed" "$dir/redoubt.passed")
surprises=$(comm -23 <(echo "$missing") "$dir/expected" | sed '/^$/d')
mended=$(comm -12 "$dir/redoubt.passed" "$dir/expected")
[ -z "$surprises" ] || printf 'failed, and not in expected.txt:\n%s\n' "$surprises"
[ -z "$mended" ] || printf 'in expected.txt, but passed:\n%s\n' "$mended"
all=$(wc -l <"$dir/redis.passed")
both=$(comm -12 "$dir/redis.passed" "$dir/redoubt.passed" | wc -l)
echo "redis-server passes $all cases, Redoubt $both of them; logs: $dir"
[ -z "$surprises$mended" ]
