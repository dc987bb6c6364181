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
// acknowledged since.
//
// So whoever records a node's new address or incarnation first calls the address in the map. A new
// address is refused if the node answers there, and gives another one as its own (checkMove). A new
// incarnation is refused if the old one answers. Each peer checks when it is told an address
// (learnAddresses), and the metadata leader before it changes the map (checkChange). The refusal
// names the process that answered, and any other process that gets it exits (endIfRefused). A peer
// that did not reach the original checks again until the map decides (recheckMoves).
//
// A node also looks for itself, when it starts and while it asks for such a change: older builds
// refuse nothing, and a copy at an address that the original has left asks for nothing. Nor does a
// copy that announces the original's address, so it looks while it hears no metadata leader.
//
// A copy made while the node was alone has no peers, and is detected at CLUSTER MEET. It is refused
// even if the original is dead: it is the only voter in its logs, and would lead beside the real
// leaders. If the original has joined another cluster, that one lists the copy before it has asked
// (joinOnce). If others have joined the original, they have maps that the copy's log lacks
// (meetsCopyOfFounder).
//
// Until a copy is refused it answers clients, who may empty and reset it. If it then gave up its
// slots, the original would delete its keys. So a node has its new address accepted before it asks
// for other changes (checkOwnChange), and before it adds members to a group (isInPlace). Its map
// is no proof of that: a copy fetches the present one from its peers, like any node.
//
// The process at the map's address may itself be the copy, if the node has moved while there was no
// metadata leader. So a process stops no move until it has looked for an original (checkAtStart).
//
// An original that none of them reaches cannot be told from a dead one, and is replaced. If that
// has given the node a new incarnation, the old process ends when it reaches the new one
// (endIfSuccessorRuns in rejoin.go).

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

var errIsCopy = errors.New("another process runs as this node")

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

// endIfRefused ends this process if err is a refusal in favour of another one. A peer whose map is
// older than this node's does not count: it may have found a copy at a former address.
func (v *addresses) endIfRefused(err error) {
	known := v.topology.Map().Node(v.topology.Self())
	if err == nil || known == nil {
		return
	}
	var run, addr string
	var moved uint64
	_, text, _ := strings.Cut(err.Error(), stillRuns)
	_, err = fmt.Sscanf(text, stillRunsFormat, &run, &addr, &moved)
	if err == nil && run != v.run && moved >= known.Moved {
		v.endAsCopy(addr)
	}
}

// checkAtStart returns an error if another process runs as this node. No member is started before
// that is known: the copy of a group's only voter would lead at once, and contradict the others'
// logs. Silent peers delay the start by copyTimeout, and so does a silent former address.
func (v *addresses) checkAtStart() error {
	if known := v.listedAmongPeers(); known != nil {
		addr := v.askPeersFor(known).BusAddr()
		if v.isOriginal(v.whoIsAt(addr)) {
			v.endAsCopy(addr)
			return v.Err()
		}
	}
	v.checked.Store(true)
	return nil
}

