package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How redis-cli moves slots. For each slot it sends
//
//  1. SETSLOT s IMPORTING source to the target, and SETSLOT s MIGRATING target to the source,
//  2. GETKEYSINSLOT and MIGRATE to the source, some keys at a time, until none is left,
//  3. SETSLOT s NODE target to the target, to the source and to all other masters.
//
// In Redis the slot is at two nodes meanwhile, ASK leads from the one to the other, and it is for
// redis-cli to bring it to an end. Here a slot moves as a whole, with all of its keys, and who has
// it changes at one moment. The three steps map to that as follows:
//
//  1. is noted, in the memory of the node that hears it. CLUSTER NODES shows it until the slot has
//     another owner. If the node ends before that, nothing is lost but the note.
//  2. The first MIGRATE sends the whole slot away, with all of its keys. The source goes on serving
//     it until it has arrived, but tells redis-cli of no keys in it, so that redis-cli goes on.
//  3. sends a slot away that no MIGRATE was about, since it is empty. Otherwise there is nothing
//     left to do.
//
// A slot takes some tens of milliseconds, for which redis-cli does not wait: it is answered when
// the node has noted what it wants (sending.go). Slots that come while others are on their way are
// gathered in the map, and move together (slotmap.QueueSlots). CLUSTER NODES, with which each
// command of redis-cli begins, is answered when all slots have arrived that were sent before it.
// A target with little memory left answers step 3 only when the slot has arrived, or with the
// reason why it stays: redis-cli would not hear of that if the slot was one of its last.
// Both wait for five seconds at most (settleLimit). After that SETSLOT NODE answers OK anyway, and
// the slot is still on its way.
//
// When redis-cli has ended, its user takes the keys for moved, and may flush or remove the source.
// So the source answers step 3 for its last slot only when all have arrived, and flushes, backups
// and a shutdown wait for slots on their way (AwaitMoves).
//
// SETSLOT NODE decides by the metadata leader's map. A node that had missed a DELSLOTS, or the
// cancellation of the same move, would answer OK and drop the slot when it hears of that.
//
// Any of these may be repeated, or come in another order.

// forSetSlot is the slotmap.Migration.For of migrations started by SETSLOT and MIGRATE.
const forSetSlot = "SETSLOT"

const (
	mapPoll = time.Millisecond
	// settleLimit is how long CLUSTER NODES, or SETSLOT NODE, waits for slots on their way.
	settleLimit = 5 * time.Second
	// drainLimit is how long SETSLOT NODE waits if its slot is the group's last.
	drainLimit = 10 * time.Minute
	// maxQueuedSlots limits the slots queued for migration. Beyond it SETSLOT and MIGRATE block.
	maxQueuedSlots = 1024
	// SETSLOT NODE waits for the slot if the target has less than 1/scarceShare of maxmemory free.
	scarceShare = 10
)

// openSlots are the slots for which SETSLOT has announced a move, as this node was told.
type openSlots struct {
	mu    sync.Mutex // guards slots
	slots map[uint16]openSlot
}

// openSlot is a slot marked IMPORTING or MIGRATING.
type openSlot struct {
	slot  uint16
	node  slotmap.NodeID // at the other end
	since uint64         // Map.OwnedSince when marked; a change of owner ends the mark
	term  groupTerm      // when marked; the mark is not shown after a failover or a reset
}

// sameOwner reports whether the slot has had no other owner since it was marked.
func (s openSlot) sameOwner(m *slotmap.Map) bool { return m.OwnedSince(s.slot) == s.since }

// groupTerm is a term of a node's group, as the map has it.
type groupTerm struct {
	group slotmap.GroupID
	term  uint64
}

func (v *view) ownTerm() groupTerm {
	if g := v.GroupOf(v.self); g != nil {
		return groupTerm{g.ID, g.Term}
	}
	return groupTerm{}
}

func newOpenSlots() *openSlots { return &openSlots{slots: map[uint16]openSlot{}} }

func (o *openSlots) put(s openSlot) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.slots[s.slot] = s
}

func (o *openSlots) remove(slot uint16) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.slots, slot)
}

