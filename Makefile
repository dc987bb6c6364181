# make up: a cluster of three masters with a replica each on ports 7000 to 7005, with standalone ports from 7100; make down stops it, its data stay.
# make dist: archives for Linux and macOS, a .deb and an .rpm, in dist/; PLATFORMS=linux/amd64 builds for one. docs/install.md has more.
# make test: a sample of every package, in ten minutes. It needs only Go, and skips what needs a missing program.
#   As root on Debian it first installs redis-server, redis-tools, tcl, iproute2, nftables, e2fsprogs and python3-redis; with Node.js 26 the
#   libraries of the applications in JavaScript; with micromamba Valkey 9 and Redis 8, to compare the newer commands with.
# make test-all: the slower tests, which CI runs after make test. jepsen/tier/tiers.txt lists them; docs/testing.md has more.
# make schedules: one virtual hour of random schedules of faults, with new seeds.
# make soak HOURS=8: five parts, one after the other; make -j5 soak runs them side by side, for which two cores are too few.
#   soak-tests: the tests that are too slow for CI, and two virtual hours of the schedules of which CI plays the first half hour.
#   soak-steps: the long forms: everybody dies at each step of a migration, redis-cli reshards twenty times under load, hostile
#     peers at full size, every byte of the files is damaged, a disk is lost in each action; a minute with the race detector.
#   soak-sim: random schedules of faults, with new seeds, for so many hours.
#   soak-stalls: the same while single goroutines stall, for as long.
#   soak-real: faults by chance for real processes, for as long.
# make demo: the same faults for a Redis Cluster and for Redoubt, and what each of them loses: jepsen/README.md.
# make proof: five minutes: faults, the demonstration, and some planted mistakes, for real processes.
# make jepsen SECONDS=600: all faults, one after the other, for real processes; make mutants: whether it would notice mistakes.
# make apps ROUNDS=1: applications of go-redis, ioredis, BullMQ and others lose each master, in each way; the tests have a short form.
# make suite UNITS="unit/type/list unit/scripting": Redis' own test suite, against redis-server and Redoubt; all units take half an hour.
# make suite SUITE_MODE=standalone: the same without cluster mode, against the standalone port of a replica.
.PHONY: up down build dist deps test test-all lint race sim schedules soak soak-tests soak-steps soak-sim soak-stalls soak-real bench suite apps demo proof jepsen mutants
# Without cgo, writes take less processor time: cmd/redoubt-server/tuning/sysmon_linux.go.
export CGO_ENABLED ?= 0
# For lint and tests too, or everything is compiled twice.
export GOFLAGS := $(shell go env GOFLAGS) -trimpath
# The usual faults, with clients on both kinds of ports, for nodes with the race detector, whose reports are alarms in their logs.
raced = CGO_ENABLED=1 go build -race -o bin/race/ ./cmd/redoubt-server && ./bin/redoubt-jepsen test -server bin/race/redoubt-server -rate 20 -standalone
long = go test -v -count=1 -timeout 0
new_seed = REDOUBT_SEED=$(or $(REDOUBT_SEED),$$(date +%s))
# The tests of real processes take the server that is built already.
tier = unset REDISCLI_AUTH && REDOUBT_SERVER="$${REDOUBT_SERVER:-$(CURDIR)/bin/redoubt-server}" go run ./jepsen/tier/runner
deps: ; @./scripts/deps.sh && ./scripts/apps.sh && ./scripts/newer.sh
build: ; go build -o bin/ ./cmd/...
dist: ; @./scripts/dist.sh
up: build ; ./bin/redoubt-cluster up
down: build ; ./bin/redoubt-cluster down
test test-all: export RAPID_SEED ?= 1
test test-all: build deps ; @$(tier) $@
lint: ; ./scripts/lint.sh
# These tests bound allocations, processor time or the stack, all of which the race detector inflates.
measuring = TestViewAllocatesNothing|TestLargeValuesStayCheap|TestTrimmingBesideSlowGroups|TestStackIsBounded|TestMemory$$
race: build ; CGO_ENABLED=1 go test -race -timeout 30m -skip '$(measuring)' ./resp/... ./fsm/... ./shardgroup/... ./metaraft/... ./cmd/redoubt-server/... && $(raced)
sim: ; go test -count=1 -timeout 30m ./jepsen/sim/... ./jepsen/scenarios/...
schedules: ; $(new_seed) $(long) ./jepsen/sim/nemesis -run TestRandomSchedules -virtual 1h
soak: soak-tests soak-steps soak-sim soak-stalls soak-real
soak-tests: build deps
	@$(tier) soak
	$(long) ./jepsen/sim/nemesis -run TestRandomSchedules -virtual 2h
# Scale 10 selects the long forms. 25 and 67 make about 200 seeds of the 8 and 3 that those tests usually play.
soak-steps: build deps
	REDOUBT_SCALE=10 $(long) ./jepsen/proc -run 'TestKillsDuringMigrations|TestRedisCLI/slots_on_the_move|TestHostile'
	REDOUBT_SCALE=10 $(long) ./persistence -run TestEveryByte
	REDOUBT_SCALE=10 $(long) ./jepsen/scenarios/... -run 'DuringMigrations|TestDeathBesideALastingFault|TestChangeBesideASlowHost|TestOneDiskIsLost'
	REDOUBT_SCALE=25 $(long) ./jepsen/sim/nemesis -run BesideADeposedLeader
	REDOUBT_SCALE=67 $(long) ./jepsen/sim/nemesis -run WithSlowCopies
	$(raced)
soak-sim: ; $(new_seed) $(long) ./jepsen/sim/nemesis -run TestRandomSchedules -real $(or $(HOURS),1)h
soak-stalls: build ; ./bin/redoubt-jepsen stalls -hours $(or $(HOURS),1)
soak-real: build deps ; ./bin/redoubt-jepsen all -hours $(or $(HOURS),1)
suite: build deps ; ./jepsen/suite/run.sh $(UNITS)
demo: build ; ./bin/redoubt-jepsen demo
proof: build deps ; ./bin/redoubt-jepsen all && $(tier) proof
jepsen: build ; ./bin/redoubt-jepsen test -faults all -seconds $(or $(SECONDS),600)
mutants: build ; ./bin/redoubt-jepsen mutants
apps: build deps ; $(long) ./jepsen/apps -rounds $(or $(ROUNDS),1)
bench: build ; ./bin/redoubt-bench
