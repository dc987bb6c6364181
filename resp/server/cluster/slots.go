package cluster

import (
	"context"
	"fmt"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// slotCommands give slots to this node's shard and take them away, and look into them.
func slotCommands() []Command {
	const (
		perSlot = "O(N) for N slots"
		give    = "Gives free slots to this node's group"
		take    = "Leaves slots without an owner"
	)
	return []Command{
		{Run: (*Handler).addSlots, Spec: &command.Spec{
			Name: "addslots", Arity: -3, Flags: flagsChange, Since: "3.0.0", Summary: give,
			Complexity: perSlot,
		}},
		{Run: (*Handler).addRange, Spec: &command.Spec{
			Name: "addslotsrange", Arity: -4, Flags: flagsChange, Since: "7.0.0", Summary: give,
			Complexity: perSlot,
		}},
		{Run: (*Handler).delSlots, Spec: &command.Spec{
			Name: "delslots", Arity: -3, Flags: flagsChange, Since: "3.0.0", Summary: take,
			Complexity: perSlot,
		}},
		{Run: (*Handler).delRange, Spec: &command.Spec{
			Name: "delslotsrange", Arity: -4, Flags: flagsChange, Since: "7.0.0", Summary: take,
			Complexity: perSlot,
		}},
		{Run: (*Handler).flushSlots, Spec: &command.Spec{
			Name: "flushslots", Arity: 2, Flags: flagsChange, Since: "3.0.0",
			Summary: "Gives up all slots of this node's group", Complexity: "O(1)",
		}},
		{Run: (*Handler).setSlot, Spec: &command.Spec{
			Name: "setslot", Arity: -4, Flags: flagsChange, Since: "3.0.0",
			Summary: "Announces, ends or calls off the move of a slot", Complexity: "O(1)",
		}},
		{Run: (*Handler).keySlot, Pure: true, Spec: &command.Spec{
			Name: "keyslot", Arity: 3, Flags: command.Stale, Since: "3.0.0",
			Summary:    "Answers which slot a key belongs to",
			Complexity: "O(N) for a name of N bytes",
		}},
		{Run: (*Handler).countKeys, SeesKeys: true, Spec: &command.Spec{
			Name: "countkeysinslot", Arity: 3, Flags: command.Stale, Since: "3.0.0",
			Summary:    "Counts this node's keys of a slot",
			Complexity: "O(1)",
		}},
		{Run: (*Handler).getKeys, SeesKeys: true, Spec: &command.Spec{
			Name: "getkeysinslot", Arity: 4, Flags: command.Stale, Since: "3.0.0",
			Tips:       []string{vague},
			Summary:    "Lists this node's keys of a slot",
			Complexity: "O(N) for N keys answered",
		}},
		{Run: (*Handler).slotStats, SeesKeys: true, Spec: &command.Spec{
			Name: "slot-stats", Arity: -4, Flags: command.Stale | command.Loading, Since: "8.0.0",
			Tips:       []string{vague, "request_policy:all_shards"},
			Summary:    "Answers how many keys slots of this node's shard have, and what they cost",
			Complexity: "O(N) for N slots, O(N*log(N)) with ORDERBY",
		}},
	}
}

func (h *Handler) addSlots(ctx context.Context, args [][]byte, w *resp.Writer) {
	ranges, text := parseSlots(args[2:])
	h.add(ctx, ranges, text, w)
}

func (h *Handler) addRange(ctx context.Context, args [][]byte, w *resp.Writer) {
	ranges, text := parseSlotRanges("addslotsrange", args[2:])
	h.add(ctx, ranges, text, w)
}

// add gives slots to this node's shard, unless text says what is wrong with the arguments.
func (h *Handler) add(ctx context.Context, ranges []slotmap.Range, text string, w *resp.Writer) {
	if text == "" {
		v := h.view()
		text = checkSlots(ranges, func(slot uint16) string { return v.refuseAdd(slot) })
	}
	if text != "" {
		w.Error(text)
		return
	}
	answer(w, h.node.Admin.AddSlots(ctx, slotmap.InOrder(ranges)))
}

// refuseAdd says why this node's shard cannot be given a slot. Whether another shard still has it
// is for the metadata group to say: this node may not have heard yet that the other shard has given
// the slot up.
func (v *view) refuseAdd(slot uint16) string {
	if own := v.GroupOf(v.self); own != nil && v.Owner(slot) == own.ID {
		return fmt.Sprintf(ErrSlotBusyF, slot)
	}
	return ""
}

func (h *Handler) delSlots(ctx context.Context, args [][]byte, w *resp.Writer) {
	ranges, text := parseSlots(args[2:])
	h.del(ctx, ranges, text, w)
}

func (h *Handler) delRange(ctx context.Context, args [][]byte, w *resp.Writer) {
	ranges, text := parseSlotRanges("delslotsrange", args[2:])
	h.del(ctx, ranges, text, w)
}

// del takes slots away from this node's shard, unless text says what is wrong with the arguments.
func (h *Handler) del(ctx context.Context, ranges []slotmap.Range, text string, w *resp.Writer) {
	m := h.node.Topology.Map()
	if text == "" {
		text = checkSlots(ranges, func(slot uint16) string {
			return refuseDel(m, h.node.Topology.Self(), slot)
		})
	}
	if text != "" {
		w.Error(text)
		return
	}
	answer(w, h.node.Admin.DelSlots(ctx, slotmap.InOrder(ranges)))
}

// refuseDel says why a slot can't be taken away from this node's shard. Redis lets a node drop
// another's slot from its own view of the cluster; here there is one view, and the owner has to
// give it up.
func refuseDel(m *slotmap.Map, self slotmap.NodeID, slot uint16) string {
	owner := m.Owner(slot)
	me := m.Node(self)
	switch {
	case owner == "":
		return fmt.Sprintf(errSlotFreeF, slot)
	case me == nil || me.Group != owner:
		return fmt.Sprintf(errSlotNotOwnedF, slot)
	}
	return ""
}

// flushSlots first waits for slots that SETSLOT has sent, or they would arrive after the OK.
func (h *Handler) flushSlots(ctx context.Context, _ [][]byte, w *resp.Writer) {
	err := h.AwaitMoves(ctx, settleLimit)
	if err == nil {
		err = h.node.Admin.FlushSlots(ctx)
	}
	answer(w, err)
}

// parseSlot reads a slot number.
func parseSlot(arg []byte) (uint16, bool) {
	n, ok := command.ParseInt(arg)
	return uint16(n), ok && n >= 0 && n < slotmap.SlotCount
}

func parseSlots(args [][]byte) (ranges []slotmap.Range, text string) {
	for _, arg := range args {
		slot, ok := parseSlot(arg)
		if !ok {
			return nil, errSlotRange
		}
		ranges = append(ranges, slotmap.Range{Start: slot, End: slot})
	}
	return ranges, ""
}

func parseSlotRanges(name string, args [][]byte) (ranges []slotmap.Range, text string) {
	if len(args)%2 != 0 {
		return nil, fmt.Sprintf(resp.ErrWrongArityF, "cluster|"+name)
	}
	for ; len(args) > 0; args = args[2:] {
		start, ok1 := parseSlot(args[0])
		end, ok2 := parseSlot(args[1])
		switch {
		case !ok1 || !ok2:
			return nil, errSlotRange
		case start > end:
			return nil, fmt.Sprintf(errSlotOrderF, start, end)
		}
		ranges = append(ranges, slotmap.Range{Start: start, End: end})
	}
	return ranges, ""
}

// checkSlots asks refuse for each slot in turn, and refuses a slot that is named twice.
func checkSlots(ranges []slotmap.Range, refuse func(slot uint16) string) string {
	var seen [slotmap.SlotCount]bool
	for i := range slotmap.SlotsOf(ranges) {
		if text := refuse(i); text != "" {
			return text
		}
		if seen[i] {
			return fmt.Sprintf(errSlotTwiceF, i)
		}
		seen[i] = true
	}
	return ""
}

// maxKeysInSlotReply bounds the reply of GETKEYSINSLOT.
const maxKeysInSlotReply = 1 << 20

func (h *Handler) keySlot(_ context.Context, args [][]byte, w *resp.Writer) {
	w.Int(int64(slotmap.KeySlot(args[2])))
}

func (h *Handler) countKeys(_ context.Context, args [][]byte, w *resp.Writer) {
	slot, ok := command.ParseInt(args[2])
	switch {
	case !ok:
		w.Error(resp.ErrNotInteger)
	case slot < 0 || slot >= slotmap.SlotCount:
		w.Error(errSlotNumber)
	case h.node.Data().Loading():
		w.Error(resp.ErrLoading)
	default:
		w.Int(int64(h.keysInSlot(uint16(slot))))
	}
}

// keysInSlot counts a slot's keys, but returns 0 once SETSLOT or MIGRATE has begun to move it.
func (h *Handler) keysInSlot(slot uint16) int {
	if h.sent(slot) {
		return 0
	}
	return h.node.Data().CountKeysInSlot(h.database, slot)
}

func (h *Handler) getKeys(_ context.Context, args [][]byte, w *resp.Writer) {
	slot, ok1 := command.ParseInt(args[2])
	count, ok2 := command.ParseInt(args[3])
	switch {
	case !ok1 || !ok2:
		w.Error(resp.ErrNotInteger)
		return
	case slot < 0 || slot >= slotmap.SlotCount || count < 0:
		w.Error(errSlotOrCount)
		return
	case h.node.Data().Loading():
		w.Error(resp.ErrLoading)
		return
	}
	if h.sent(uint16(slot)) {
		count = 0
	}
	keys := h.node.Data().KeysInSlot(h.database, uint16(slot), int(min(count, maxKeysInSlotReply)))
	w.Array(len(keys))
	for _, key := range keys {
		w.Bulk(key)
	}
}
