package command

import (
	"math"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/slotmap"
)

// ReadValue builds the value that read passes to its handler, as RESTORE does. It is for the
// operator's files, so only the size of an element is limited, and not that of the value.
func ReadValue(read func(rdb.Handler) error) (keyspace.Value, error) {
	r := &restorer{level: slotmap.NewestLevel, bytes: math.MinInt / 2}
	err := read(r)
	return r.value, err
}
