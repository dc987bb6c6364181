package identity

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Nothing deletes a last copy. Every store that leaves a node goes through removeStore, which
// deletes it only if
//
//   - its group's leader has confirmed the removal of the member, so that others have the log; or
//   - it has nothing to lose: no keys, users or functions, also in entries that were not applied.
//     A witness cannot tell that of its store.
//
// Any other store is set aside (persistence.Storage.SetAsideGroup), for redoubt-cluster import.

// Proof is what is known of a store that is to be removed. With the zero value a data group's store
// is set aside.
type Proof struct {
	// Confirmed says that the leader has removed the member, or that the store is only a copy.
	Confirmed bool
	// Empty says that a data member had no keys when it had applied its log up to Applied.
	Empty   bool
	Applied uint64
	// Joined is the map of the cluster that a lone node has moved to with its users and functions.
	Joined *slotmap.Map
}

// RemoveStore deletes a closed store, or sets it aside. It does nothing if there is none.
func (i *Identity) RemoveStore(name string, proof Proof) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if err := i.checkDirectory(); err != nil {
		return err
	}
	return removeStore(i.storage, i.log, name, proof)
}

func removeStore(s persistence.Storage, log *slog.Logger, name string, proof Proof) error {
	if err := noteStore(s, name, false); err != nil {
		return err
	}
	if names, err := s.GroupNames(); err != nil || !slices.Contains(names, name) {
		return err
	}
	if proof.Confirmed || hasNothingToLose(s, name, proof) {
		return s.RemoveGroup(name)
	}
	if err := s.SetAsideGroup(name); err != nil {
		return err
	}
	log.Warn("a store that may be a last copy was set aside", "store", name,
		"hint", "it is in set-aside/ in the data directory: import it, or remove it")
	return nil
}

// hasNothingToLose looks into a closed store. It is false if that cannot be opened.
func hasNothingToLose(s persistence.Storage, name string, proof Proof) bool {
	isMeta := strings.HasPrefix(name, metaraft.StorePrefix)
	if !isMeta && !proof.Empty {
		return false
	}
	var o persistence.GroupOptions
	if isMeta {
		o.Engine = persistence.EngineBolt // or opening it warns of another engine
	}
	store, err := s.OpenGroup(name, o)
	if err != nil {
		return false
	}
	defer store.Close()
	if !isMeta {
		return shardgroup.StaysEmpty(store, proof.Applied)
	}
	m, _, err := metaraft.StoredMaps(store)
	return err == nil && (m == nil || len(m.Nodes()) == 1 && isCovered(m, proof.Joined))
}

// isCovered reports whether next, which may be nil, has all users and functions of m.
func isCovered(m, next *slotmap.Map) bool {
	if next == nil {
		return len(m.Users())+len(m.Libraries()) == 0
	}
	lacksUser := func(u *slotmap.User) bool {
		return !slices.ContainsFunc(next.Users(), func(n *slotmap.User) bool { return *n == *u })
	}
	lacksLibrary := func(l slotmap.Library) bool {
		same := func(n slotmap.Library) bool { return n.Code == l.Code }
		return !slices.ContainsFunc(next.Libraries(), same)
	}
	return !slices.ContainsFunc(m.Users(), lacksUser) &&
		!slices.ContainsFunc(m.Libraries(), lacksLibrary)
}

// BeginAnew removes all stores and makes this node a cluster of its own, under a new incarnation
// and with hard under a new id. ended: the cluster that it leaves ends with it. users are that
// cluster's. proofs are by the names of stores; those of the first call count.
//
// A write that fails may still have reached the disk. So the next call retries with the same new
// identity, and Amend is refused until it succeeds: loadRecord can finish a reset only between
// these two identities.
func (i *Identity) BeginAnew(
	hard, ended bool, users []*slotmap.User, proofs map[string]Proof,
) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.next == nil {
		if err := i.checkDirectory(); err != nil {
			return err
		}
		before := *i.Record()
		if ended {
			before.noteClusterEnded()
		}
		id := before.Node
		if hard {
			id = ""
		}
		i.next, i.proofs = before.successor(id, users), proofs
		i.next.ResetFrom = before.ServerID()
	}
	if i.resetErr = saveConfig(i.storage, i.next); i.resetErr == nil {
		i.resetErr = finishReset(i.storage, i.log, i.next, i.proofs)
	}
	if i.resetErr != nil {
		return i.resetErr
	}
	i.current.Store(i.next.afterReset())
	i.noted.Store(new(notedMap))
	i.next, i.proofs = nil, nil
	return nil
}

// Resetting reports whether BeginAnew has failed, and has to be called again.
func (i *Identity) Resetting() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.next != nil
}

// finishReset removes all stores, and gives the data directory to the node of the config file.
// The identity is written even if it is there: the write that put it there may have failed to sync.
func finishReset(
	s persistence.Storage, log *slog.Logger, r *Record, proofs map[string]Proof,
) error {
	names, err := s.GroupNames()
	if err != nil {
		return fmt.Errorf("listing the data directory: %w", err)
	}
	for _, name := range names {
		if err := removeStore(s, log, name, proofs[name]); err != nil {
			return fmt.Errorf("removing %s: %w", name, err)
		}
	}
	return saveDiskIdentity(s, &diskIdentity{Node: r.Node, Incarnation: r.Incarnation})
}
