package sim

import (
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Losses knows which acknowledged writes a TAKEOVER may have lost: those to the slots of its group,
// until every node that had a part in the group knows of the new generation. Before that the old
// members may be a majority again, and go on without it.
type Losses struct {
	mu  sync.Mutex // guards all
	all []*Loss
}

type Loss struct {
	Group      slotmap.GroupID
	Generation uint64 // that has lost its majority
	Slots      []slotmap.Range
	Unaware    []int     // hosts that may not know of the next one
	until      time.Time // zero: it goes on
}

func (l *Losses) Add(one *Loss) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all = append(l.all, one)
}

// IsOver reports whether everybody knows that a group has been taken over. Its operator must stop
// then, even if no answer has said so: one more TAKEOVER, when others are down, would lose more.
func (l *Losses) IsOver(one *Loss) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !one.until.IsZero()
}

// Excuse lets the writes to some slots be lost, and the slots have two owners, until end is called.
func (l *Losses) Excuse(slots ...slotmap.Range) (end func()) {
	one := &Loss{Slots: slots, Unaware: []int{-1}}
	l.Add(one)
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		one.until = time.Now()
	}
}

// Cover reports whether a write to a key at that time, or before, may be lost.
func (l *Losses) Cover(key string, at time.Time) bool {
	return l.coverSlot(slotmap.KeySlot([]byte(key)), at)
}

func (l *Losses) coverSlot(slot uint16, at time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.all, func(one *Loss) bool {
		return slotmap.Contains(one.Slots, slot) && (one.until.IsZero() || !at.After(one.until))
	})
}

// Look ends the losses of groups whose nodes all know of the new generation.
func (l *Losses) Look(c *Cluster) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, one := range l.all {
		one.Unaware = slices.DeleteFunc(one.Unaware, func(h int) bool {
			if h < 0 {
				return false
			}
			n := c.Hosts[h].Node
			if n == nil {
				return false
			}
			g := n.Map().Group(one.Group)
			return g == nil || g.Generation > one.Generation
		})
		if len(one.Unaware) == 0 && one.until.IsZero() {
			one.until = time.Now()
		}
	}
}
