package identity

import (
	"encoding/json"
	"fmt"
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

// Advice says what to do about the seal.
func (s *Seal) Advice() error {
	n := s.Coordinator()
	return fmt.Errorf("recovery %s is under way: send CLUSTER RECOVER COMMIT or CANCEL to node %s "+
		"(%s), or, if that is lost, name it in another PREPARE", s.Plan, n.ID, n.ClientAddr())
}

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

// Survivor returns the survivor that has a server id, as a witness or otherwise; nil if none has.
func (s *Seal) Survivor(serverID string) *slotmap.Node {
	id, incarnation, _ := slotmap.SplitServerID(serverID)
	for i := 0; s != nil && i < len(s.Survivors); i++ {
		if n := s.Survivors[i]; n.ID == id && n.Incarnation == incarnation {
			return n
		}
	}
	return nil
}

// Excludes reports whether this node must not speak with a server.
func (s *Seal) Excludes(serverID string) bool { return s != nil && s.Survivor(serverID) == nil }
