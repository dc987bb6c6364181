package metaraft

import (
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// lapsedPauses returns the actions that remove the pauses of expiry (fsm/pause.go) whose leases are
// over. A lease counts on the monotonic clock, from when this leader first saw the latest renewal.
// So a change of the leader can only lengthen it.
func (c *controller) lapsedPauses(m *slotmap.Map, now time.Time) (actions []Action) {
	before := c.leases
	c.leases = nil
	for _, p := range m.Pauses() {
		began, known := before[p]
		if !known {
			began = now
		}
		if c.leases == nil {
			c.leases = map[slotmap.Pause]time.Time{}
		}
		c.leases[p] = began
		if now.Sub(began) > time.Duration(p.Seconds)*time.Second {
			actions = append(actions, Action{Kind: ActChange, Change: slotmap.LapsePause(p)})
		}
	}
	return actions
}
