package metaraft

import (
	"bytes"
	"io"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What a member can tell of its log without a leader, for a start or a recovery.
//
// A restarted member applies nothing before a leader says how much is committed, and the map that
// its node has saved may be old: it is written a second late, and not at all on a full disk. A
// recovery from that map would leave out steps on which groups have long acted. So the member keeps
// the version of the newest map that it has applied in its store's marks, which are written in
// place. Committed entries are never replaced, so its log leads to that same map again.

// The places of that version in persistence.Marks. Package replica uses the marks only with
// Options.MayHold, which this group does not set. Marks have no checksum, and with too high a
// version uncommitted entries would count as committed. So it is kept twice, and the lower counts.
const (
	markVersion = iota
	markVersionCopy
)

// markApplied keeps the mark up to date, until Close.
func (m *Member) markApplied() {
	for {
		progress := m.applied.next()
		if now, _ := m.machine.state(); now != nil && now.Version > m.MaxAppliedVersion() {
			m.store.Marks.Store(markVersion, now.Version)
			m.store.Marks.Store(markVersionCopy, now.Version)
			if err := m.store.Marks.Sync(); err != nil {
				m.log.Warn("the version of the applied map cannot be stored", "error", err)
			}
		}
		select {
		case <-progress:
		case <-m.ctx.Done():
			return
		}
	}
}

// MaxAppliedVersion returns the newest version that this member is known to have applied, in any of
// its processes.
func (m *Member) MaxAppliedVersion() uint64 { return markedVersion(m.store.Marks) }

func markedVersion(marks *persistence.Marks) uint64 {
	return min(marks.Load(markVersion), marks.Load(markVersionCopy))
}

// Latest returns the map that results from this member's whole log, including uncommitted entries,
// and the newest one on the way that it knows to be committed. Either is nil if there is none.
func (m *Member) Latest() (latest, committed *slotmap.Map) {
	version := m.MaxAppliedVersion()
	committed, index := m.machine.state()
	latest = committed
	m.replica.HasAfter(index, func(data []byte) bool {
		if latest = mapAfter(latest, data); latest != nil && latest.Version <= version {
			committed = latest
		}
		return false
	})
	return latest, committed
}

// StorePrefix begins the name of each store of a metadata group.
const StorePrefix = "meta-"

// StoredMaps is Member.Latest for a closed member.
func StoredMaps(store *persistence.GroupStore) (latest, committed *slotmap.Map, err error) {
	version := markedVersion(store.Marks)
	latest, err = replay(store, func(m *slotmap.Map, inSnapshot bool) {
		if inSnapshot || m.Version <= version {
			committed = m
		}
	})
	return latest, committed, err
}

// StoredAfter returns the map to which a closed member's whole log leads, if that descends from a
// committed map. Otherwise it returns that map: the log ends before it, or other entries were
// committed in place of its last ones.
func StoredAfter(store *persistence.GroupStore, committed *slotmap.Map) (*slotmap.Map, error) {
	descends := false
	latest, err := replay(store, func(m *slotmap.Map, _ bool) {
		if m.Version == committed.Version && !descends {
			own, _ := m.MarshalJSON() // strings and numbers cannot fail
			other, _ := committed.MarshalJSON()
			descends = bytes.Equal(own, other)
		}
	})
	if err != nil || !descends {
		return committed, err
	}
	return latest, nil
}

// replay calls visit with the map of a closed member's snapshot, and with the map after each entry.
// It returns the last one.
func replay(
	store *persistence.GroupStore, visit func(m *slotmap.Map, inSnapshot bool),
) (latest *slotmap.Map, err error) {
	err = replica.ReadStore(store, func(r io.Reader) error {
		body, err := readSnapshot(r)
		if latest = body.Map; latest != nil {
			visit(latest, true)
		}
		return err
	}, func(_ replica.Entry, data []byte) error {
		if latest = mapAfter(latest, data); latest != nil {
			visit(latest, false)
		}
		return nil
	})
	return latest, err
}

// mapAfter returns the map that results from applying an entry to now; now itself if the entry is
// unreadable or refused.
func mapAfter(now *slotmap.Map, data []byte) *slotmap.Map {
	var e entry
	if unseal(envelopeEntry, data, &e) != nil {
		return now
	}
	if now == nil {
		return e.Genesis
	}
	c, err := slotmap.DecodeChange(e.Change)
	if err != nil {
		return now
	}
	if next, err := now.Apply(c); err == nil {
		return next
	}
	return now
}
