package follow

import (
	"fmt"
	"hash/maphash"
	"maps"
	"slices"
	"strings"
	"unique"

	"github.com/redoubtdb/redoubt/persistence/rdb"
)

// leftOut are a shard's keys of types that we lack. The target does not have them, so a command
// that names one would do something else there: it puts its keys in doubt.
type leftOut struct {
	seed  maphash.Seed
	types map[keyHash]unique.Handle[string]
}

// keyHash stands for a key, of which there may be millions.
type keyHash struct {
	db   int
	name uint64
}

func newLeftOut() leftOut {
	return leftOut{maphash.MakeSeed(), map[keyHash]unique.Handle[string]{}}
}

func (l *leftOut) add(k rdb.Lacking) {
	l.types[keyHash{k.DB, maphash.Bytes(l.seed, k.Name)}] = unique.Make(k.Type)
}

func (l *leftOut) has(k keyOf) bool {
	if len(l.types) == 0 {
		return false
	}
	_, has := l.types[keyHash{k.db, maphash.Bytes(l.seed, k.name)}]
	return has
}

func (l *leftOut) remove(k key) { delete(l.types, keyHash{k.db, maphash.String(l.seed, k.name)}) }

// flush removes the keys of a database, or of all.
func (l *leftOut) flush(db int) {
	maps.DeleteFunc(l.types, func(k keyHash, _ unique.Handle[string]) bool {
		return db == allDatabases || k.db == db
	})
}

// listLeftOut lists the keys of some shards by type and count; "" if there are none.
func listLeftOut(shards ...*shard) string {
	counts := map[string]int{}
	for _, s := range shards {
		for _, kind := range s.leftOut.types {
			counts[kind.Value()]++
		}
	}
	var list []string
	for _, kind := range slices.Sorted(maps.Keys(counts)) {
		list = append(list, fmt.Sprintf("%s: %d", kind, counts[kind]))
	}
	return strings.Join(list, ", ")
}
