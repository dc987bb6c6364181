package keyspace

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"
	"time"
)

// TestZSetStepsAreShort: no change of a large set takes long, not even the first one after a
// freeze, which parts it from its copy.
func TestZSetStepsAreShort(t *testing.T) { expectShortSteps(t, timeZSetSteps) }

// timeZSetSteps fills and changes a large set, and returns how long each step has taken.
func timeZSetSteps(t *testing.T) (times []time.Duration) {
	const members = 300_000
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	db, rng := New(), rand.New(rand.NewPCG(1, 2))
	s, key := db.Slot(0).In(0), []byte("z")
	s.Put(key, NewZSet(), 0)
	step := func(change func(z *ZSet)) {
		begin := threadTime(t)
		db.BeginUndo()
		change(s.Edit(key).(*ZSet))
		db.EndUndo()
		times = append(times, threadTime(t)-begin)
	}
	for i := range members {
		step(func(z *ZSet) { z.Set(fmt.Appendf(nil, "%d", i), rng.Float64()) })
	}
	for round := range 100 {
		f := db.Freeze()
		for range 100 {
			step(func(z *ZSet) { z.Set(fmt.Appendf(nil, "%d", rng.IntN(members)), rng.Float64()) })
			step(func(z *ZSet) { z.Remove(fmt.Appendf(nil, "%d", rng.IntN(members))) })
		}
		step(func(z *ZSet) { z.RemoveRange(round, round+500) })
		f.Release()
	}
	return times
}
