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
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Two processes that are the same node.
//
// An operator may copy a node's files, or just its cluster-config-file, to make another node, or
// start a clone of a whole machine. To the cluster that looks like a node that has moved or lost
// its disk. It would shut out the original and go on with the copy, which lacks the writes
// acknowledged since. Or the copy's clients empty and reset it, and the original deletes its keys.
//
// So a process neither votes, nor sends a log, nor asks for a change, until it is checked
// (awaitChecked). Until then it serves what it can serve alone. The check has up to three steps:
//
//  1. The process asks its peers where they know the node. It looks for another process there, and
//     at the address in its own map (lookForOriginal).
//  2. It tells them its own address. If that is new, they look at the former one (checkMove).
//  3. With cluster-announce-ip, a peer has to reach it at that address (awaitCallBack). A copy in a
//     container announces the original's address, so nobody can call it. An original that is down
//     now would not find it at its next start, and both would vote.
//
// A process that finds another one exits, and so does one that a peer refuses (endIfRefused). The
// check counts only if it begins when the network works, and a cloned machine's may come up late.
// So it runs at the start, and if no peer answers then, again at the first connection with one.
//
// The process at the map's address may itself be the copy, if the node has moved while there was no
// metadata leader. So a checked process, and a peer that judges a move, ignore an unchecked one.
//
// The original may be out of reach during the check. So the search goes on until the map has the
// new address or incarnation: the process looks again (endIfOriginalRuns), so do its peers
// (recheckMoves), and at last the metadata leader (checkChange). The process asks for no other
// change of the map until then (checkOwnChange). An original that none of them reaches cannot be
// told from a dead one, and is replaced. It ends when it reaches its successor (endIfOriginalRuns,
// or endIfSuccessorRuns in rejoin.go if that has a new incarnation).
//
// An announced address may also lead to a copy at first, and then to the original. That is no move,
// so only the copy can find the other one (endIfOriginalIsAnnounced). A copy from when the node was
// alone has no peers: see lone_copy.go.

// methodCallBack asks a peer which process it reaches at an address.
const methodCallBack = "node.call-back"

const (
	callBackRetry       = 500 * time.Millisecond // the pause before awaitCallBack asks again
	callBackLogInterval = 10 * time.Second       // the pause before it warns again
)

// whyUncalled is what the log and CLUSTER GROUPS say during awaitCallBack.
const whyUncalled = "no peer reaches this node at its announced address, so it neither votes nor " +
	"replicates: check cluster-announce-ip and the bus port"

// copyTimeout bounds the wait for a connection to a silent peer, or to an address that a node has
// left. It is short because a start waits for it.
const copyTimeout = 500 * time.Millisecond

// A refusal may pass through several nodes, which keep only its text.
const (
	stillRuns       = "the node still runs: "
	stillRunsFormat = "process %s at %s after %d moves"
)

var (
	errIsCopy    = errors.New("another process runs as this node")
	errUnchecked = errors.New("this node is still looking for another process under its id, " +
		"or no peer has reached it at its announced address yet")
)

// lookAtStart begins the check, and returns an error if another process runs as this node. What has
// to wait for a peer goes on in the background.
func (v *addresses) lookAtStart() error {
	answered := v.lookForOriginal()
	switch err := v.Err(); {
	case err != nil:
		return err
	case v.listedAmongPeers() == nil || len(answered) > 0 && v.announced().Host == "":
		close(v.checked)
	default:
		v.background(func() { v.finishCheck(answered) })
	}
	return nil
}

// finishCheck goes on with a check that the start must not wait for. answered are the peers that
// have answered so far.
func (v *addresses) finishCheck(answered []string) {
	if len(answered) == 0 {
		v.log.Info("no peer answers: this node will look for another process under its id when one does")
		select {
		case <-v.reached:
		case <-v.ctx.Done():
			return
		}
		answered = v.lookForOriginal()
	}
	// If still nobody answers, the process is checked without a call back. It has been connected with
	// a peer, and a firewall may let only incoming calls pass.
	if len(answered) > 0 {
		v.awaitCallBack(answered)
	}
	if v.Err() == nil && v.ctx.Err() == nil {
		close(v.checked)
	}
}

