package node

import (
	"context"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Which map the config file has, for changes that are answered only when nodes have saved them.

// savedPoll is how often awaitSaved looks.
const savedPoll = time.Millisecond

// noteSaved records that the config file has m, or a newer map.
func (t *topology) noteSaved(m *slotmap.Map) { t.saved.Store(m) }

// awaitSaved waits until the config file has the users and functions of the present map.
func (t *topology) awaitSaved(ctx context.Context) error {
	m := t.Map()
	for {
		s := t.saved.Load()
		if s != nil && (s.ClusterID == m.ClusterID && s.Version >= m.Version || sameUsersAndCode(s, m)) {
			return nil
		}
		if !sleep(ctx, savedPoll) {
			return ctx.Err()
		}
	}
}

// sameUsersAndCode reports whether two maps have the same users and functions.
func sameUsersAndCode(a, b *slotmap.Map) bool {
	return slices.Equal(a.Users(), b.Users()) && sameLibraries(a, b)
}

// sameLibraries reports whether two maps have the same functions.
func sameLibraries(a, b *slotmap.Map) bool {
	return slices.EqualFunc(a.Libraries(), b.Libraries(),
		func(a, b slotmap.Library) bool { return a.Code == b.Code })
}
