package forward

import (
	"hash/maphash"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
)

// A script first runs in the group of its declared keys. If it reaches for a key of another group
// it is undone, and its op goes to the coordinator. The proxy remembers such scripts for a while,
// so that their next calls go there at once.

const (
	// reachingTime is after how long the proxy forgets them: slots move, and keys vary.
	reachingTime = 5 * time.Second
	maxReaching  = 1024
)

// reachingScripts is a set of scripts' texts and functions' names, by their hashes.
type reachingScripts struct {
	some atomic.Bool

	mu     sync.Mutex // guards what follows
	seed   maphash.Seed
	hashes map[uint64]bool
	since  time.Time
}

func (s *reachingScripts) add(program []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.some.Load() || len(s.hashes) >= maxReaching {
		s.seed, s.hashes, s.since = maphash.MakeSeed(), map[uint64]bool{}, time.Now()
	}
	s.hashes[maphash.Bytes(s.seed, program)] = true
	s.some.Store(true)
}

func (s *reachingScripts) has(program []byte) bool {
	if !s.some.Load() {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.since) > reachingTime {
		s.some.Store(false)
		return false
	}
	return s.hashes[maphash.Bytes(s.seed, program)]
}

// eachProgram yields the first arguments of an op's scripts.
func eachProgram(op *fsm.Op, yield func(program []byte) bool) bool {
	for i := range op.Queue {
		if !eachProgram(&op.Queue[i], yield) {
			return false
		}
	}
	return op.Spec == nil || !isScript(op) || yield(op.Args[1])
}

// noteReached notes that the first op from an index on that is no place needs the coordinator.
func (j *job) noteReached(at int) {
	for ; at < j.end; at++ {
		if op := &j.request.Ops[at]; op.Place == nil {
			j.reached = op
			eachProgram(op, func(program []byte) bool {
				j.proxy.reaching.add(program)
				return true
			})
			return
		}
	}
}

// reaches reports whether a script of an op is likely to need the keys of several groups.
func (j *job) reaches(op *fsm.Op) bool {
	return op == j.reached ||
		!eachProgram(op, func(program []byte) bool { return !j.proxy.reaching.has(program) })
}
