package shardgroup

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What a leader does about maxmemory; fsm/evict.go tells the whole story.

const (
	// minEvictBytes is how many bytes even an empty entry may free while maxmemory is exceeded.
	minEvictBytes = 256 << 10
	// evictFactor is how many more bytes an entry may free for each byte of its own size: a small
	// key takes several times the size of the command that creates it.
	evictFactor = 8
	// maxVictims bounds the keys that an entry evicts, and so the time that its clients wait for
	// it.
	maxVictims = 10_000
	// leastRoom is how many bytes the commands of an entry may allocate at least: with less, those
	// that replace values would be refused when there is little memory left.
	leastRoom = 16 << 20
	// evictTime is how long a leader evicts at a stretch when no commands come.
	evictTime = 50 * time.Millisecond
)

// victims chooses the keys that an entry of the given size evicts.
func (g *Group) victims(h fsm.Header, bytes int) []fsm.Victim {
	if g.dep.Memory == nil || h.Level < slotmap.LevelSecond || bytes > 2*maxEntryBytes {
		return nil // a very large entry leaves eviction to the following entries
	}
	r, machine := g.dep.Memory(), g.Machine()
	if r == nil || r.Max == 0 {
		return nil
	}
	excess := machine.Bytes() + int64(bytes) - r.Max
	if excess <= 0 {
		return nil
	}
	excess = min(excess, int64(bytes)*evictFactor+minEvictBytes)
	return machine.ChooseVictims(excess, maxVictims, h.Now, rand.IntN)
}

// addRoom writes into the entry being encoded how many bytes its commands may allocate: what is
// left of maxmemory, or all of maxmemory if the policy allows eviction.
func (g *Group) addRoom(h fsm.Header) {
	if g.dep.Memory == nil || h.Level < slotmap.LevelSecond {
		return
	}
	r, machine := g.dep.Memory(), g.Machine()
	if r == nil || r.Max == 0 {
		return
	}
	room := r.Max
	if r.Policy.By == fsm.NoEviction {
		room -= machine.Bytes()
	}
	g.enc.AddRoom(max(room, leastRoom))
}

// evict proposes entries that only evict, while maxmemory is exceeded and for evictTime at most.
// They are needed when maxmemory was lowered, or commands took more memory than expected.
func (r *leaderTerm) evict(ctx context.Context) {
	g := r.g
	for began := time.Now(); time.Since(began) < evictTime; {
		if !g.inflight.empty() {
			return // the entry in flight evicts
		}
		h := g.header(fsm.KindCommands, g.seq.Add(1))
		victims := g.victims(h, 0)
		if len(victims) == 0 || !g.stateLock.lockWithin(stateLockTime) {
			return
		}
		var enc fsm.Encoder
		enc.Begin(h)
		enc.AddVictims(victims)
		err := g.proposeAndWait(ctx, enc.Finish(), "eviction")
		g.stateLock.unlock()
		if err != nil {
			return
		}
	}
	r.unfinished = true
}

// MemoryChanged is called when the rules for maxmemory have changed.
func (g *Group) MemoryChanged() {
	if g.member != nil {
		g.Machine().FollowMemoryRules()
	}
}

// Full reports whether commands that need memory have to be refused.
func (g *Group) Full() bool { return g.member != nil && g.Machine().Full() }
