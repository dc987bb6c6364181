package cluster

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Texts of errors of MIGRATESLOTS and related commands, as Valkey 9 has them.
const (
	errMigrateReplica  = "ERR Slot migration can only be used on primary nodes."
	errMigrateOthers   = "ERR Slots are not served by this node."
	errMigrateFreeF    = "ERR Slot %d has no node served"
	errMigrateMovingF  = "ERR I am already migrating slot %d."
	errMigrateOverlap  = "ERR Slot ranges in migrations overlap"
	errMigrateOrderF   = "ERR Start slot number %d is greater than end slot number %d."
	errMigrateTwiceF   = "ERR Slot range %d-%d overlaps with previous range %d-%d."
	errMigrateNoEnd    = "ERR No end slot for final slot range"
	errMigrateNoRange  = "ERR No slot ranges specified"
	errMigrateNameF    = "ERR Invalid node name: %s"
	errMigrateUnknownF = "ERR Unknown node name: %s"
	errMigrateSelf     = "ERR Target node can not be this node."
	errMigrateNone     = "ERR No migrations ongoing"
)

// migrationCommands move slots with their keys, in the form of Valkey 9; that of Redis 8.4 stands
// in migration_tasks.go.
func migrationCommands() []Command {
	return []Command{
		{Run: (*Handler).migrateSlots, Spec: &command.Spec{
			Name: "migrateslots", Arity: -4, Flags: flagsChange, Since: "9.0.0",
			Summary:    "Moves slots with their keys to other nodes",
			Complexity: "O(N) where N is the number of slots",
		}},
		{Run: (*Handler).getMigrations, Local: true, Spec: &command.Spec{
			Name: "getslotmigrations", Arity: 2, Flags: flagsAdmin | command.NoAsyncLoading,
			Since:      "9.0.0",
			Summary:    "Returns the migrations of slots from and to this node's shard",
			Complexity: "O(N) where N is the number of migrations",
		}},
		{Run: (*Handler).cancelMigrations, Spec: &command.Spec{
			Name: "cancelslotmigrations", Arity: 2, Flags: flagsChange, Since: "9.0.0",
			Summary:    "Cancels all migrations of slots from this node's shard",
			Complexity: "O(N) where N is the number of migrations",
		}},
		migrationTasks(),
	}
}

func (h *Handler) migrateSlots(ctx context.Context, args [][]byte, w *resp.Writer) {
	list, text := h.view().parseMigrations(args[2:])
	if text != "" {
		w.Error(text)
		return
	}
	_, err := h.node.Admin.StartMigrations(ctx, list)
	answer(w, err)
}

// parseMigrations reads SLOTSRANGE a b [a b ...] NODE id, one or more times.
func (v *view) parseMigrations(args [][]byte) (list []slotmap.Migration, text string) {
	me := v.Node(v.self)
	if me == nil || !v.isMaster(me) {
		return nil, errMigrateReplica
	}
	var taken [slotmap.SlotCount]bool
	for len(args) > 0 {
		// valkey-cli 9.1.0 sends a zero byte behind the word, which Valkey overlooks.
		if !command.EqualFold(bytes.TrimSuffix(args[0], []byte{0}), "SLOTSRANGE") {
			return nil, resp.ErrSyntax
		}
		ranges, text := leadingRanges(args[1:])
		at := 1 + 2*len(ranges)
		if text == "" && (at+1 >= len(args) || !command.EqualFold(args[at], "NODE")) {
			text = resp.ErrSyntax
		}
		if text == "" {
			text = checkSlots(ranges, func(slot uint16) string {
				return v.refuseMove(me, &taken, slot)
			})
		}
		if text != "" {
			return nil, text
		}
		target, text := v.migrationTarget(me, args[at+1])
		if text != "" {
			return nil, text
		}
		list = append(list, slotmap.Migration{Slots: slotmap.InOrder(ranges), To: target,
			For: "MIGRATESLOTS"})
		args = args[at+2:]
	}
	return list, ""
}