// get returns what was announced for a slot, even if the slot has moved since.
func (o *openSlots) get(slot uint16) (s openSlot, ok bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	s, ok = o.slots[slot]
	return s, ok
}

// list returns the slots that are open in a view, in order.
func (o *openSlots) list(v *view) (open []openSlot) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, s := range o.slots {
		if s.sameOwner(v.Map) && v.ownTerm() == s.term {
			open = append(open, s)
		}
	}
	slices.SortFunc(open, func(a, b openSlot) int { return int(a.slot) - int(b.slot) })
	return open
}

// openText shows the open slots as CLUSTER NODES does: [5->-id] for one that is to leave, [5-<-id]
// for one that is to come.
func (v *view) openText() string {
	var b strings.Builder
	for _, s := range v.open {
		arrow := "-<-"
		if v.owns(s.slot) {
			arrow = "->-"
		}
		fmt.Fprintf(&b, " [%d%s%s]", s.slot, arrow, s.node)
	}
	return b.String()
}

// owns reports whether a slot is this node's group's.
func (v *view) owns(slot uint16) bool {
	me := v.Node(v.self)
	return me != nil && me.Group != "" && v.Owner(slot) == me.Group
}

func (h *Handler) setSlot(ctx context.Context, args [][]byte, w *resp.Writer) {
	if len(args) == 5 && command.EqualFold(args[3], "NODE") {
		if err := h.node.Admin.RefreshMap(ctx); err != nil {
			answer(w, err)
			return
		}
	}
	v := h.glance()
	if text := v.refuseSetSlot(args); text != "" {
		w.Error(text)
		return
	}
	slot, _ := parseSlot(args[2])
	var err error
	switch {
	case command.EqualFold(args[3], "STABLE"):
		h.open.remove(slot) // a migration under way is not cancelled
	case command.EqualFold(args[3], "NODE"):
		err = h.assignSlot(ctx, slot, v.Node(slotmap.NodeID(args[4])))
	default:
		node := slotmap.NodeID(args[4])
		h.open.put(openSlot{slot: slot, node: node, since: v.OwnedSince(slot), term: v.ownTerm()})
	}
	answer(w, err)
}

// refuseSetSlot says what is wrong with a SETSLOT.
func (v *view) refuseSetSlot(args [][]byte) string {
	me := v.Node(v.self)
	if me == nil || !v.isMaster(me) {
		return errSetslotMaster
	}
	slot, ok := parseSlot(args[2])
	if !ok {
		return errSlotRange
	}
	switch action := args[3]; {
	case command.EqualFold(action, "STABLE") && len(args) == 4:
		return ""
	case command.EqualFold(action, "MIGRATING") && len(args) == 5:
		if !v.owns(slot) {
			return fmt.Sprintf(errSlotNotOwnedF, slot)
		}
		return v.refuseTarget(args[4], errSetslotTargetF)
	case command.EqualFold(action, "IMPORTING") && len(args) == 5:
		if v.owns(slot) {
			return fmt.Sprintf(errSlotMineF, slot)
		}
		return v.refuseTarget(args[4], errSetslotTargetF)
	case command.EqualFold(action, "NODE") && len(args) == 5:
		return v.refuseTarget(args[4], errUnknownNodeF)
	}
	return errSetslotAction
}

func (v *view) refuseTarget(id []byte, unknownF string) string {
	n := v.find(slotmap.NodeID(id))
	switch {
	case n == nil:
		return fmt.Sprintf(unknownF, id)
	case !v.isMaster(n):
		return errTargetNotMaster
	}
	return ""
}

