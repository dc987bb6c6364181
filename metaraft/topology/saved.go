package topology

import (
	"context"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Which map the config file has, for changes that are answered only when nodes have saved them.

// savedPoll is how often AwaitSaved looks.
const savedPoll = time.Millisecond

// NoteSaved records that the config file has m, or a newer map.
func (t *Topology) NoteSaved(m *slotmap.Map) { t.saved.Store(m) }

// AwaitSaved waits until the config file has the users and functions of the present map.
func (t *Topology) AwaitSaved(ctx context.Context) error {
	m := t.Map()
	for {
		s := t.saved.Load()
		if s != nil && (s.ClusterID == m.ClusterID && s.Version >= m.Version || SameUsersAndCode(s, m)) {
			return nil
		}
		if !process.Sleep(ctx, savedPoll) {
			return ctx.Err()
		}
	}
}

// SameUsersAndCode reports whether two maps have the same users and functions.
func SameUsersAndCode(a, b *slotmap.Map) bool {
	return slices.Equal(a.Users(), b.Users()) && SameLibraries(a, b)
}

// SameLibraries reports whether two maps have the same functions.
func SameLibraries(a, b *slotmap.Map) bool {
	return slices.EqualFunc(a.Libraries(), b.Libraries(),
		func(a, b slotmap.Library) bool { return a.Code == b.Code })
}