// askPeersFor returns a node with the newest address that a peer knows, under any incarnation: it
// may have moved, or been replaced, since these files were written. The peers are told no address.
func (v *addresses) askPeersFor(known *slotmap.Node) *slotmap.Node {
	var mu sync.Mutex // guards known
	v.callPeers(func(addr string) {
		ctx, cancel := v.dialForDeadline(addr, copyTimeout)
		defer cancel()
		told, _ := v.sendAddresses(ctx, addr, nil)
		mu.Lock()
		defer mu.Unlock()
		for _, n := range told {
			if n.ID == known.ID && n.Moved > known.Moved {
				known = n
			}
		}
	})
	return v.newest(known)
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

// checkOwnChange holds a change back until this process is known not to be a copy. Changes that
// bring a node into its place do not wait. Nor does the report of a new master that is in its
// place. Other reports do: a copy would put a term into the map that the group has not reached.
func (v *addresses) checkOwnChange(ctx context.Context, c slotmap.Change) error {
	switch c.Kind {
	case slotmap.KindSetAddress, slotmap.KindAddNode, slotmap.KindRenewIncarnation,
		slotmap.KindReturnNode:
		return nil
	case slotmap.KindReportLeader:
		if m := v.topology.Map(); masterOf(m.Group(c.Group)) != c.ID && v.isInPlace(m) {
			return nil
		}
	}
	err := v.awaitOwnLocation(ctx, c)
	if err == nil || errors.Is(err, errChanging) || errors.Is(err, metaraft.ErrNotRun) {
		return err
	}
	// Not wrapped: whatever becomes of the address, the outcome of c is known.
	return fmt.Errorf("%w: this node's address is not confirmed: %s", metaraft.ErrNotRun, err.Error())
}

// awaitOwnLocation returns nil when the map has the location of this process. If that is a new one,
// the metadata leader has looked for an original. That leader itself has nobody to ask.
func (v *addresses) awaitOwnLocation(ctx context.Context, c slotmap.Change) error {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	exempt := func() bool {
		return v.listedAmongPeers() == nil || v.topology.MetaLeader() == v.topology.Self() ||
			v.config.Changing() // the configuration may be older than the map: see shown
	}
	if !v.until(ctx, func() bool { return exempt() || v.ownLocation() != "" }) {
		return fmt.Errorf("%w: %w", metaraft.ErrNotRun, metaraft.ErrNoLeader) // it has reached no peer
	}
	if v.endIfElectedCopy() {
		return errIsCopy
	}
	if !exempt() && v.topology.MetaLeader() == "" {
		if err := v.checkUncalled(ctx); err != nil {
			return err
		}
	}
	listed := func() bool { return exempt() || v.isListedHere(v.topology.Map()) }
	switch {
	case listed():
		return nil
	case c.Kind != slotmap.KindReportLeader:
		return v.setAddress(ctx)
	case v.until(ctx, listed): // no client waits, so publishAddress can ask the peers first
		return nil
	}
	return cmp.Or(ctx.Err(), v.ctx.Err())
}

// checkUncalled fetches the present map for a process that no metadata leader calls: the node may
// have left its address since. Or that address leads to the original. It looks for that one after
// the fetch, which shows that the network works.
func (v *addresses) checkUncalled(ctx context.Context) error {
	if _, err := v.topology.commit(ctx, v.topology.metaMember(), slotmap.NoChange()); err != nil {
		return err
	}
	if v.endIfAnnouncingOriginal() {
		return errIsCopy
	}
	v.confirmed.Store(true)
	return nil
}

// endIfAnnouncingOriginal is endIfOriginalRuns for a process that has no new address to publish. In
// a container a copy has the same address as the original, and may announce the same one too.
func (v *addresses) endIfAnnouncingOriginal() bool {
	return v.announced().Host != "" && v.isListedHere(v.topology.Map()) && v.endIfOriginalRuns()
}

// endIfElectedCopy is endIfAnnouncingOriginal for the metadata leader, whom nobody calls. It looks
// once: the election has shown that the network works.
func (v *addresses) endIfElectedCopy() bool {
	if v.topology.MetaLeader() != v.topology.Self() || v.looked.Load() {
		return false
	}
	isCopy := v.endIfAnnouncingOriginal()
	v.looked.Store(!isCopy)
	return isCopy
}

// isInPlace is isListedHere for a process that does not share its location with an original: a
// metadata leader has called it, or it has looked for one while its network worked (checkUncalled).
// The last node that is left may never learn its location, which takes a peer.
func (v *addresses) isInPlace(m *slotmap.Map) bool {
	leader := v.topology.MetaLeader()
	if leader == v.topology.Self() && v.ownLocation() == "" {
		return true
	}
	return v.isListedHere(m) && (v.confirmed.Load() || leader != "")
}

// isListedHere reports whether m has this node at the location of this process, or has no peers.
func (v *addresses) isListedHere(m *slotmap.Map) bool {
	known := m.Node(v.topology.Self())
	return known == nil || len(m.Nodes()) == 1 || location(known) == v.ownLocation()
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
