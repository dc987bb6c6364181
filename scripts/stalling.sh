#!/usr/bin/env bash
# go test with a scheduler that stalls goroutines: scripts/stalling.sh -count 20 -run Takeover ./jepsen/scenarios/recovery
#
# Go runs goroutines in nearly the same order each time, so a test that depends on that order fails
# only on a busy machine, and rarely there. Here each goroutine of a synctest bubble gets a random
# rank, which changes now and then, and the lowest rank runs first. At some mutex operations a
# goroutine yields, or stalls until all others are blocked. Other goroutines are scheduled as usual.
#
# The changes are made in copies of four files of the Go installation, which stays as it is. That
# takes GNU sed, and a Go that is not in the module cache, where downloaded toolchains are.
set -euo pipefail
source=$(go env GOROOT)/src
copies=$(mktemp -d)
trap 'rm -rf "$copies"' EXIT
replaced=()

change() { # change FILE EDIT...: applies sed commands to a copy, and appends standard input
  local file=$source/$1 copy=$copies/${1//\//_} edit
  shift
  cat "$file" >"$copy"
  for edit in "$@"; do
    sed "$edit" "$copy" >"$copy.new"
    if cmp -s "$copy" "$copy.new"; then
      echo "$0: '$edit' does not apply to $file of $(go env GOVERSION)" >&2
      exit 2
    fi
    mv "$copy.new" "$copy"
  done
  cat >>"$copy"
  replaced+=("\"$file\": \"$copy\"")
}

change runtime/runtime2.go '/^type g struct/,/^}/ s/^}/\trank uint8\n}/' </dev/null
change runtime/proc.go \
  '/^func runqput(/ a if gp.bubble != nil { putRanked(gp); return }' \
  '/^\t\/\/ global runq$/ i if gp := getRanked(); gp != nil { return gp, false, false }' <<'GO'

const (
	noRank, stalledRank = 0, 15
	wakeUpsPerRank      = 32 // on average, like the next two
	operationsPerYield  = 40
	yieldsPerStall      = 2
)

var ranked struct {
	mu     mutex
	queues [stalledRank + 1]gQueue
}

func putRanked(gp *g) {
	if gp.rank == noRank || gp.rank != stalledRank && cheaprandn(wakeUpsPerRank) == 0 {
		gp.rank = uint8(1 + cheaprandn(stalledRank-1))
	}
	rank := gp.rank
	if rank == stalledRank {
		gp.rank = noRank
	}
	lock(&ranked.mu)
	ranked.queues[rank].pushBack(gp)
	unlock(&ranked.mu)
}

func getRanked() (gp *g) {
	lock(&ranked.mu)
	for i := 0; gp == nil && i < len(ranked.queues); i++ {
		gp = ranked.queues[i].pop()
	}
	unlock(&ranked.mu)
	return gp
}

//go:linkname maybeStall internal/sync.maybeStall
func maybeStall() {
	gp := getg()
	if gp.bubble == nil || gp.m.locks != 0 || gp.m.curg != gp || cheaprandn(operationsPerYield) != 0 {
		return
	}
	if cheaprandn(yieldsPerStall) == 0 {
		gp.rank = stalledRank
	}
	goyield()
}
GO
change internal/sync/runtime.go <<'GO'

//go:linkname maybeStall
func maybeStall()
GO
change internal/sync/mutex.go '/^func (m \*Mutex) Lock(/ a maybeStall()' \
  '/^func (m \*Mutex) Unlock(/,/^}/ s/^}/maybeStall()\n}/' </dev/null

(IFS=,; echo "{\"Replace\": {${replaced[*]}}}") >"$copies/overlay.json"
go test -vet=off -overlay "$copies/overlay.json" -cpu 1 "$@" # ranks mean little on more processors
