package datadir

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/lua"
	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// replayed is a data group whose log has been applied, and whose keys are in a file.
type replayed struct {
	Group
	id     slotmap.GroupID
	claims [slotmap.SlotCount]claim
	gap    string // why it may lack acknowledged writes; "": it has all

	intent    *fsm.Intent // whose writes the file lacks, or nil
	committed []fsm.Commitment
}

// member is an open copy of a store.
type member struct {
	storeAt
	persistence.GroupCopy
	last    replica.Entry
	hasKeys bool // its snapshot and its log make the whole state
}

// readGroup replays a group. It returns nil if no store has its keys.
func (r *reader) readGroup(id slotmap.GroupID, stores []storeAt) (*replayed, error) {
	members, err := r.openMembers(stores)
	for _, m := range members {
		defer m.Close()
	}
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(members, func(m *member) bool { return m.hasKeys })
	if i < 0 {
		return nil, nil
	}
	base := members[i]
	peers := slices.DeleteFunc(slices.Clone(members), func(m *member) bool {
		return m.Generation != base.Generation
	})
	gap, err := completeLog(base, peers)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", base.path(), err)
	}
	if r.isOutdated(base, members) {
		gap = base.path() + " is from before a recovery, and no directory has later keys"
	}
	if r.setAside {
		gap = base.dir.Path() + " was set aside, and its group may have gone on"
	}
	machine, err := r.replay(base, r.skipped(base, peers))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", base.path(), err)
	}
	g := &replayed{id: id, claims: claimsOf(machine), gap: gap, Group: Group{
		File: filepath.Join(r.Scratch, string(id)+".rdb"), Source: base.dir.Path(),
		Entry: machine.Applied(),
	}}
	g.intent, g.committed = machine.Intent(), machine.Commitments()
	return g, writeRDB(g.File, machine)
}

func (s storeAt) path() string { return fmt.Sprintf("%s (%s)", s.dir.Path(), s.StoreName) }

// openMembers opens copies of stores, and sorts them: the newest generation first, and within it
// the most up-to-date log, and a data member's before a witness's. It returns those that are open,
// also with an error.
func (r *reader) openMembers(stores []storeAt) (members []*member, err error) {
	for _, s := range stores {
		c, err := r.openCopy(s.dir, s.String())
		if err != nil {
			return members, err
		}
		if c.GroupStore == nil {
			continue
		}
		m := &member{storeAt: s, GroupCopy: c}
		members = append(members, m)
		if m.last, err = replica.LastOf(c.GroupStore); err == nil {
			m.hasKeys, err = shardgroup.HasKeys(c.GroupStore)
		}
		if err != nil {
			return members, fmt.Errorf("%s: %w", s.path(), err)
		}
	}
	slices.SortStableFunc(members, func(a, b *member) int {
		return cmp.Or(cmp.Compare(b.Generation, a.Generation), cmp.Compare(b.last.Term, a.last.Term),
			cmp.Compare(b.last.Index, a.last.Index), cmp.Compare(a.String(), b.String()))
	})
	return members, nil
}

// mapGroup returns what the map says of a store's group, or nil.
func (r *reader) mapGroup(s storeAt) *slotmap.Group {
	if r.m == nil {
		return nil
	}
	return r.m.Group(s.Group)
}

// isOutdated reports whether a group has a later generation than its base. It notes the stores of
// earlier ones.
func (r *reader) isOutdated(base *member, members []*member) bool {
	for _, m := range members {
		if m.hasKeys && !m.Witness && m.Generation < base.Generation {
			r.note("%s is from before a recovery, and is left out", m.path())
		}
	}
	g := r.mapGroup(base.storeAt)
	return members[0].Generation > base.Generation || g != nil && g.Generation > base.Generation
}

