package topology

import (
	"context"
	"time"
)

// HasCaughtUp asks the metadata leader for its map, and reports whether Map is as new. Unlike
// CurrentMap it commits nothing. limit bounds the wait for the leader.
func (t *Topology) HasCaughtUp(ctx context.Context, limit time.Duration) bool {
	member := t.MetaMember()
	if member == nil {
		return false
	}
	leaders, err := member.LeadersMap(ctx, t.Map(), limit)
	return err == nil && leaders.Version <= t.Map().Version
}
