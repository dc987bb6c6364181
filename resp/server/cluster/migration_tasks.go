package cluster

import (
	"context"
	"fmt"
	"slices"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// CLUSTER MIGRATION, as in Redis 8.4, is sent to the node that is to receive the slots. A task is
// any migration in the map, regardless of the command that started it. PAUSE, RESUME and the
// progress fields of STATUS are our extensions.

// Texts of its errors.
const (
	errTaskReplica  = "ERR slot migration not allowed on replica."
	errTaskFreeF    = "ERR slot has no owner: %d"
	errTaskSources  = "ERR slots belong to different source nodes"
	errTaskMine     = "ERR this node is already the owner of the slot range"
	errTaskMovingF  = "ERR overlapping import exists for slot range: %d-%d"
	errTaskArgument = "ERR unknown argument"
)

func migrationTasks() Command {
	return Command{Run: (*Handler).migration, Spec: &command.Spec{
		Name: "migration", Arity: -4, Flags: flagsChange, Since: "8.4.0",
		Summary:    "Starts, shows, pauses and cancels migrations of slots to this node's shard",
		Complexity: "O(N) where N is the number of slots",
	}}
}

func (h *Handler) migration(ctx context.Context, args [][]byte, w *resp.Writer) {
	switch what, rest := args[2], args[3:]; {
	case command.EqualFold(what, "IMPORT"):
		h.importSlots(ctx, rest, w)
	case command.EqualFold(what, "STATUS"):
		h.showTasks(rest, w)
	case command.EqualFold(what, "CANCEL"):
		h.sending.await(ctx)
		h.changeTasks(ctx, rest, w, func(ids []string) error { return h.cancel(ctx, ids) })
	case command.EqualFold(what, "PAUSE"), command.EqualFold(what, "RESUME"):
		paused := command.EqualFold(what, "PAUSE")
		h.changeTasks(ctx, rest, w, func(ids []string) error {
			return h.node.Admin.PauseMigrations(ctx, ids, paused)
		})
	default:
		w.Error(errTaskArgument)
	}
}

func (h *Handler) importSlots(ctx context.Context, args [][]byte, w *resp.Writer) {
	ranges, text := parseSlotRanges("migration", args)
	var g slotmap.Migration
	if text == "" {
		g, text = h.view().planImport(ranges)
	}
	if text != "" {
		w.Error(text)
		return
	}
	ids, err := h.node.Admin.StartMigrations(ctx, []slotmap.Migration{g})
	if err != nil {
		w.Error(errorText(err))
		return
	}
	w.BulkString(ids[0])
}

func (v *view) planImport(ranges []slotmap.Range) (g slotmap.Migration, text string) {
	me := v.Node(v.self)
	if me == nil || !v.isMaster(me) {
		return g, errTaskReplica
	}
	if me.Failed {
		return g, fmt.Sprintf(errMasterFailedF, me.ID)
	}
	if text = checkSlots(ranges, func(uint16) string { return "" }); text != "" {
		return g, text // Redis looks for slots that are named twice first
	}
	from := v.Owner(ranges[0].Start)
	text = checkSlots(ranges, func(slot uint16) string {
		switch owner, moving := v.Owner(slot), v.MigrationOf(slot); {
		case owner == "":
			return fmt.Sprintf(errTaskFreeF, slot)
		case owner != from:
			return errTaskSources
		case owner == me.Group:
			return errTaskMine
		case moving != nil:
			return fmt.Sprintf(errTaskMovingF, moving.Slots[0].Start, moving.Slots[0].End)
		}
		return ""
	})
	return slotmap.Migration{Slots: slotmap.InOrder(ranges), To: me.Group, For: "MIGRATION IMPORT"},
		text
}

// taskFilter selects tasks: all, or the one with an id.
type taskFilter struct {
	all bool
	id  string
}

// parseTaskFilter reads "ID id" or "ALL".
func parseTaskFilter(args [][]byte) (f taskFilter, text string) {
	switch byID, all := command.EqualFold(args[0], "ID"), command.EqualFold(args[0], "ALL"); {
	case byID && len(args) == 2:
		return taskFilter{id: string(args[1])}, ""
	case all && len(args) == 1:
		return taskFilter{all: true}, ""
	case byID || all:
		return f, fmt.Sprintf(resp.ErrWrongArityF, "cluster|migration")
	}
	return f, errTaskArgument
}

// tasks returns the selected migrations from and to this node's shard.
func (v *view) tasks(f taskFilter) []*slotmap.Migration {
	return slices.DeleteFunc(v.ownMigrations(), func(g *slotmap.Migration) bool {
		return !f.all && g.ID != f.id
	})
}

// changeTasks applies change to the selected migrations that are active, and replies with their
// number.
func (h *Handler) changeTasks(
	ctx context.Context, args [][]byte, w *resp.Writer, change func(ids []string) error,
) {
	f, text := parseTaskFilter(args)
	if text != "" {
		w.Error(text)
		return
	}
	n, err := h.changeActive(ctx, func(v *view) []*slotmap.Migration { return v.tasks(f) }, change)
	if err != nil {
		w.Error(errorText(err))
		return
	}
	w.Int(int64(n))
}

func (h *Handler) showTasks(args [][]byte, w *resp.Writer) {
	f, text := parseTaskFilter(args)
	if text != "" {
		w.Error(text)
		return
	}
	v := h.view()
	tasks := v.tasks(f)
	w.Array(len(tasks))
	for _, g := range tasks {
		operation, end, pause := "import", int64(0), int64(0)
		if me := v.Node(v.self); me != nil && g.From == me.Group {
			operation = "migrate"
		}
		if !g.Phase.Active() {
			end = g.Changed
		}
		if g.Phase == slotmap.MigrationDone {
			pause = g.Changed - g.Released
		}
		texts := [][2]string{
			{"id", g.ID}, {"slots", migrationSlots(g.Slots)},
			{"source", v.masterID(g.From)}, {"dest", v.masterID(g.To)},
			{"operation", operation}, {"state", taskState(g.Phase)}, {"last_error", g.Why},
		}
		numbers := []taskNumber{
			{"retries", int64(g.Returns)}, {"create_time", g.Began}, {"start_time", g.Began},
			{"end_time", end}, {"write_pause_ms", pause},
		}
		numbers = append(numbers, h.taskProgress(g)...)
		w.Map(len(texts) + len(numbers))
		for _, t := range texts {
			w.Pair(t[0], t[1])
		}
		for _, n := range numbers {
			w.BulkString(n.name)
			w.Int(n.value)
		}
	}
}

// taskNumber is a number that STATUS shows.
type taskNumber struct {
	name  string
	value int64
}

// taskProgress is what STATUS shows beyond what Redis does. Where the progress is not known, or the
// migration is over, it is 0, and the time that is left -1.
func (h *Handler) taskProgress(g *slotmap.Migration) []taskNumber {
	p, _ := h.progress(g)
	paused := int64(0)
	if g.Paused && g.Phase.Active() {
		paused = 1
	}
	return []taskNumber{
		{"paused", paused}, {"keys", int64(p.Keys)}, {"keys_total", int64(p.Total)},
		{"keys_changed", int64(p.Left)}, {"bytes", int64(p.Bytes)}, {"bytes_per_second", p.Rate},
		{"seconds_left", p.secondsLeft()},
	}
}

// taskState is Redis' word for a phase.
func taskState(p slotmap.MigrationPhase) string {
	switch p {
	case slotmap.MigrationDone:
		return "completed"
	case slotmap.MigrationCancelled:
		return "canceled"
	case slotmap.MigrationQueued:
		return "none"
	case slotmap.MigrationReleasing:
		return "handoff"
	case slotmap.MigrationCopying:
		return "streaming"
	}
	return string(p)
}
