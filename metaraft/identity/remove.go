package identity

import (
	"fmt"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/slotmap"
)

// DropStore removes a group's store.
func (i *Identity) DropStore(name string) error {
	i.mu.lock()
	defer i.mu.unlock()
	if err := i.checkDirectory(); err != nil {
		return err
	}
	return dropStore(i.storage, name)
}

// dropStore removes a group's store.
func dropStore(s persistence.Storage, name string) error {
	if err := noteStore(s, name, false); err != nil {
		return err
	}
	return s.RemoveGroup(name)
}

// removeGroups deletes every group's store in the data directory.
func removeGroups(s persistence.Storage) error {
	names, err := s.GroupNames()
	if err != nil {
		return fmt.Errorf("listing the data directory: %w", err)
	}
	for _, name := range names {
		if err := dropStore(s, name); err != nil {
			return fmt.Errorf("removing %s: %w", name, err)
		}
	}
	return nil
}

// BeginAnew removes all data and makes this node a cluster of its own, under a new incarnation and
// with hard under a new id. ended: the cluster that it leaves ends with it. users are that
// cluster's.
//
// A write that fails may still have reached the disk. So the next call retries with the same new
// identity, and Amend is refused until it succeeds: loadRecord can finish a reset only between
// these two identities.
func (i *Identity) BeginAnew(hard, ended bool, users []*slotmap.User) error {
	i.mu.lock()
	defer i.mu.unlock()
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
		i.next = before.successor(id, users)
		i.next.ResetFrom = before.ServerID()
	}
	if i.resetErr = saveConfig(i.storage, i.next); i.resetErr == nil {
		i.resetErr = finishReset(i.storage, i.next)
	}
	if i.resetErr != nil {
		return i.resetErr
	}
	i.current.Store(i.next.afterReset())
	i.noted.Store(new(notedMap))
	i.next = nil
	return nil
}

// Resetting reports whether BeginAnew has failed, and has to be called again.
func (i *Identity) Resetting() bool {
	i.mu.lock()
	defer i.mu.unlock()
	return i.next != nil
}

// finishReset removes all data, and gives the data directory to the node that the config file has.
// The identity is written even if it is there: the write that put it there may have failed to sync.
func finishReset(s persistence.Storage, r *Record) error {
	if err := removeGroups(s); err != nil {
		return err
	}
	return saveDiskIdentity(s, &diskIdentity{Node: r.Node, Incarnation: r.Incarnation})
}
