package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Two processes that are the same node.
//
// An operator may copy a node's files, or just its cluster-config-file, to make another node, or
// start a clone of a whole machine. To the cluster that looks like a node that has moved or lost
// its disk. It would shut out the original and go on with the copy, which lacks the writes
// acknowledged since. Or the copy's clients empty and reset it, and the original deletes its keys.
//
// So a process takes no part in its cluster until it has been checked: it neither votes, nor sends
// a log, nor asks for a change (awaitChecked). The check has two steps (check):
//
//  1. The process asks its peers where they know the node, and looks there for another process.
//  2. It tells them its own address. If that is a new one they look at the former (checkMove).
//
// A process that finds another one exits, and so does one that a peer refuses (endIfRefused). The
// check counts only if it begins when the network works, which a clone's may not yet. So it runs at
// the start, and if no peer answers then, again at the first connection with one. Until then the
// process serves what it can serve alone.
//
// The process at the map's address may itself be the copy, if the node has moved while there was no
// metadata leader. So one that is not checked makes no checked process exit, and stops no move.
//
// The original may be out of reach during the check. So the search goes on until the map has the
// new address or incarnation: the process looks again (endIfOriginalRuns), so do its peers
// (recheckMoves), and at last the metadata leader (checkChange). An original that none of them
// reaches cannot be told from a dead one, and is replaced. It ends when it reaches its successor
// (endIfOriginalRuns, or endIfSuccessorRuns in rejoin.go if that has a new incarnation).
//
// A copy made while the node was alone has no peers, and is detected at CLUSTER MEET. It is refused
// even if the original is dead: it is the only voter in its logs, and would lead beside the real
// leaders. If the original has joined another cluster, that one lists the copy before it has asked
// (joinOnce). If others have joined the original, they have maps that the copy's log lacks
// (meetsCopyOfFounder).

// copyTimeout bounds the wait for a connection to an address that a node has left. It is short
// because normally no process answers there.
const copyTimeout = 500 * time.Millisecond

// A refusal may pass through several nodes, also of older builds, which keep only its text.
const (
	stillRuns       = "the node still runs: "
	stillRunsFormat = "process %s at %s after %d moves"
)

// errCopies refuses to let two copies meet.
var errCopies = replyError("ERR that node has the id of this one, as its files were copied: " +
	"send one of them CLUSTER RESET HARD first")

// errLoneCopy refuses to let a copy into the cluster of the first process.
var errLoneCopy = replyError("ERR the node that is alone has the id of one that runs in the " +
	"cluster, as its files were copied: send it CLUSTER RESET HARD first")

// errCopyOfMember is errLoneCopy for a first process that need not run.
var errCopyOfMember = errors.New("the node that is alone has been a member of that cluster, " +
	"and its files do not show it: if they were copied, send it CLUSTER RESET HARD first; " +
	"otherwise FORGET it there")

var (
	errIsCopy    = errors.New("another process runs as this node")
	errUnchecked = errors.New("the node is making sure that no other process runs under its id")
)

// isCopy reports whether h describes the node id, but another process than run.
func (h *nodeInfo) isCopy(id slotmap.NodeID, run string) bool {
	return h.Node == id && h.Run != "" && h.Run != run
}

// location is the part of a node's addresses that tells two processes apart.
func location(n *slotmap.Node) string {
	return fmt.Sprintf("%s %d %s", n.Host, n.BusPort, n.BusAddr())
}

// ownLocation is the location of this process, "" while it does not know it.
func (v *addresses) ownLocation() string {
	if me := v.self(); me.Host != "" {
		return location(&me)
	}
	return ""
}

// checkAtStart returns an error if another process runs as this node. Each step of the check may
// delay the start by copyTimeout, if a peer or a former address is silent.
func (v *addresses) checkAtStart() error {
	counts := v.check()
	switch err := v.Err(); {
	case err != nil:
		return err
	case counts:
		close(v.checked)
	default:
		v.background(v.checkWhenReached)
	}
	return nil
}

// checkWhenReached repeats the check when there is a connection with a peer. It counts whether or
// not one answers: a firewall may let only the peers call.
func (v *addresses) checkWhenReached() {
	select {
	case <-v.reached:
	case <-v.ctx.Done():
		return
	}
	if v.check(); v.Err() == nil && v.ctx.Err() == nil {
		close(v.checked)
	}
}

