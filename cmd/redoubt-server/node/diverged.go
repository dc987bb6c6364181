package node

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/slotmap"
)

// divergedFile exists in the data directory of a node whose state differed from a majority's, or
// contained entries that the majority lost although logs are synced. The node refuses to start with
// these data: its snapshots and log may be corrupt, or may be the only copy of the lost entries.
// Removing the data directory removes the file too.
const divergedFile = "diverged.json"

const divergedVersion = 1

// divergence is the content of divergedFile.
type divergence struct {
	Version     int             `json:"version"`
	Incarnation string          `json:"incarnation"` // whose state it was
	Group       slotmap.GroupID `json:"group"`
	Reason      string          `json:"reason"`
}

// noteDiverged writes divergedFile. A member's own goroutine calls it, before the node ends.
func (gs *groups) noteDiverged(s memberKey, reason error) {
	b, err := json.Marshal(divergence{divergedVersion, gs.identity.record().Incarnation, s.group,
		reason.Error()})
	if err == nil {
		err = gs.dep.Storage.WriteFile(divergedFile, b)
	}
	if err != nil {
		gs.log.Error("it could not be noted that this node's state is wrong: "+
			"do not start it again with its data", "error", err)
	}
}

// checkDiverged refuses data that were found to be wrong.
func checkDiverged(s persistence.Storage, r *record) error {
	b, err := s.ReadFile(divergedFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var d divergence
	if err == nil {
		err = json.Unmarshal(b, &d)
	}
	if err != nil {
		return fmt.Errorf("the note that this node's state is wrong cannot be read: %w", err)
	}
	if d.Incarnation != r.Incarnation { // it has come back without its data since
		return nil
	}
	return fmt.Errorf("this node was stopped because its copy of group %s differs "+
		"from what the majority has (%s): %s", d.Group, d.Reason, startOver(s))
}