// assignSlot is SETSLOT NODE.
func (h *Handler) assignSlot(ctx context.Context, slot uint16, to *slotmap.Node) error {
	patience := informedLimit
	if to.ID == h.node.Topology.Self() {
		patience = gatherTime
		if err := h.confirmOwner(ctx, slot); err != nil {
			return err
		}
	}
	v := h.glance()
	announced, marked := h.open.get(slot)
	open := marked && announced.sameOwner(v.Map)
	switch owner := v.Owner(slot); {
	case v.HandoffEpoch(slot) != 0 && v.MigrationOf(slot) == nil:
		return fmt.Errorf(errSlotGivenUpF, slot)
	case owner == "" && to.ID == v.self:
		return h.node.Admin.AddSlots(ctx, []slotmap.Range{{Start: slot, End: slot}})
	case owner == "":
		return fmt.Errorf(errSlotNobodysF, slot)
	case owner != to.Group && v.owns(slot) && !open && h.keysInSlot(slot) > 0 &&
		!h.awaitOwner(ctx, slot, to.Group):
		return refusal(fmt.Sprintf(errSlotHasKeysF, slot))
	}
	if err := h.send(ctx, slot, to.Group, patience); err != nil {
		return err
	}
	if to.ID == v.self && h.memoryIsScarce() {
		if err := h.awaitSent(ctx, slot, to.Group); err != nil {
			return err
		}
	}
	h.open.remove(slot)
	leaves := v.owns(slot) || marked && !open // it may have arrived already
	if own := v.ownTerm().group; leaves && own != to.Group && h.sentAll(own) {
		return h.awaitDrained(ctx, own)
	}
	return nil
}

// confirmOwner commits an empty change if SETSLOT NODE gives this node a slot that it has already:
// that may be meant to undo a command of unknown outcome, which may not be committed yet. A slot
// that has just been imported needs no check, so a reshard does not pay for it.
func (h *Handler) confirmOwner(ctx context.Context, slot uint16) error {
	v := h.glance()
	if announced, marked := h.open.get(slot); !v.owns(slot) || marked && !announced.sameOwner(v.Map) {
		return nil
	}
	return h.node.Admin.AwaitLatestMap(ctx)
}

// sentAll reports whether all slots of this node's group are on their way.
func (h *Handler) sentAll(own slotmap.GroupID) bool {
	for _, r := range slices.Backward(h.node.Topology.Map().Ranges(own)) {
		for slot := int(r.End); slot >= int(r.Start); slot-- { // redis-cli sends the lowest first
			if !h.sent(uint16(slot)) && h.node.Topology.Map().Owner(uint16(slot)) == own {
				return false
			}
		}
	}
	return true
}

// awaitDrained waits until the last slots of this node's group have arrived and their keys are
// deleted here, or says why a slot stays.
func (h *Handler) awaitDrained(ctx context.Context, own slotmap.GroupID) error {
	before := h.node.Topology.Map()
	if err := h.AwaitMoves(ctx, drainLimit); err != nil {
		return err
	}
	m := h.node.Topology.Map()
	for slot := range slotmap.SlotsOf(before.Ranges(own)) {
		if m.Owner(slot) == own {
			return cmp.Or(h.TakeMoveFailure(),
				fmt.Errorf(errSlotStaysF, slot, "its migration failed or was cancelled"))
		}
	}
	for began := time.Now(); m.Count(own) == 0 && time.Since(began) < settleLimit; {
		if keys, _ := h.node.Data().Keys(); keys == 0 || !pause(ctx, sendingPoll) {
			break
		}
	}
	return nil
}

// memoryIsScarce reports whether this node has little left of its maxmemory.
func (h *Handler) memoryIsScarce() bool {
	most, _ := h.node.Config.Load().Memory.KeysMax()
	return !h.node.Data().HasRoom(most / scarceShare)
}

// awaitSent waits until a slot that was sent to a group has arrived, or says why it stays. After
// settleLimit it returns nil, and the migration continues.
func (h *Handler) awaitSent(ctx context.Context, slot uint16, to slotmap.GroupID) error {
	for began := time.Now(); h.sending.has(slot) || h.node.Topology.Map().MigrationOf(slot) != nil; {
		if time.Since(began) > settleLimit {
			return nil
		}
		if !pause(ctx, mapPoll) {
			return ctx.Err()
		}
	}
	m := h.node.Topology.Map()
	if m.Owner(slot) == to {
		return nil
	}
	if err := h.sending.takeRefusal(); err != nil {
		return err
	}
	for _, g := range slices.Backward(m.Migrations()) {
		if g.To == to && g.Phase != slotmap.MigrationDone && slotmap.Contains(g.Slots, slot) {
			h.sending.tell(g.ID)
			return h.awaitArrival(ctx, slot, g.ID)
		}
	}
	return fmt.Errorf(errSlotStaysF, slot, "it has gone to another master meanwhile")
}