// lookForOriginal ends this process if another one runs as the same node, and otherwise tells the
// peers its address: steps 1 and 2 of the check. It returns the addresses of those that answered.
func (v *addresses) lookForOriginal() (answered []string) {
	known := v.listedAmongPeers()
	if known == nil {
		return nil
	}
	entries, answered := v.askPeersFor(known)
	if addr := v.findOriginal(entries); addr != "" {
		v.endAsCopy(addr)
	} else {
		ctx, cancel := context.WithTimeout(v.ctx, joinCallTimeout)
		defer cancel()
		callAll(answered, func(addr string) { _ = v.tellAddresses(ctx, addr) })
	}
	return answered
}

// awaitCallBack repeats the check until a peer reaches this process at the address that it
// announces, or the node ends. CONFIG SET may correct the address meanwhile.
func (v *addresses) awaitCallBack(peers []string) {
	defer v.uncalled.Store(false)
	var logged time.Time
	for v.Err() == nil && v.listedAmongPeers() != nil && v.announced().Host != "" {
		addr := new(v.self()).BusAddr()
		if v.isCalledBack(peers, addr) || !sleep(v.ctx, callBackRetry) {
			return
		}
		v.uncalled.Store(true)
		if time.Since(logged) >= callBackLogInterval {
			logged = time.Now()
			v.log.Warn(whyUncalled, "address", addr)
		}
		peers = v.lookForOriginal()
	}
}

// isCalledBack reports whether any of the peers reaches this process at addr. A call of its own
// would prove nothing: an address may lead elsewhere from inside a container.
func (v *addresses) isCalledBack(peers []string, addr string) bool {
	ctx, cancel := context.WithTimeout(v.ctx, joinCallTimeout)
	defer cancel()
	var called atomic.Bool
	callAll(peers, func(peer string) {
		run, _ := v.bus.CallMember(ctx, peer, methodCallBack, []byte(addr))
		if string(run) == v.run {
			called.Store(true)
			cancel()
		}
	})
	return called.Load()
}

// serveCallBack answers with the random id of the process at an address. It waits longer than
// whoIsAt: a slow link or lookup must not keep a node out for good.
func (v *addresses) serveCallBack(
	ctx context.Context, _ bus.Identity, addr []byte,
) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, joinCallTimeout)
	defer cancel()
	them, err := callForInfo(ctx, v.bus.CallMember, string(addr), methodNodeInfo)
	return []byte(them.Run), err
}

// listedAmongPeers returns this node as the map has it, nil if it is alone or forgotten.
func (v *addresses) listedAmongPeers() *slotmap.Node {
	if m := v.topology.Map(); len(m.Nodes()) > 1 {
		return m.Node(v.topology.Self())
	}
	return nil
}

// askPeersFor returns known and the peers' entries of that node, under any incarnation: it may have
// moved, or been replaced, since these files were written. The peers are told no address.
//
// An entry is left out if the node has left that address both by this map and by a peer's. Its
// former machine may run there, and may have been checked by a peer that has missed the move.
func (v *addresses) askPeersFor(known *slotmap.Node) (entries []*slotmap.Node, answered []string) {
	var mu sync.Mutex // guards agreed and the results
	var agreed uint64 // the newest move that both this map and a peer know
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
				entries, agreed = append(entries, n), max(agreed, min(n.Moved, known.Moved))
			}
		}
	})
	entries = slices.DeleteFunc(entries, func(n *slotmap.Node) bool { return n.Moved < agreed })
	return append([]*slotmap.Node{known}, entries...), answered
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

// isOriginal reports whether them is another process of this node. One whose incarnation this one
// has replaced does not count: the cluster has shut it out.
func (v *addresses) isOriginal(them nodeInfo) bool {
	me := v.identity.Record()
	replaced := me.Replaces == "" && slices.Contains(me.LostToo, them.Incarnation)
	return them.isCopy(me.Node, v.run) && !replaced
}

// isCopy reports whether h describes the node id, but another process than run.
func (h *nodeInfo) isCopy(id slotmap.NodeID, run string) bool {
	return h.Node == id && h.Run != "" && h.Run != run
}