// awaitChecked returns nil when this process may take part in its cluster. The caller has just been
// connected with a member.
func (v *addresses) awaitChecked(ctx context.Context) error {
	if v.isChecked() {
		return nil
	}
	select {
	case v.reached <- struct{}{}:
	default:
	}
	select {
	case <-v.checked:
		return nil
	case <-v.Done():
	case <-ctx.Done():
	}
	return errUnchecked
}

func (v *addresses) isChecked() bool {
	select {
	case <-v.checked:
		return true
	default:
		return false
	}
}

// callChecked is Bus.CallMember for a call that changes something. The bus itself holds back only
// the connections by name, since the check has to call by address.
func (v *addresses) callChecked(
	ctx context.Context, addr, method string, body []byte,
) ([]byte, error) {
	if !v.isChecked() {
		if _, err := callForInfo(ctx, v.bus.CallMember, addr, methodNodeInfo); err != nil {
			return nil, err
		}
		if err := v.awaitChecked(ctx); err != nil {
			return nil, err
		}
	}
	return v.bus.CallMember(ctx, addr, method, body)
}

// check ends this process if another one runs as the same node. It reports whether it counts: a
// peer has answered, or there is none.
func (v *addresses) check() (counts bool) {
	known := v.listedAmongPeers()
	if known == nil {
		return true
	}
	entries, answered := v.askPeersFor(known)
	// An address does not count if both this map and a peer have a newer one. A former machine may
	// run there, checked by a peer that has missed the move.
	var since uint64
	for _, n := range entries[1:] {
		since = max(since, min(n.Moved, known.Moved))
	}
	v.movedSince.Store(since)
	entries = slices.DeleteFunc(entries, func(n *slotmap.Node) bool { return n.Moved < since })
	if addr := v.findOriginal(entries); addr != "" {
		v.endAsCopy(addr)
		return true
	}
	callAll(answered, func(addr string) {
		ctx, cancel := context.WithTimeout(v.ctx, joinCallTimeout)
		defer cancel()
		_ = v.tellAddresses(ctx, addr)
	})
	return len(answered) > 0
}

// askPeersFor returns known, then the peers' entries of that node under any incarnation: it may
// have moved, or been replaced, since these files were written. The peers are told no address.
func (v *addresses) askPeersFor(known *slotmap.Node) (entries []*slotmap.Node, answered []string) {
	var mu sync.Mutex // guards the results
	entries = []*slotmap.Node{known}
	callAll(append(v.peerAddrs(), v.contacts()...), func(addr string) {
		ctx, cancel := v.dialForDeadline(addr, copyTimeout)
		defer cancel()
		told, err := v.sendAddresses(ctx, addr, nil)
		if err != nil {
			return
		}
		mu.Lock()
		defer mu.Unlock()
		answered = append(answered, addr)
		for _, n := range told {
			if n.ID == known.ID {
				entries = append(entries, n)
			}
		}
	})
	return entries, answered
}

// findOriginal returns the address of an entry at which another process of this node answers, ""
// for none. Of two that are not checked, the one at the newest address stays. A checked one stays
// at any address: a copy that is its own metadata leader may have given itself a newer one.
func (v *addresses) findOriginal(entries []*slotmap.Node) (found string) {
	newest := slices.MaxFunc(entries, func(a, b *slotmap.Node) int {
		return cmp.Compare(a.Moved, b.Moved)
	})
	addrs := make(map[string]bool)
	for _, n := range entries {
		addrs[n.BusAddr()] = true
	}
	var first sync.Once
	callAll(slices.Collect(maps.Keys(addrs)), func(addr string) {
		// Not whoIsAt, which may share a call from before the network worked.
		them := v.inquire(addr, v.bus.CallMember)
		if v.isOriginal(them) && (!them.Unchecked || addr == newest.BusAddr()) {
			first.Do(func() { found = addr })
		}
	})
	return found
}

// checkOwnChange holds a change back until the metadata leader has accepted this process: the check
// may have reached only a peer that was cut off from the original too. Changes that bring a node
// into its place do not wait.
func (v *addresses) checkOwnChange(ctx context.Context, c slotmap.Change) error {
	switch c.Kind {
	case slotmap.KindSetAddress, slotmap.KindAddNode, slotmap.KindRenewIncarnation,
		slotmap.KindReturnNode:
		return nil
	}
	err := v.takePlace(ctx, c)
	if err == nil || errors.Is(err, errChanging) || errors.Is(err, metaraft.ErrNotRun) {
		return err
	}
	// Not wrapped: whatever becomes of the address, the outcome of c is known.
	return fmt.Errorf("%w: this node's address is not confirmed: %s", metaraft.ErrNotRun, err.Error())
}

