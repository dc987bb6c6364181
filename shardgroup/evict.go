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
	// evictStep is how many bytes an entry gives back at least while the keys take too much.
	evictStep = 256 << 10
	// evictFactor is how many bytes an entry may give back for each of its own: small keys take
	// several times what the commands take that make them.
	evictFactor = 8
	// maxVictims bounds the keys that an entry evicts, and so the time that its clients wait for
	// it.
	maxVictims = 10_000
	// leastRoom is how many bytes the commands of an entry may make at least: with less, those that
	// replace values would be refused when there is little memory left.
	leastRoom = 16 << 20
	// evictTime is how long a leader evicts at a stretch when no commands come.
	evictTime = 50 * time.Millisecond
)

// victims chooses the keys that an entry of so many bytes evicts.
func (g *Group) victims(h fsm.Header, bytes int) []fsm.Victim {
	if g.dep.Memory == nil || h.Level < slotmap.LevelSecond || bytes > 2*maxEntryBytes {
		return nil // after a very large entry others evict
	}
	r, machine := g.dep.Memory(), g.Machine()
	if r == nil || r.Max == 0 {
		return nil
	}
	excess := machine.Bytes() + int64(bytes) - r.Max
	if excess <= 0 {
		return nil
	}
	excess = min(excess, int64(bytes)*evictFactor+evictStep)
	return machine.ChooseVictims(excess, maxVictims, h.Now, rand.IntN)
}

// addRoom says in an entry, which has just begun, how many bytes its commands may make: what is
// left of maxmemory, or all of it if others can go.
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

// evict makes entries that do nothing but evict, as long as the keys take too much and not for
// long: for a lower maxmemory, or when the last commands have taken more than was expected.
func (r *leaderTerm) evict(ctx context.Context) {
	g := r.g
	for began := time.Now(); time.Since(began) < evictTime; {
		if !g.inflight.empty() {
			return // that one evicts
		}
		h := g.header(fsm.KindCommands, g.seq.Add(1))
		victims := g.victims(h, 0)
		if len(victims) == 0 || !g.stateLock.acquire(stateLockTime) {
			return
		}
		var enc fsm.Encoder
		enc.Begin(h)
		enc.AddVictims(victims)
		err := g.proposeAndWait(ctx, enc.Finish(), "eviction")
		g.stateLock.release()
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
