package keyspace

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// No single step takes long, however many keys expire: EXPIRE and PERSIST in the orders that are
// worst for an index which leaves behind what is void.
func TestExpiryStepsAreShort(t *testing.T) { expectShortSteps(t, timeExpirySteps) }

func timeExpirySteps(t *testing.T) (times []time.Duration) {
	const n = 300_000
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	db := New()
	s := db.Slot(1).In(0)
	keys := make([][]byte, n)
	for i := range keys {
		keys[i] = fmt.Appendf(nil, "key%d", i)
		s.PutString(keys[i], nil, int64(1000+i))
	}
	step := func(key []byte, ms int64) {
		start := threadTime(t)
		s.SetExpire(key, ms)
		times = append(times, threadTime(t)-start)
	}
	for i, key := range keys {
		step(key, int64(n+i))
	}
	for i := range keys[1:] {
		step(keys[n-1-i], 0)
	}
	step(keys[0], 0)
	if db.Expires() != 0 {
		t.Errorf("%d keys expire", db.Expires())
	}
	return times
}

// expectShortSteps makes the same steps twice, and each counts with its shorter time. A thread's
// time includes its help to the garbage collector, and stalls of a virtual machine; those hit other
// steps in each run.
func expectShortSteps(t *testing.T, steps func(*testing.T) []time.Duration) {
	first, second := steps(t), steps(t)
	for i := range first {
		if took := min(first[i], second[i]); took > 30*time.Millisecond {
			t.Errorf("step %d took %s", i, took)
		}
	}
}

// threadTime returns how long the thread has run: what else the machine does is not in it.
func threadTime(t *testing.T) time.Duration {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &now); err != nil {
		t.Fatal(err)
	}
	return time.Duration(now.Nano())
}

func BenchmarkSetExpire(b *testing.B) {
	db := New()
	s := db.Slot(1).In(0)
	const n = 1 << 18
	keys := make([][]byte, n)
	for i := range keys {
		keys[i] = fmt.Appendf(nil, "key%d", i)
		s.PutString(keys[i], nil, int64(1000+i))
	}
	for i := 0; b.Loop(); i++ {
		s.SetExpire(keys[i*7919%n], int64(1000+n+i))
	}
}
