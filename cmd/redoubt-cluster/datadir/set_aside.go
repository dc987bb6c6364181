package datadir

import (
	"errors"
	"fmt"
	"slices"

	"github.com/redoubtdb/redoubt/persistence"
)

// Stores that a node has set aside are read only if the operator names them, or their directory,
// and never together with data directories. So none is taken in place of a newer one by mistake.
//
// They may be from different times, or clusters. So neither a map nor epochs decide between them,
// and each may lack later writes: reading them is always a salvage.

// checkSetAside reports whether the directories are stores that were set aside, and refuses a mix.
func (r *reader) checkSetAside(dirs []*persistence.Stopped) (setAside bool, err error) {
	setAside = slices.ContainsFunc(dirs, (*persistence.Stopped).IsSetAside)
	for _, d := range dirs {
		if d.IsSetAside() != setAside {
			return false, errors.New("stores that were set aside may be older than those of a " +
				"data directory: import the directories first, then what they lack, with --slots")
		}
		if d.HasSetAside() {
			r.note("%s/%s is left out: name it to import it", d.Path(), persistence.SetAsideName)
		}
	}
	return setAside, nil
}

// setAsideHolder is holder for stores that were set aside. A slot that its group had released
// counts only if the operator has named it: the group may have deleted some of its keys.
func (r *reader) setAsideHolder(groups []*replayed, slot uint16) (found *replayed, err error) {
	for _, g := range groups {
		if c := g.claims[slot]; !c.open && (c.epoch == 0 || r.Slots == nil) {
			continue
		}
		if found != nil {
			return nil, fmt.Errorf("%s and %s both have slot %d: name one of them",
				found.Source, g.Source, slot)
		}
		found = g
	}
	return found, nil
}
