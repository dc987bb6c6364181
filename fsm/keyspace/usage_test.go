package keyspace

import "testing"

// Whoever says for how many seconds a key was not used is told as many, whenever that is.
func TestIdleTimeThatWasSet(t *testing.T) {
	const second = 1000
	k := New()
	k.Track(&Usage{})
	d := k.Slot(0).In(0)
	d.Put([]byte("k"), NewSet(), 0)
	for now := int64(1 << 40); now < 1<<40+300; now++ {
		for _, idle := range []int64{0, 1, 1000} {
			d.SetIdle([]byte("k"), now-idle*second)
			if got := d.Idle(d.Find([]byte("k")), now) / second; got != idle {
				t.Fatalf("%d seconds at %d: %d", idle, now, got)
			}
		}
	}
}

// A read goes by the clock, a write by the time of its entry, which may be in the minute before.
func TestFrequencyWhenTimeGoesBack(t *testing.T) {
	const minute = 30_000_000 * msPerMinute
	k, key := New(), []byte("k")
	k.Track(&Usage{Frequency: true, LogFactor: 10, Decay: 1})
	d := k.Slot(0).In(0)
	d.Put(key, NewSet(), 0)
	d.SetFrequency(key, 100, minute)
	d.Use(d.Find(key), minute-1, 1)
	if got := d.Frequency(d.Find(key), minute); got < 99 {
		t.Errorf("the frequency has fallen from 100 to %d", got)
	}
}
