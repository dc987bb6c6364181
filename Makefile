# make up: a cluster of three masters with a replica each on ports 7000 to 7005; make down stops it, its data stay.
# make test: installs what the tests need (redis-server, redis-tools, tcl and python3-redis, as root on Debian) and runs them all.
#   The applications in JavaScript need Node.js 26.
#   With micromamba it also installs Valkey 9 and Redis 8, to compare the newer commands with.
# make soak HOURS=8: four parts, one after the other; make -j4 soak runs them side by side, for which two cores are too few.
#   soak-steps: everybody dies at each step of a migration, redis-cli reshards twenty times under load, a minute with the race detector.
#   soak-sim: random schedules of faults, with new seeds, for so many hours. SIM_SEED, SIM_LOG and more: jepsen/sim/campaign_test.go.
#   soak-stalls: the same while single goroutines stall, for as long.
#   soak-real: faults by chance for real processes, for as long.
# make demo: the same faults for a Redis Cluster and for Redoubt, and what each of them loses: jepsen/README.md.
# make proof: six minutes: faults, the demonstration, and some planted mistakes, for real processes.
# make jepsen SECONDS=600: all faults, one after the other, for real processes; make mutants: whether it would notice mistakes.
# make apps ROUNDS=1: applications of go-redis, ioredis, BullMQ and others lose each master, in each way; make test has a short form.
# make suite UNITS="unit/type/list unit/scripting": Redis' own test suite, against redis-server and Redoubt; all units take half an hour.
.PHONY: up down build deps test lint race sim soak soak-steps soak-sim soak-stalls soak-real bench suite apps demo proof jepsen mutants
# Without cgo, writes take less processor time: cmd/redoubt-server/sysmon_linux.go.
export CGO_ENABLED ?= 0
# For lint and tests too, or everything is compiled twice.
export GOFLAGS := $(shell go env GOFLAGS) -trimpath
# The usual faults, for nodes with the race detector, whose reports are alarms in their logs.
raced = CGO_ENABLED=1 go build -race -o bin/race/ ./cmd/redoubt-server && ./bin/redoubt-jepsen test -server bin/race/redoubt-server -rate 20
long = go test -v -count=1 -timeout 0
simulate = SIM_SEED=$(or $(SIM_SEED),$$(date +%s)) SIM_HOURS=$(or $(HOURS),1) $(long)
deps: ; ./scripts/deps.sh
build: ; go build -o bin/ ./cmd/...
up: build ; ./bin/redoubt-cluster up
down: build ; ./bin/redoubt-cluster down
# jepsen/sim takes longest, so it is named first: the other packages run beside it.
# The random schedules come last and alone: they take all processors, and other tests measure real time.
test: build deps ; unset REDISCLI_AUTH && ./scripts/apps.sh && ./scripts/newer.sh && go test -count=1 -timeout 30m -skip 'TestRandomSchedules$$' ./jepsen/sim ./... && SIM_VIRTUAL=2 go test -count=1 -timeout 30m -run TestRandomSchedules ./jepsen/sim
lint: ; ./scripts/lint.sh
# These tests bound allocations, processor time or the stack, all of which the race detector inflates.
measuring = TestViewAllocatesNothing|TestLargeValuesStayCheap|TestTrimmingBesideSlowGroups|TestStackIsBounded|TestMemory$$
race: build ; CGO_ENABLED=1 go test -race -timeout 30m -skip '$(measuring)' ./resp/... ./fsm/... ./shardgroup/... ./metaraft/... ./cmd/redoubt-server/... && $(raced)
sim: ; go test -count=1 -timeout 30m ./jepsen/sim/...
soak: soak-steps soak-sim soak-stalls soak-real
soak-steps: build deps
	REDOUBT_MIGRATIONS=full $(long) -run 'TestKillsDuringMigrations|TestRedisCLI/slots_on_the_move' ./jepsen/proc
	$(simulate) -run DuringMigrations ./jepsen/sim
	SIM_LASTING=all $(long) -run 'TestDeathBesideALastingFault|TestChangeBesideASlowHost' ./jepsen/sim
	SIM_RUNS=200 $(long) -run 'ThatARebuildMisses|WithSlowCopies|BesideADeposedLeader' ./jepsen/sim
	$(raced)
soak-sim: ; $(simulate) -run TestRandomSchedules ./jepsen/sim
soak-stalls: build ; ./bin/redoubt-jepsen stalls -hours $(or $(HOURS),1)
soak-real: build deps ; ./bin/redoubt-jepsen all -hours $(or $(HOURS),1)
suite: build deps ; ./jepsen/suite/run.sh $(UNITS)
demo: build ; ./bin/redoubt-jepsen demo
proof: build deps ; ./bin/redoubt-jepsen all && REDOUBT_JEPSEN=full go test -count=1 -run TestShortRun/planted ./cmd/redoubt-jepsen
jepsen: build ; ./bin/redoubt-jepsen test -faults all -seconds $(or $(SECONDS),600)
mutants: build ; ./bin/redoubt-jepsen mutants
apps: build deps ; ./scripts/apps.sh && REDOUBT_ROUNDS=$(or $(ROUNDS),1) $(long) ./jepsen/apps
bench: build ; ./bin/redoubt-bench
