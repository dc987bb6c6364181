package sim

import (
	"fmt"
	"regexp"
	"slices"

	"github.com/redoubtdb/redoubt/shardgroup"
)

// A node never deletes the last copy of anything that a client has not deleted. The clients of a
// Load delete nothing, and each of their keys is written once. So whenever a node deletes a store,
// each acknowledged key that is found in its bytes must be in another store too.

// RemoveGroup implements persistence.Storage.
func (s storage) RemoveGroup(name string) error {
	l := s.cluster.guard.Load()
	if l == nil {
		return s.Memory.RemoveGroup(name)
	}
	deleted := s.Contents()[name]
	err := s.Memory.RemoveGroup(name)
	if err == nil {
		l.checkDeleted(s.host, name, deleted)
	}
	return err
}

// GuardLastCopies makes Check also report the stores that were deleted with the last copy of one of
// the load's keys.
func (l *Load) GuardLastCopies() { l.cluster.guard.Store(l) }

// checkDeleted looks for the keys of a deleted store in all others, also those that are set aside.
// The disk of a lost host does not count, and a witness's log does not replace a data member's
// store.
func (l *Load) checkDeleted(on *Host, name string, deleted [][]byte) {
	missing := make(map[string]bool)
	eachKey(deleted, func(key []byte) { missing[string(key)] = true })
	store, ofGroup := shardgroup.ParseStoreName(name)
	for _, h := range l.cluster.Hosts {
		stores := h.Disk.Contents()
		for aside, data := range h.Disk.SetAside().Contents() {
			stores["set-aside/"+aside] = data
		}
		for other, data := range stores {
			o, _ := shardgroup.ParseStoreName(other)
			if len(missing) > 0 && (h == on || !h.Lost.Load()) &&
				!(o.Witness && ofGroup && !store.Witness) {
				eachKey(data, func(key []byte) { delete(missing, string(key)) })
			}
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, t := range l.tally {
		if i := slices.IndexFunc(t.keys, func(w written) bool { return missing[w.key] }); i >= 0 {
			l.deleted = append(l.deleted, fmt.Sprintf("%s has deleted %s with the last copy of %s",
				on.Name, name, t.keys[i].key))
			return
		}
	}
}

var keyOfLoad = regexp.MustCompile(`key:\d+:\d+`)

// eachKey calls f for all that looks like a key of a Load.
func eachKey(data [][]byte, f func(key []byte)) {
	for _, b := range data {
		for _, key := range keyOfLoad.FindAll(b, -1) {
			f(key)
		}
	}
}
