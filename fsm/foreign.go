package fsm

import (
	"io"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Keys that no log has made, such as those of Redis' files, are written like a machine's.

// WriteFirst writes the snapshot of a group that begins with some keys, as after an entry of the
// given index and term. All gates are open, with an epoch below any that a map gives.
func WriteFirst(w io.Writer, keys *keyspace.Keyspace, l slotmap.Level, index, term uint64) error {
	f := &Frozen{keys: keys.Freeze(), state: frozenState{
		index: index, term: term, level: l, rev: keys.Rev(),
		gates: []GateChange{{To: slotmap.SlotCount - 1, Gate: GateOwned}},
	}}
	return f.WriteAndRelease(w)
}

// WriteKeys adds keys to an RDB file, and returns the version that the file needs for them.
func WriteKeys(out *rdb.Writer, keys *keyspace.Keyspace) (version int) {
	f := &Frozen{keys: keys.Freeze()}
	defer f.Release()
	version = f.fileVersion()
	writeKey := liveKeyWriter(out, 0)
	for _, db := range f.databases() {
		out.SelectDB(int(db.Number))
		for d := range f.keys.Consume(&db) {
			d.Each(writeKey)
		}
	}
	return version
}
