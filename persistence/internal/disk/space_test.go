package disk

import (
	"testing"
	"time"
)

// TestReserve: the reserve is a part of a small disk, and small on a large one.
func TestReserve(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct {
		total            int64
		segment, reserve int64
	}{
		{24 * mib, mib, 3*mib + 24*mib/16},
		{64 * mib, 2 * mib, 3*2*mib + 4*mib},
		{1 << 40, MaxSegmentBytes, 3*MaxSegmentBytes + 4*mib},
	} {
		d := Space{Total: c.total}
		if got := int64(d.SegmentSize()); got != c.segment {
			t.Errorf("disk of %d: segments of %d", c.total, got)
		}
		if got := d.Reserve(2); got != c.reserve {
			t.Errorf("disk of %d: reserve of %d", c.total, got)
		}
	}
}

// An answer is older than SpaceAge only where nobody can fill the disk meanwhile.
func TestAnswersAboutSpaceAge(t *testing.T) {
	for _, c := range []struct {
		free int64
		want time.Duration
	}{
		{0, SpaceAge}, {512 << 20, SpaceAge}, {8 << 30, 250 * time.Millisecond}, {1 << 40, maxSpaceAge},
	} {
		if got := (Space{Free: c.free}).GoodFor(); got != c.want {
			t.Errorf("%d bytes free: %v, want %v", c.free, got, c.want)
		}
	}
}
