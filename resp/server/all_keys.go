package server

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/info"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The keys of all groups, as a standalone port shows them.
//
// SCAN and RANDOMKEY have no keys, but each call needs only one group. So they are given a slot
// (passAllKeys), and then go to its owner like any other read. fsm/command/scan_cluster.go tells
// how SCAN gets through all slots.
//
// INFO adds up what this node's own member has now, and what the masters of the other groups had
// when they last answered. They are asked once in each refreshPeriod.

const callKeyCount masterCall[nothing, keyCount] = "keys.count"

// keyCount is what one group has.
type keyCount struct {
	Databases []info.Database `json:"databases"`
	Bytes     int64           `json:"bytes"`
}

// keyCounts has the latest keyCount of each group that owns slots, but for this node's own.
type keyCounts = atomic.Pointer[map[slotmap.GroupID]keyCount]

func (s *Server) answerKeyCount(context.Context, nothing) (keyCount, error) {
	data := s.inspect.Data()
	return keyCount{data.Databases(), data.Stats().Bytes}, nil
}

// otherKeyCounts returns the latest counts of the groups that own slots, but for this node's own.
// While the node loads, its own is among them.
func (s *Server) otherKeyCounts() map[slotmap.GroupID]keyCount {
	counts, last, v := map[slotmap.GroupID]keyCount{}, *s.remote.keys.Load(), s.routes()
	for _, group := range groupsWithSlots(v.m) {
		if group != v.group || s.loading() != Loaded {
			counts[group] = last[group]
		}
	}
	return counts
}

func (s *Server) refreshKeyCounts(ctx context.Context) {
	counts := s.otherKeyCounts()
	groups := slices.Collect(maps.Keys(counts))
	fresh := forGroups(groups, func(group slotmap.GroupID) keyCount {
		if count, err := callKeyCount.ask(ctx, s, group, nothing{}); err == nil {
			return count
		}
		return counts[group]
	})
	for i, group := range groups {
		counts[group] = fresh[i]
	}
	s.remote.keys.Store(&counts)
}

// addOtherGroups adds the keys and memory of the other groups to what INFO shows of this node.
func (s *Server) addOtherGroups(d *info.Data) {
	bytes, counts := uint64(0), s.otherKeyCounts()
	if _, loads := counts[s.routes().group]; loads {
		d.Databases = nil
	}
	for _, count := range counts {
		d.Databases = info.AddDatabases(d.Databases, count.Databases)
		bytes += uint64(max(count.Bytes, 0))
	}
	d.Memory = func() *info.Memory {
		m := s.readMemory()
		m.Used += bytes
		m.Peak = max(m.Peak, m.Used)
		return m
	}
}

// passAllKeys gives a slot to SCAN and RANDOMKEY. It refuses nothing.
func passAllKeys(c *Conn, q *call) string {
	switch {
	case q.wrong != "":
	case q.spec.Pick == command.ByCursor:
		q.aimScan(c.srv.topology.Map())
	case q.spec.Pick == command.AtRandom:
		q.aimRandomKey(c)
	}
	return ""
}

// aimScan sends SCAN to the slot of its cursor, or on to the next slot that has an owner. If there
// is none the scan has ended.
func (q *call) aimScan(m *slotmap.Map) {
	first := command.ScanSlot(q.args[1])
	slot := first
	for slot < slotmap.SlotCount && m.Owner(slot) == "" {
		slot++
	}
	if slot != first {
		q.args = slices.Clone(q.args)
		q.args[1] = strconv.AppendUint(nil, uint64(slot), 10)
	}
	if slot < slotmap.SlotCount {
		q.slot = int32(slot)
		return
	}
	q.front = &front{spec: q.spec, pure: true, run: endScan}
}

func endScan(_ *Server, _ *Conn, _ [][]byte, w *resp.Writer) {
	w.Array(2)
	w.BulkString("0")
	w.Array(0)
}

// aimRandomKey sends RANDOMKEY to a group that is chosen by its share of the keys. Groups that do
// not answer are left out.
func (q *call) aimRandomKey(c *Conn) {
	m := c.srv.topology.Map()
	groups := groupsWithSlots(m)
	if len(groups) < 2 {
		return
	}
	c.yieldLoop()
	c.pipeline.commit() // the client's own writes count
	sizes := forGroups(groups, func(group slotmap.GroupID) int {
		count, _ := callKeyCount.ask(c.ctx, c.srv, group, nothing{})
		for _, d := range count.Databases {
			if d.Number == c.session.database {
				return d.Keys
			}
		}
		return 0
	})
	chosen, seen := groups[0], 0
	for i, size := range sizes {
		if seen += size; size > 0 && rand.IntN(seen) < size {
			chosen = groups[i]
		}
	}
	q.slot = int32(m.Ranges(chosen)[0].Start)
}
