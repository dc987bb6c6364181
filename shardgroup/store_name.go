package shardgroup

import (
	"strconv"
	"strings"

	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	dataPrefix    = "group-"
	witnessPrefix = "witness-"
	seedPrefix    = "seed-"
)

// StoreName names a member's store in its node's data directory.
type StoreName struct {
	Group      slotmap.GroupID
	Generation uint64
	Witness    bool
}

// String returns the name of the store's directory.
func (n StoreName) String() string {
	name := dataPrefix + string(n.Group)
	if n.Witness {
		name = witnessPrefix + string(n.Group)
	}
	if n.Generation > 0 {
		name += "." + strconv.FormatUint(n.Generation, 10)
	}
	return name
}

// ParseStoreName is the inverse of String; ok is false for a store of no data group.
func ParseStoreName(name string) (n StoreName, ok bool) {
	id, ok := strings.CutPrefix(name, dataPrefix)
	if !ok {
		id, ok = strings.CutPrefix(name, witnessPrefix)
		n.Witness = ok
	}
	id, generation, later := strings.Cut(id, ".")
	n.Group = slotmap.GroupID(id)
	if later {
		var err error
		n.Generation, err = strconv.ParseUint(generation, 10, 64)
		ok = ok && err == nil
	}
	return n, ok
}

// SeedName names the store in which a recovery builds a group's seed. The names of all seeds of the
// group begin with SeedName(id, "").
func SeedName(id slotmap.GroupID, plan string) string {
	return seedPrefix + string(id) + "." + plan
}
