package identity

import (
	"encoding/json"
	"slices"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Seal says that this node takes part in a recovery of the whole cluster (metaraft/recovery). While
// the record has one, the node runs no member of the metadata group, takes no newer map, and speaks
// only with the survivors. A Seal is never modified. Its methods may be called on nil.
type Seal struct {
	Plan      string            `json:"plan"`             // the id of the new cluster
	Survivors []*slotmap.Node   `json:"survivors"`        // the coordinator first
	Groups    []slotmap.GroupID `json:"groups,omitempty"` // whose members are closed too
	First     json.RawMessage   `json:"first,omitempty"`  // the new cluster's map, once it is made

	// Replaced is the seal of a plan whose coordinator this one names lost. That plan may have been
	// committed, so it counts again if this one is cancelled.
	Replaced *Seal `json:"replaced,omitempty"`
}

// Coordinator is the node that decides the plan's outcome.
func (s *Seal) Coordinator() *slotmap.Node { return s.Survivors[0] }

// Plans returns the ids of this plan and of those that it has replaced.
func (s *Seal) Plans() (ids []string) {
	for ; s != nil; s = s.Replaced {
		ids = append(ids, s.Plan)
	}
	return ids
}

// Closes reports whether this node's members of a group must not run.
func (s *Seal) Closes(id slotmap.GroupID) bool {
	return s != nil && (slices.Contains(s.Groups, id) || s.Replaced.Closes(id))
}

// Excludes reports whether this node must not speak with a server.
func (s *Seal) Excludes(serverID string) bool {
	id, incarnation, _ := slotmap.SplitServerID(serverID)
	return s != nil && !slices.ContainsFunc(s.Survivors, func(n *slotmap.Node) bool {
		return n.ID == id && n.Incarnation == incarnation
	})
}
