package keyspace

import "testing"

// A write copies its page only while somebody needs it as it was.
func TestPagesAreCopiedOnlyForReaders(t *testing.T) {
	const slot = 7
	sums := func(f *Frozen) {
		NewSums(func(rev uint64) uint64 { return rev }).Add(f, func(uint16) bool { return true })
	}
	for _, c := range []struct {
		name   string
		then   func(all *Keyspace, f *Frozen)
		copied bool
	}{
		{"held", func(*Keyspace, *Frozen) {}, true},
		{"released", func(_ *Keyspace, f *Frozen) { f.Release() }, false},
		{"being read", func(_ *Keyspace, f *Frozen) { f.ReleaseBelow(slot) }, true},
		{"passed", func(_ *Keyspace, f *Frozen) { f.ReleaseBelow(slot + 1) }, false},
		{"passed by one of two", func(all *Keyspace, _ *Frozen) {
			all.Freeze().ReleaseBelow(slot + 1)
		}, true},
		{"passed by one that is over", func(all *Keyspace, _ *Frozen) {
			other := all.Freeze()
			other.ReleaseBelow(slot + 1)
			other.Release()
		}, true},
		{"summed, and released", func(_ *Keyspace, f *Frozen) { sums(f); f.Release() }, true},
	} {
		all := New()
		d := all.Slot(slot).In(0)
		d.PutString([]byte("k"), []byte("1"), 0)
		before := d.dense.At(0)
		c.then(all, all.Freeze())
		d.PutString([]byte("k"), []byte("2"), 0)
		if copied := d.dense.At(0) != before; copied != c.copied {
			t.Errorf("%s: copied is %v", c.name, copied)
		}
	}
}