func (v *addresses) endAsCopy(original string) {
	v.fail(fmt.Errorf("%w, %s, at %s. If this one is the copy, remove %s and all that is in %s to "+
		"make it a new node. If the other one is, stop it, and keep these files: they may have writes "+
		"that it lacks", errIsCopy, v.topology.Self(), original,
		v.config.Load().Cluster.ConfigFile, identity.DataPath(v.dep.Storage)))
}

func (v *addresses) isChecked() bool {
	select {
	case <-v.checked:
		return true
	default:
		return false
	}
}

// awaitChecked returns nil when this process is checked, and begins the check if that is due. The
// caller must just have been connected with a member.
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

// awaitCheckedVia is awaitChecked before a call of the member at addr. The bus holds back only
// connections by server id, since the check itself has to call by address.
func (v *addresses) awaitCheckedVia(ctx context.Context, addr string) error {
	if v.isChecked() {
		return nil
	}
	if _, err := v.sendAddresses(ctx, addr, nil); err != nil { // shows that the network works
		return err
	}
	return v.awaitChecked(ctx)
}

// callChecked is Bus.CallMember for a call that changes something.
func (v *addresses) callChecked(
	ctx context.Context, addr, method string, body []byte,
) ([]byte, error) {
	if err := v.awaitCheckedVia(ctx, addr); err != nil {
		return nil, err
	}
	return v.bus.CallMember(ctx, addr, method, body)
}

// endIfOriginalRuns ends this process, and returns true, if a checked one of the same node runs at
// the map's address. A newer address may be a copy's.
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

// endIfOriginalIsAnnounced is endIfOriginalRuns for a process that announces its address. A name or
// a floating address may have gone back to the original since the check. Nobody calls the copy
// then, so it looks for as long as it knows no metadata leader (findNewerMap), or is that leader
// (publishAddress).
func (v *addresses) endIfOriginalIsAnnounced() bool {
	return v.announced().Host != "" && v.endIfOriginalRuns()
}

// checkOwnChange holds a change back until the map has the location of this process: the check may
// have reached only a peer that was cut off from the original too. Changes that put a node or its
// address into the map do not wait.
func (v *addresses) checkOwnChange(ctx context.Context, c slotmap.Change) error {
	var err error
	switch c.Kind {
	case slotmap.KindSetAddress, slotmap.KindAddNode, slotmap.KindRenewIncarnation,
		slotmap.KindReturnNode:
	case slotmap.KindReportLeader: // no client waits, so publishAddress can ask the peers first
		if !v.untilTimeout(ctx, v.isListedHere) {
			err = errors.New("the map has another one")
		}
	default:
		err = v.takePlace(ctx)
	}
	// Other errors are not wrapped: whatever becomes of the address, the outcome of c is known.
	switch {
	case err == nil, errors.Is(err, errChanging), errors.Is(err, metaraft.ErrNotRun):
		return err
	case errors.Is(err, metaraft.ErrUnknownOutcome):
		return fmt.Errorf("%w: this node's address is not confirmed yet", metaraft.ErrNotRun)
	}
	return fmt.Errorf("%w: this node's address is not confirmed: %s", metaraft.ErrNotRun, err.Error())
}

// takePlace puts the location of this process into the map, unless it is there. A process that
// knows no metadata leader may have an old map, or be a copy that nobody calls. So it first fetches
// the current map, and looks for the original at the address in it.
func (v *addresses) takePlace(ctx context.Context) error {
	if v.listedAmongPeers() != nil && v.topology.MetaLeader() == "" {
		if _, err := v.topology.commit(ctx, v.topology.metaMember(), slotmap.NoChange()); err != nil {
			return err
		}
		if v.endIfOriginalRuns() {
			return errIsCopy
		}
	}
	if v.isListedHere() {
		return nil
	}
	return v.setAddress(ctx)
}

// isListedHere reports whether the map has the location of this process, as far as that is known.
// During CONFIG SET the configuration may be older than the map: see shown.
func (v *addresses) isListedHere() bool {
	known, here := v.listedAmongPeers(), v.ownLocation()
	return known == nil || here == "" || here == location(known) || v.config.Changing()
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
