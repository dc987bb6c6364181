package persistence

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// setAside makes a group with entries up to last, and sets it aside.
func setAside(t *testing.T, s Storage, name string, last uint64) {
	t.Helper()
	g, err := s.OpenGroup(name, GroupOptions{})
	check(t, err)
	checkLog(t, g.Log, 0, 0)
	for i := range last {
		check(t, g.Log.StoreLog(entry(i+1, 1, name)))
	}
	if err := s.SetAsideGroup(name); !errors.Is(err, ErrGroupOpen) {
		t.Errorf("set aside while open: %v", err)
	}
	check(t, g.Close())
	check(t, s.SetAsideGroup(name))
}

// Groups of one name are all kept, also over a restart, and the name is free again.
func TestSetAside(t *testing.T) {
	for _, b := range backends() {
		t.Run(b.name, func(t *testing.T) {
			reopen := b.open(t)
			s := reopen()
			for last := range uint64(3) {
				setAside(t, s, "g", last+1)
			}
			check(t, s.SetAsideGroup("never"))
			check(t, s.Close())
			s = reopen()
			if names, err := s.GroupNames(); len(names) != 0 || err != nil {
				t.Errorf("groups %q, %v", names, err)
			}
			if groups, bytes := s.SetAsideSize(); groups != 3 || bytes < 6 {
				t.Errorf("%d groups of %d bytes are set aside", groups, bytes)
			}
		})
	}
}

// What was set aside is found only if it is named, and can be read and removed while the node runs.
func TestSetAsideBesideARunningNode(t *testing.T) {
	d := openTestDir(t, t.TempDir())
	aside := filepath.Join(d.Path(), SetAsideName)
	setAside(t, d, "g", 1)
	check(t, os.RemoveAll(aside))
	setAside(t, d, "g", 2)
	setAside(t, d, "g", 3)
	if found, err := FindStopped(d.Path()); len(found) != 1 || found[0] != d.Path() {
		t.Errorf("in the data directory: %q, %v", found, err)
	}
	found, err := FindStopped(aside)
	if len(found) != 2 {
		t.Fatalf("in %s: %q, %v", aside, found, err)
	}
	for i, path := range found {
		if one, err := FindStopped(path + "/"); len(one) != 1 {
			t.Errorf("in %s: %q, %v", path, one, err)
		}
		s, err := OpenStopped(path)
		check(t, err)
		names, err := s.GroupNames()
		check(t, err)
		c, err := s.OpenCopy(names[0], t.TempDir())
		check(t, err)
		if last, err := c.Log.LastIndex(); names[0] != "g" || last != uint64(i+2) {
			t.Errorf("%s is group %s, and ends at %d, %v", path, names[0], last, err)
		}
		check(t, errors.Join(c.Close(), s.Close()))
	}
}

// A renamed group has its entries under the new name, also after a restart. It replaces no other.
func TestRenameGroup(t *testing.T) {
	for _, b := range backends() {
		t.Run(b.name, func(t *testing.T) {
			reopen := b.open(t)
			s := reopen()
			for _, name := range []string{"taken", "old"} {
				g, err := s.OpenGroup(name, GroupOptions{})
				check(t, err)
				check(t, g.Log.StoreLog(entry(1, 1, name)))
				if err := s.RenameGroup(name, "new"); !errors.Is(err, ErrGroupOpen) {
					t.Errorf("renamed while open: %v", err)
				}
				check(t, g.Close())
			}
			if s.RenameGroup("old", "taken") == nil || s.RenameGroup("never", "new") == nil {
				t.Error("a group is replaced, or made from nothing")
			}
			check(t, s.RenameGroup("old", "new"))
			check(t, s.Close())
			s = reopen()
			if names, err := s.GroupNames(); !slices.Equal(names, []string{"new", "taken"}) {
				t.Errorf("groups %q, %v", names, err)
			}
			g, err := s.OpenGroup("new", GroupOptions{})
			check(t, err)
			checkLog(t, g.Log, 1, 1)
			check(t, s.Close())
		})
	}
}
