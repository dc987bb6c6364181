package fsm

import (
	"io"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A backup's file has what clients could see of a frozen state, and nothing else. Unlike a snapshot
// it lacks staged keys, those behind shut gates, those that have expired, and all auxiliary fields.

// Now returns the log time of the state, in ms since 1970.
func (f *Frozen) Now() int64 { return f.state.now }

// Served returns the slots whose gates were open, in order.
func (f *Frozen) Served() []slotmap.Range {
	var open []slotmap.Range
	for _, run := range f.state.gates {
		if run.Gate == GateOwned {
			open = append(open, slotmap.Range{Start: run.From, End: run.To})
		}
	}
	return slotmap.InOrder(open)
}

// Served returns the slots whose gates are open, in order. An entry may be changing them meanwhile.
func (m *Machine) Served() []slotmap.Range {
	var open []uint16
	for slot := range uint16(slotmap.SlotCount) {
		if gate, _ := m.Gate(slot); gate == GateOwned {
			open = append(open, slot)
		}
	}
	return slotmap.RangesOf(open)
}

// WriteBackup writes the keys of the served slots as an RDB file, and releases the state.
func (f *Frozen) WriteBackup(w io.Writer) error {
	defer f.Release()
	var served [slotmap.SlotCount]bool
	for slot := range slotmap.SlotsOf(f.Served()) {
		served[slot] = true
	}
	out := rdb.NewWriter(w)
	out.Header(f.fileVersion())
	writeKey := liveKeyWriter(out, pauseFrom(f.state.pause).expiryTime(f.state.now))
	for _, db := range f.databases() {
		out.SelectDB(int(db.Number))
		for d := range f.keys.Consume(&db) {
			if out.Err() != nil {
				break
			}
			if served[d.Slot] {
				d.Each(writeKey)
			}
		}
	}
	if err := out.Err(); err != nil {
		return err
	}
	return out.Footer()
}

// liveKeyWriter returns a function that writes a key unless it has expired before now.
func liveKeyWriter(out *rdb.Writer, now int64) func([]byte, keyspace.Value, int64, uint64) bool {
	element := func(e keyspace.Element) bool {
		out.Element(rdb.Element(e))
		return out.Err() == nil
	}
	return func(key []byte, v keyspace.Value, expire int64, _ uint64) bool {
		if expire != 0 && expire < now {
			return true
		}
		if expire != 0 {
			out.Expire(expire)
		}
		out.Begin(command.DumpKind(v), key, v.Count())
		v.Elements(0, v.Count(), element)
		return out.Err() == nil
	}
}