// leadingRanges reads ranges of slots up to the first word that is no number.
func leadingRanges(args [][]byte) (ranges []slotmap.Range, text string) {
	for ; len(args) > 0; args = args[2:] {
		if _, ok := command.ParseInt(args[0]); !ok {
			break
		}
		if len(args) == 1 {
			return nil, errMigrateNoEnd
		}
		start, ok1 := parseSlot(args[0])
		end, ok2 := parseSlot(args[1])
		switch {
		case !ok1 || !ok2:
			return nil, errSlotRange
		case start > end:
			return nil, fmt.Sprintf(errMigrateOrderF, start, end)
		}
		for _, r := range ranges {
			if start <= r.End && r.Start <= end {
				return nil, fmt.Sprintf(errMigrateTwiceF, start, end, r.Start, r.End)
			}
		}
		ranges = append(ranges, slotmap.Range{Start: start, End: end})
	}
	if len(ranges) == 0 {
		return nil, errMigrateNoRange
	}
	return ranges, ""
}

// refuseMove says why a slot cannot be moved away from this node's shard.
func (v *view) refuseMove(me *slotmap.Node, taken *[slotmap.SlotCount]bool, slot uint16) string {
	switch {
	case v.Owner(slot) == "":
		return fmt.Sprintf(errMigrateFreeF, slot)
	case v.Owner(slot) != me.Group:
		return errMigrateOthers
	case v.MigrationOf(slot) != nil:
		return fmt.Sprintf(errMigrateMovingF, slot)
	case taken[slot]:
		return errMigrateOverlap
	}
	taken[slot] = true
	return ""
}

func (v *view) migrationTarget(me *slotmap.Node, id []byte) (to slotmap.GroupID, text string) {
	n := v.find(slotmap.NodeID(id))
	switch {
	case len(id) != nodeIDLen:
		return "", fmt.Sprintf(errMigrateNameF, id)
	case n == nil:
		return "", fmt.Sprintf(errMigrateUnknownF, id)
	case n.Group == me.Group:
		return "", errMigrateSelf
	case !v.isMaster(n):
		return "", errTargetNotMaster
	case n.Failed:
		return "", fmt.Sprintf(errMasterFailedF, n.ID)
	}
	return n.Group, ""
}

func (h *Handler) cancelMigrations(ctx context.Context, _ [][]byte, w *resp.Writer) {
	h.sending.await(ctx)
	n, err := h.changeActive(ctx, (*view).exports, func(ids []string) error {
		return h.cancel(ctx, ids)
	})
	if err == nil && n == 0 {
		err = refusal(errMigrateNone)
	}
	answer(w, err)
}

// exports returns the migrations from this node's shard.
func (v *view) exports() []*slotmap.Migration {
	me := v.Node(v.self)
	return slices.DeleteFunc(slices.Clone(v.Migrations()), func(g *slotmap.Migration) bool {
		return me == nil || g.From != me.Group
	})
}

// changeActive applies change to the picked migrations that are active, and returns their number.
// It begins with those that this node knows, since a node whose disk is full may get no newer map.
// Then it looks in the latest map, for those that another node has just begun. change has to
// commit something, which brings that map.
func (h *Handler) changeActive(
	ctx context.Context, pick func(*view) []*slotmap.Migration, change func(ids []string) error,
) (n int, err error) {
	activeExcept := func(done []string) (ids []string) {
		for _, g := range pick(h.view()) {
			if g.Phase.Active() && !slices.Contains(done, g.ID) {
				ids = append(ids, g.ID)
			}
		}
		return ids
	}
	known := activeExcept(nil)
	if len(known) > 0 {
		err = change(known)
	} else {
		err = h.node.Admin.AwaitLatestMap(ctx)
	}
	late := activeExcept(known)
	if len(late) == 0 {
		return len(known), err
	}
	return len(known) + len(late), cmp.Or(change(late), err)
}

// cancel cancels migrations. It fails if one of them is done by then.
func (h *Handler) cancel(ctx context.Context, ids []string) error {
	err := h.node.Admin.CancelMigrations(ctx, ids)
	for _, id := range ids {
		g := h.node.Topology.Map().Migration(id)
		if err == nil && g != nil && g.Phase == slotmap.MigrationDone {
			err = refusal(errCancelLate)
		}
	}
	return err
}