// takePlace returns nil when the present map has the location of this process, if that is known.
func (v *addresses) takePlace(ctx context.Context, c slotmap.Change) error {
	if v.listedAmongPeers() != nil && v.topology.MetaLeader() == "" { // it may call another process
		if _, err := v.topology.commit(ctx, v.topology.metaMember(), slotmap.NoChange()); err != nil {
			return err
		}
		if v.endIfOriginalRuns() {
			return errIsCopy
		}
	}
	listed := func() bool {
		known, here := v.listedAmongPeers(), v.ownLocation()
		return known == nil || here == "" || here == location(known) || v.config.Changing()
	}
	switch {
	case listed():
		return nil
	case c.Kind != slotmap.KindReportLeader:
		return v.setAddress(ctx)
	case v.untilTimeout(ctx, listed): // no client waits, so publishAddress can ask the peers first
		return nil
	}
	return errors.New("the map has another one")
}

// checkChange refuses a change of the map that would put a copy in a running node's place.
func (v *addresses) checkChange(c slotmap.Change) error {
	m := v.topology.Map()
	switch listed := m.Node(c.ID); {
	case listed == nil || len(m.Nodes()) < 2:
	case c.Kind == slotmap.KindSetAddress && c.Node != nil:
		return v.checkMove(listed, c.Node)
	case c.Kind == slotmap.KindRenewIncarnation && c.Old == listed.Incarnation &&
		c.Old != c.Incarnation:
		if them := v.whoIsAt(listed.BusAddr()); them.Node == c.ID && them.Incarnation == c.Old {
			return refuseCopy(listed, them)
		}
	}
	return nil
}

// checkMove refuses a new address if the node answers at the listed one, and does not agree. It
// does agree if both addresses lead to one process.
func (v *addresses) checkMove(listed, moved *slotmap.Node) error {
	if location(listed) == location(moved) {
		return nil
	}
	them := v.whoIsAt(listed.BusAddr())
	if them.Node != listed.ID || them.Incarnation != listed.Incarnation || them.Unchecked ||
		them.Location == "" || them.Location == location(moved) {
		return nil
	}
	return refuseCopy(listed, them)
}

// refuseCopy returns the refusal that endIfRefused reads; them has answered at the listed address.
func refuseCopy(listed *slotmap.Node, them nodeInfo) error {
	return fmt.Errorf("%w: "+stillRuns+stillRunsFormat, slotmap.ErrBadChange,
		them.Run, listed.BusAddr(), listed.Moved)
}

// checkMoves runs checkMove for several nodes at once, and returns the refusals.
func (v *addresses) checkMoves(moves []*slotmap.Node) map[slotmap.NodeID]error {
	var wg sync.WaitGroup
	errs := make([]error, len(moves))
	for i, n := range moves {
		listed := v.topology.Map().ByServerID(n.ServerID())
		// This node has to know all numbers that were given in its name, to choose a greater one.
		if listed != nil && n.Moved > listed.Moved && n.ID != v.topology.Self() {
			wg.Go(func() { errs[i] = v.checkMove(listed, n) })
		}
	}
	wg.Wait()
	refusals := make(map[slotmap.NodeID]error)
	for i, err := range errs {
		if err != nil {
			refusals[moves[i].ID] = err
		}
	}
	return refusals
}

// recheckMoves runs dropFalseMoves in the background, if any addresses have been learned.
func (v *addresses) recheckMoves() {
	v.mu.Lock()
	defer v.mu.Unlock()
	if moves := slices.Collect(maps.Values(v.nodes)); len(moves) > 0 {
		v.background(func() { v.dropFalseMoves(moves) })
	}
}

// dropFalseMoves forgets the addresses that were learned while the original was out of reach.
func (v *addresses) dropFalseMoves(moves []*slotmap.Node) {
	refusals := v.checkMoves(moves)
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, n := range moves {
		if refusals[n.ID] != nil && v.nodes[n.ServerID()] == n {
			delete(v.nodes, n.ServerID())
		}
	}
}

// inquiry is a call of whoIsAt that is under way.
type inquiry struct {
	done   chan struct{}
	answer nodeInfo
}