// sent reports whether SETSLOT or MIGRATE have sent a slot of this node's group on its way.
func (h *Handler) sent(slot uint16) bool {
	if h.sending.has(slot) {
		return true
	}
	m := h.node.Topology.Map()
	me, g := m.Node(h.node.Topology.Self()), m.MigrationOf(slot)
	return me != nil && g != nil && g.For == forSetSlot && g.From == me.Group
}

// goesTo reports whether a slot is a group's, or on its way there by SETSLOT.
func goesTo(m *slotmap.Map, slot uint16, to slotmap.GroupID) bool {
	g := m.MigrationOf(slot)
	return g == nil && m.Owner(slot) == to || g != nil && g.To == to && g.For == forSetSlot
}

// awaitOwner waits a moment for the map to give a slot to a group, and reports whether it does:
// redis-cli sends SETSLOT NODE to the new owner first.
func (h *Handler) awaitOwner(ctx context.Context, slot uint16, owner slotmap.GroupID) bool {
	ctx, cancel := context.WithTimeout(ctx, informedLimit)
	defer cancel()
	for !goesTo(h.node.Topology.Map(), slot, owner) {
		if !pause(ctx, mapPoll) {
			return false
		}
	}
	return true
}

// full reports whether no more slots should be added to a migration.
func full(g *slotmap.Migration) bool {
	n := 0
	for _, r := range g.Slots {
		n += r.Len()
	}
	return n >= maxQueuedSlots
}

func (h *Handler) awaitArrival(ctx context.Context, slot uint16, id string) error {
	g, err := h.node.Admin.AwaitMigration(ctx, id)
	switch {
	case err != nil:
		return err
	case g.Phase == slotmap.MigrationCancelled:
		return fmt.Errorf(errSlotStaysF, slot, "its migration was cancelled")
	case g.Phase != slotmap.MigrationDone:
		return fmt.Errorf(errSlotStaysF, slot, g.Why)
	}
	return nil
}

// NodeAt returns the node that has an address for clients, nil if there is none in this cluster.
// A dead node keeps its address until it is forgotten, and another one may have that by now.
func (h *Handler) NodeAt(host, port string) (found *slotmap.Node) {
	for _, n := range h.node.Topology.Map().Nodes() {
		if hasAddress(n, host, port) && (found == nil || found.Failed) {
			found = n
		}
	}
	return found
}

// Announced reports whether SETSLOT has announced a move of a slot, even if the slot has moved
// since.
func (h *Handler) Announced(slot uint16) bool {
	_, ok := h.open.get(slot)
	return ok
}

// Gone reports whether a slot that SETSLOT had announced to leave this node has left it. MIGRATE
// finds no keys then, where any other command is sent to the new owner.
func (h *Handler) Gone(slot uint16) bool {
	announced, ok := h.open.get(slot)
	return ok && !announced.sameOwner(h.node.Topology.Map())
}

// Migrate is MIGRATE of keys that are here, to a node of this cluster: the whole slot is sent
// there.
func (h *Handler) Migrate(ctx context.Context, slot uint16, to *slotmap.Node) error {
	v := h.glance()
	if me := v.Node(v.self); me != nil && me.Group == to.Group {
		return refusal(fmt.Sprintf(errSlotStaysF, slot, "the target is this node or its replica"))
	}
	if goesTo(v.Map, slot, to.Group) {
		return nil
	}
	announced, open := h.open.get(slot)
	open = open && announced.sameOwner(v.Map)
	if other := v.Node(announced.node); !open || other == nil || other.Group != to.Group {
		// In Redis a target that is not IMPORTING the slot answers MOVED.
		owner := v.Node(v.self)
		return fmt.Errorf("ERR Target instance replied with error: "+resp.ErrMovedF,
			slot, v.endpoint(owner), v.port(owner))
	}
	if err := h.send(ctx, slot, to.Group, gatherTime); err != nil {
		return refusal(errorText(err))
	}
	return nil
}
