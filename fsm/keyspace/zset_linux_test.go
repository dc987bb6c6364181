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
//
// The same steps are made twice, and each counts with its shorter time. A thread's time includes
// its help to the garbage collector, and stalls of a virtual machine; those hit other steps in each
// run.
func TestZSetStepsAreShort(t *testing.T) {
	first, second := timeZSetSteps(t), timeZSetSteps(t)
	for i := range first {
		if took := min(first[i], second[i]); took > 30*time.Millisecond {
			t.Errorf("step %d took %s", i, took)
		}
	}
}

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