// whoIsAt describes the member of this cluster at addr; the result is empty if none answers.
// Callers share one call: when many nodes move at once, each peer tells of all of them.
func (v *addresses) whoIsAt(addr string) nodeInfo {
	entry, shared := v.inquiries.LoadOrStore(addr, &inquiry{done: make(chan struct{})})
	q := entry.(*inquiry)
	if !shared {
		q.answer = v.inquire(addr, v.bus.CallMember)
		v.inquiries.Delete(addr)
		close(q.done)
	}
	<-q.done
	return q.answer
}

// inquire calls methodNodeInfo at addr.
func (v *addresses) inquire(addr string, call addrCall) nodeInfo {
	ctx, cancel := v.dialForDeadline(addr, copyTimeout)
	defer cancel()
	them, _ := callForInfo(ctx, call, addr, methodNodeInfo)
	return them
}

// endIfRefused ends this process if err is a refusal in favour of another one. A peer with an
// older map may have found a copy at a former address. It counts only before this process is
// checked, and if no other peer has confirmed the move.
func (v *addresses) endIfRefused(err error) {
	known := v.topology.Map().Node(v.topology.Self())
	if err == nil || known == nil {
		return
	}
	var run, addr string
	var moved uint64
	_, text, _ := strings.Cut(err.Error(), stillRuns)
	_, err = fmt.Sscanf(text, stillRunsFormat, &run, &addr, &moved)
	counts := moved >= known.Moved || !v.isChecked() && moved >= v.movedSince.Load()
	if err == nil && run != v.run && counts {
		v.endAsCopy(addr)
	}
}

// endIfOriginalRuns ends this process, and returns true, if another one runs as the same node. It
// goes by the map: a newer address may be a copy's.
func (v *addresses) endIfOriginalRuns() bool {
	known := v.listedAmongPeers()
	if known == nil {
		return false
	}
	if them := v.whoIsAt(known.BusAddr()); them.Unchecked || !v.isOriginal(them) {
		return false
	}
	v.endAsCopy(known.BusAddr())
	return true
}

// isOriginal reports whether them is another process of this node. One whose incarnation this one
// has replaced does not count: the cluster has shut it out.
func (v *addresses) isOriginal(them nodeInfo) bool {
	me := v.identity.record()
	replaced := me.Replaces == "" && slices.Contains(me.LostToo, them.Incarnation)
	return them.isCopy(me.Node, v.run) && !replaced
}

// listedAmongPeers returns this node as the map has it, nil if it is alone or forgotten.
func (v *addresses) listedAmongPeers() *slotmap.Node {
	if m := v.topology.Map(); len(m.Nodes()) > 1 {
		return m.Node(v.topology.Self())
	}
	return nil
}

func (v *addresses) endAsCopy(original string) {
	v.fail(fmt.Errorf("%w, %s, at %s: stop that one first if this is "+
		"to take its place; if its files were copied to make a new node, remove the cluster config "+
		"file and all that is in %s", errIsCopy, v.topology.Self(), original, dataPath(v.dep.Storage)))
}

// meetsLoneCopy reports whether one side of a MEET is a lone node whose id the other side's cluster
// lists, at an address where a different process answers under that id.
func (ms *membership) meetsLoneCopy(them *nodeInfo) bool {
	lone, addr := ms.nodeInfo(), them.ListedAt
	if known := ms.topology.Map().Node(them.Node); known != nil && them.Known == 1 {
		lone, addr = *them, ms.addresses.busAddr(known)
	}
	if lone.Known > 1 || addr == "" {
		return false
	}
	first := ms.addresses.inquire(addr, ms.bus.CallAddr)
	return first.isCopy(lone.Node, lone.Run)
}

// loneVersion returns the version of m if this node is alone, and no newer map can exist: it leads
// the cluster's first metadata group, and has applied its log. Otherwise it returns 0.
func (ms *membership) loneVersion(m *slotmap.Map) uint64 {
	member := ms.topology.metaMember()
	if len(m.Nodes()) > 1 || m.MetaGroup() != 0 || member == nil || !member.IsLeader() ||
		m.Version < member.MaxAppliedVersion() {
		return 0
	}
	return m.Version
}

// meetsCopyOfFounder reports whether one side of a MEET is alone, and lacks a map that the other
// side knows to be committed in the same cluster. before describes this node before them was asked
// for: the lone side must be looked at last, since a node may be joining it.
func (ms *membership) meetsCopyOfFounder(before, them *nodeInfo) bool {
	lacks := func(lone, other *nodeInfo) bool {
		return lone.Cluster == other.Cluster && lone.LoneVersion != 0 &&
			lone.LoneVersion < other.Committed
	}
	return lacks(them, before) || lacks(new(ms.nodeInfo()), them)
}
