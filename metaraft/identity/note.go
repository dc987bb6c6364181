package identity

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Cause says why a node must not run with its data again. It names the note's file.
type Cause string

const (
	// Diverged is a state that differed from a majority's, or had entries that the majority lost
	// although logs are synced. The data may be corrupt, or the only copy of the lost entries.
	Diverged Cause = "diverged"
	// Lost is a node that a recovery has named lost.
	Lost Cause = "lost"
	// Copy is an old copy or a clone of a node's files: copies.go.
	Copy Cause = "copy"
)

var causes = []Cause{Diverged, Lost, Copy}

func (c Cause) file() string { return string(c) + ".json" }

// Note is a file in the data directory that keeps the node from starting. It changes no data, and
// goes with the directory.
type Note struct {
	Cause  Cause           `json:"-"`
	Group  slotmap.GroupID `json:"group"`  // whose state differed, for Diverged
	Reason string          `json:"reason"` // for Lost: "named lost by recovery 7f3e"
}

const noteVersion = 1

// noteFile is the content of a note's file.
type noteFile struct {
	Version     int    `json:"version"`
	Incarnation string `json:"incarnation"` // whose data these were
	Note
}

// WriteNote writes a note. The caller then ends the node, with Explain's error or its own.
func (i *Identity) WriteNote(n Note) error {
	b, err := json.Marshal(noteFile{noteVersion, i.Record().Incarnation, n})
	if err != nil {
		return err
	}
	i.mu.Lock() // all peers of a lost node answer at once
	defer i.mu.Unlock()
	return i.storage.WriteFile(n.Cause.file(), b)
}

// Explain returns the error with which a start is refused because of the note.
func (n Note) Explain(s persistence.Storage) error {
	switch n.Cause {
	case Lost:
		return fmt.Errorf("%s; move %s aside to rejoin", n.Reason, DataPath(s))
	case Copy:
		return fmt.Errorf("this node's files are a copy: %s. If the original is gone, move %s "+
			"aside: the node will rejoin empty. To make a new node, also remove the cluster config "+
			"file. To restore a whole cluster, see Backups in docs/operations.md",
			n.Reason, DataPath(s))
	}
	return fmt.Errorf("this node was stopped because its copy of group %s differs "+
		"from what the majority has (%s): %s", n.Group, n.Reason, startOver(s))
}

// checkNotes refuses a data directory that has a note.
func checkNotes(s persistence.Storage, r *Record) error {
	for _, cause := range causes {
		b, err := s.ReadFile(cause.file())
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		f := noteFile{Note: Note{Cause: cause}}
		if err == nil {
			err = json.Unmarshal(b, &f)
		}
		if err != nil {
			return fmt.Errorf("the note %s, which stops this node, cannot be read: %w",
				cause.file(), err)
		}
		if f.Incarnation == r.Incarnation { // or else it has come back without its data since
			return f.Explain(s)
		}
	}
	return nil
}
