package datadir

import (
	"fmt"
	"os"
	"slices"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A write across groups may be acknowledged while a group has it only as an intent (package cross).
// The anchor's log says whether it has committed. An import ignores the intent in a file, so only a
// commit changes the file. That is loaded again, so that one group at a time is in memory.

// settleIntents runs the writes of committed intents in the files of which slots are taken.
func (r *reader) settleIntents(groups []*replayed) error {
	for _, g := range groups {
		if !g.isPending() {
			continue
		}
		switch commit, known := r.outcome(g, groups); {
		case commit:
			if err := g.commitIntent(); err != nil {
				return fmt.Errorf("%s: %w", g.Source, err)
			}
		case !known:
			err := r.salvage(fmt.Errorf("slots %s may lack their part of a write across masters: "+
				"its outcome is in the log of group %s, which is missing or may lack entries",
				slotmap.FormatRanges(g.Slots), g.intent.Anchor),
				"leaves that part out, if you have no more directories")
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// isPending reports whether one of the slots that are taken is pending.
func (g *replayed) isPending() bool {
	for slot := range slotmap.SlotsOf(g.Slots) {
		if g.intent.Has(slot) {
			return true
		}
	}
	return false
}

// outcome reports whether the batch of a group's intent has committed, and whether that is certain.
// An anchor that has left the cluster had no committed batch that was not settled.
func (r *reader) outcome(g *replayed, groups []*replayed) (commit, known bool) {
	b := g.intent.Batch
	i := slices.IndexFunc(groups, func(other *replayed) bool { return other.id == b.Anchor })
	if i < 0 {
		return false, r.m != nil && r.m.Group(b.Anchor) == nil && r.m.Fence >= b.Fence
	}
	commit = slices.Contains(groups[i].committed, fsm.Commitment{Group: g.id, Number: b.Number})
	return commit, commit || groups[i].gap == ""
}

// commitIntent applies a settlement to the group's file.
func (g *replayed) commitIntent() error {
	table, err := command.NewTable(command.Specs()) // an intent has no scripts, only their writes
	if err != nil {
		return err
	}
	file, err := os.Open(g.File)
	if err != nil {
		return err
	}
	defer file.Close()
	machine, err := fsm.Load(file, fsm.Options{Table: table})
	if err != nil {
		return err
	}
	var e fsm.Encoder
	e.Begin(fsm.Header{Kind: fsm.KindCommands, Level: machine.Level(), Now: machine.Now()})
	e.AddRequest(&fsm.Request{Record: fsm.Settlement(g.intent.Number, true)})
	// No entry follows, so the term does not matter.
	if err := machine.Apply(machine.Applied()+1, 0, e.Finish(), nil); err != nil {
		return err
	}
	return writeRDB(g.File, machine)
}
