package shardgroup

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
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
	// Clients wait for eviction only when maxmemory is exceeded by more than 1/overshootPart.
	overshootPart = 16
	// overshootEntries of maxVictims evict more keys than the commands of a full entry can name.
	overshootEntries = 16
	// evictTime is how long a leader evicts at a stretch when no commands come.
	evictTime = 50 * time.Millisecond
)

// victims chooses the keys that an entry of the given size evicts.
func (c *committer) victims(h fsm.Header, bytes int) []fsm.Victim {
	if bytes > 2*maxEntryBytes {
		return nil // a very large entry leaves eviction to the following entries
	}
	return c.victimsFor(h, int64(bytes), minEvictBytes+int64(bytes)*evictFactor)
}

// victimsFor chooses keys whose eviction makes room for needed bytes more. They free about
// budget bytes at most.
func (c *committer) victimsFor(h fsm.Header, needed, budget int64) []fsm.Victim {
	limit, machine := c.maxmemory(), c.Machine()
	if limit == 0 {
		return nil
	}
	excess := min(machine.Bytes()+needed-limit, budget)
	return machine.ChooseVictims(excess, maxVictims, h.Now, rand.IntN)
}

// maxmemory returns how many bytes the keys may take; 0: there is no limit.
func (c *committer) maxmemory() int64 {
	if c.memory != nil {
		if r := c.memory(); r != nil {
			return r.Max
		}
	}
	return 0
}

// addRoom writes the machine's Room into the entry being encoded.
func (c *committer) addRoom() {
	if room, limited := c.Machine().Room(); limited {
		c.enc.AddRoom(room)
	}
}

// evict proposes entries that only evict, while maxmemory is exceeded and for evictTime at most.
// They are needed when maxmemory was lowered, or commands took more memory than expected.
func (r *leaderTerm) evict(ctx context.Context) {
	g := r.g
	for began := time.Now(); time.Since(began) < evictTime; {
		if !g.inflight.empty() {
			return // the entry in flight evicts
		}
		if !g.proposeEviction(ctx, minEvictBytes) {
			return
		}
	}
	r.unfinished = true
}

// evictOvershoot is called between two entries of commands. If the keys are well over maxmemory and
// still grow, it proposes entries that only evict, until the growth is taken back. No command
// changes the victims meanwhile, so it also takes keys that every entry writes to.
func (l *commitLoop) evictOvershoot() {
	for n := 0; n < overshootEntries && l.evictGrowth(); n++ {
	}
	l.used = l.c.Machine().Bytes()
}

// evictGrowth commits one entry for evictOvershoot if one is needed, and reports whether it has.
func (l *commitLoop) evictGrowth() bool {
	c := l.c
	limit, used := c.maxmemory(), c.Machine().Bytes()
	if limit == 0 || used-limit <= limit/overshootPart || used <= l.used {
		return false
	}
	ctx, cancel := c.untilStop()
	defer cancel()
	return c.proposeEviction(ctx, minEvictBytes+used-l.used)
}

// proposeEviction proposes an entry that only evicts about budget bytes at most, and reports
// whether one was applied. It chooses under the lock, or the leader loop and the commit loop could
// each evict the same excess.
func (c *committer) proposeEviction(ctx context.Context, budget int64) bool {
	limit := c.maxmemory()
	if limit == 0 || c.Machine().Bytes() <= limit || c.Machine().Full() ||
		!c.stateLock.lockWithin(stateLockTime) {
		return false
	}
	defer c.stateLock.unlock()
	h := c.header(fsm.KindCommands, c.seq.Add(1))
	victims := c.victimsFor(h, 0, budget)
	if len(victims) == 0 {
		return false
	}
	var enc fsm.Encoder
	enc.Begin(h)
	enc.AddVictims(victims)
	return c.proposeAndWait(ctx, "eviction", enc.Finish()) == nil
}

// MemoryChanged is called when the rules for maxmemory have changed.
func (g *Group) MemoryChanged() {
	if g.member != nil {
		g.Machine().FollowMemoryRules()
	}
}

// OOM returns the error for commands that need memory, "" unless they have to be refused.
func (g *Group) OOM() string {
	if g.member == nil || !g.Machine().Full() {
		return ""
	}
	return g.Machine().OOMError()
}