// completeLog gives the base's log the end of the best one. That has every acknowledged write
// if the logs of all voters are here, or else if those that are missing, empty or torn are no
// majority: the members elect by the same rule (replica/torn.go). If it may not, gap says why.
func completeLog(base *member, peers []*member) (gap string, err error) {
	err = replica.Continue(base.GroupStore, func(after replica.Entry) ([]byte, error) {
		return replica.EntriesAfter(peers[0].GroupStore, after)
	})
	if errors.Is(err, replica.ErrCompacted) {
		return fmt.Sprintf("%s has later writes than %s, but not all that lie between",
			peers[0].path(), base.path()), nil
	}
	if err != nil {
		return "", err
	}
	config, err := replica.ConfigurationOf(base.GroupStore)
	lacking := func(counts func(*member) bool) int {
		return len(slices.DeleteFunc(config.VoterIDs(), func(id string) bool {
			isVoter := func(m *member) bool { return m.serverID() == id && counts(m) }
			return slices.ContainsFunc(peers, isVoter)
		}))
	}
	absent := lacking(func(m *member) bool { return m.last.Index > 0 })
	unsure := lacking(func(m *member) bool { return m.last.Index > 0 && !m.Torn })
	if voters := config.Voters(); absent > 0 && unsure > voters/2 {
		gap = fmt.Sprintf("the logs of %d of their %d voters are missing, empty or torn",
			unsure, voters)
	}
	return gap, err
}

// serverID returns the member's name in its group; "" if its directory does not tell.
func (s storeAt) serverID() string {
	node, incarnation, err := identity.Owner(s.dir)
	switch {
	case err != nil || node == "":
		return ""
	case s.Witness:
		return slotmap.WitnessID(node, incarnation)
	}
	return slotmap.ServerID(node, incarnation)
}

// skipped returns the entries that must not be applied: those that the group has skipped, and one
// at which its processes died and that no member has applied.
func (r *reader) skipped(base *member, peers []*member) []replica.Entry {
	skipped := shardgroup.SkippedEntries(r.mapGroup(base.storeAt), base.Generation)
	var applied uint64
	for _, m := range peers {
		skipped = replica.AppendSkipped(skipped, m.Marks)
		_, own := replica.HeldAt(m.Marks)
		applied = max(applied, own)
	}
	for _, m := range peers {
		if e, _ := replica.HeldAt(m.Marks); e.Index > applied && !slices.Contains(skipped, e) {
			r.note("%s: entry %d, at which the process died again and again, is left out",
				m.path(), e.Index)
			skipped = append(skipped, e)
		}
	}
	return skipped
}

// replay loads a member's snapshot and applies its log.
func (r *reader) replay(m *member, skipped []replica.Entry) (*fsm.Machine, error) {
	var aborted [][]byte // the scripts of the present entry that did not come to their end
	specs := append(command.Specs(), lua.Specs(lua.NewEngine(nil, nil))...)
	if m.Format1 {
		specs = format1Specs(r.ScriptSteps, func(script []byte) { aborted = append(aborted, script) })
	}
	table, err := command.NewTable(specs)
	if err != nil {
		return nil, err
	}
	o := fsm.Options{Table: table}
	machine := fsm.New(o)
	err = replica.ReadStore(m.GroupStore, func(snapshot io.Reader) (err error) {
		machine, err = fsm.Load(snapshot, o)
		return err
	}, func(e replica.Entry, data []byte) error {
		if slices.Contains(skipped, e) {
			return nil
		}
		aborted = nil
		if err := cmp.Or(r.ctx.Err(), machine.Apply(e.Index, e.Term, data, nil)); err != nil {
			return err
		}
		for _, script := range aborted {
			err := r.salvage(abortedError(e, script), "keeps what it wrote until then, and goes on")
			if err != nil {
				return err
			}
		}
		return nil
	})
	return machine, err
}

func writeRDB(path string, machine *fsm.Machine) error {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	w := bufio.NewWriter(file)
	return errors.Join(machine.Freeze().WriteAndRelease(w), w.Flush(), file.Close())
}