func (h *Handler) getMigrations(_ context.Context, _ [][]byte, w *resp.Writer) {
	v := h.view()
	mine := v.ownMigrations()
	w.Array(len(mine))
	for _, g := range mine {
		h.writeMigration(w, v, g, g.From == v.Node(v.self).Group)
	}
}

// ownMigrations returns the migrations from and to this node's shard, the latest first.
func (v *view) ownMigrations() (mine []*slotmap.Migration) {
	me := v.Node(v.self)
	for _, g := range v.Migrations() {
		if me != nil && (g.From == me.Group || g.To == me.Group) {
			mine = append(mine, g)
		}
	}
	slices.Reverse(mine)
	return mine
}

// writeMigration writes one entry of GETSLOTMIGRATIONS, as the source or the target sees it.
func (h *Handler) writeMigration(w *resp.Writer, v *view, g *slotmap.Migration, source bool) {
	const msPerSecond = 1000
	operation := "IMPORT"
	if source {
		operation = "EXPORT"
	}
	texts := [][2]string{
		{"name", g.ID}, {"operation", operation}, {"slot_ranges", migrationSlots(g.Slots)},
		{"target_node", v.masterID(g.To)}, {"source_node", v.masterID(g.From)},
	}
	const numbers, others = 5, 2
	w.Map(len(texts) + numbers + others)
	for _, t := range texts {
		w.Pair(t[0], t[1])
	}
	for _, name := range []string{"create_time", "last_update_time", "last_ack_time"} {
		at := g.Changed
		if name == "create_time" {
			at = g.Began
		}
		w.BulkString(name)
		w.Int(at / msPerSecond)
	}
	w.BulkString("state")
	w.BulkString(migrationState(g.Phase, source))
	w.BulkString("message")
	w.BulkString(h.migrationMessage(g))
	w.BulkString("cow_size")
	w.Int(0)
	w.BulkString("remaining_repl_size")
	p, _ := h.progress(g)
	w.Int(p.bytesLeft())
}

// masterID is the node that is shown for a group, "" if that is gone.
func (v *view) masterID(id slotmap.GroupID) string {
	if g := v.Group(id); g != nil {
		return string(v.master(g))
	}
	return ""
}

// migrationSlots writes slots as "1-1 5-10".
func migrationSlots(ranges []slotmap.Range) string {
	words := make([]string, len(ranges))
	for i, r := range ranges {
		words[i] = fmt.Sprintf("%d-%d", r.Start, r.End)
	}
	return strings.Join(words, " ")
}

// migrationState is Valkey's word for a phase.
func migrationState(p slotmap.MigrationPhase, source bool) string {
	switch {
	case p == slotmap.MigrationDone:
		return "success"
	case !p.Active():
		return string(p)
	case p == slotmap.MigrationQueued:
		return "connecting"
	case p == slotmap.MigrationCopying && source:
		return "snapshotting"
	case p == slotmap.MigrationCopying:
		return "receiving-snapshot"
	case source:
		return "failover-paused"
	}
	return "failover-requested"
}

// migrationMessage says why a migration failed, or how far it is, where that is known.
func (h *Handler) migrationMessage(g *slotmap.Migration) string {
	p, ok := h.progress(g)
	text := fmt.Sprintf("%d of %d keys copied, %d of them have changed since, %d bytes sent",
		p.Keys, p.Total, p.Left, p.Bytes)
	switch left := p.secondsLeft(); {
	case !ok && g.Paused && g.Phase.Active():
		return "paused"
	case !ok:
		return g.Why
	case g.Paused:
		return "paused, " + text
	case p.Problem != "":
		text += ", stands still: " + p.Problem
	case left > 0:
		text += fmt.Sprintf(", %d in a second, about %d s to go", p.Rate, left)
	}
	return text
}

// progress returns how far a migration under way is, where that is known.
func (h *Handler) progress(g *slotmap.Migration) (p MigrationProgress, ok bool) {
	if !g.Phase.Active() {
		return p, false
	}
	return h.node.Admin.MigrationProgress(g.ID)
}
