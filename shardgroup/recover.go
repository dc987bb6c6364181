package shardgroup

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Recover fills the fresh store of a group that is rebuilt from this member alone with all that its
// old store has; see replica.Recover. It is the operator's last resort when the group's majority is
// gone for good; acknowledged writes that only the others had are lost. One of them may have been
// the release of a slot, so slots that have left the group, or may have, are shut (planLost). A
// fresh store that has been filled already is left as it is.
func Recover(
	old, fresh *persistence.GroupStore, serverID string, id slotmap.GroupID, m *slotmap.Map,
	t *command.Table, log *slog.Logger,
) error {
	var failure error
	fail := func(err error) { failure = err }
	left := &lastMember{newMember(0, &inflight{}, fsm.Options{Table: t}, fail), id, m}
	g := m.Group(id)
	err := replica.Recover(old, fresh, serverID, g.Term, SkippedEntries(g, g.Generation), left, log)
	if err != nil {
		return err
	}
	return failure
}

// lastMember is the member that a group is rebuilt from.
type lastMember struct {
	*member
	id slotmap.GroupID
	m  *slotmap.Map
}

// Snapshot implements replica.StateMachine. It is called after all entries are applied.
func (l *lastMember) Snapshot() (replica.Snapshot, error) {
	machine := l.machine.Load()
	machine.ChangeGates(planLost(l.m, l.id, machine))
	return l.member.Snapshot()
}

// planLost shuts the open gates of slots that have left the group according to the map: their
// release was lost with the end of the log. That includes slots that have migrated back since,
// because the keys from before they left are stale.
func planLost(
	m *slotmap.Map, id slotmap.GroupID, machine gateView,
) (changes []fsm.GateChange) {
	for s := range slotmap.SlotCount {
		slot := uint16(s)
		gate, at := machine.Gate(slot)
		mine, back := m.Owner(slot) == id, at < m.OwnedSince(slot) && m.CameBy(slot) != 0
		switch {
		case gate == fsm.GateNone:
		case m.Missed(slot, at): // claims.go
		case !mine:
			changes = appendChange(changes, slot, shutLost(m, slot, at))
		case back:
			changes = appendChange(changes, slot, fsm.GateChange{Epoch: at})
		}
	}
	return changes
}

// PeerHasMore asks another member, or witness, of the group whether it has something in its log
// that this member may lack. bus.ErrNoMethod: its node does not run such a member.
func (g *Group) PeerHasMore(ctx context.Context, serverID string) (bool, error) {
	mine := g.lastPosition()
	body, err := g.call(ctx, serverID, "last", []byte(withGeneration))
	if err != nil {
		return false, err
	}
	theirs, err := decodePosition(body)
	return mine.before(theirs), err
}

// PeerLeads reports whether another data member proves that it leads the group.
func (g *Group) PeerLeads(ctx context.Context, serverID string) bool {
	_, err := g.call(ctx, serverID, readIndexMethod, nil)
	return err == nil
}

// canCopyMethod asks a witness whether a TAKEOVER can copy from it. The request is the caller's
// last entry, the answer a canCopyAnswer, both in JSON.
const canCopyMethod = "cancopy"

type canCopyAnswer struct {
	First      replica.Entry `json:"first"` // of its log
	Last       replica.Entry `json:"last"`
	Suffices   bool          `json:"suffices"`    // it has the caller's last entry, or keys
	BeganEmpty bool          `json:"began_empty"` // its log begins with the first entry of all
}

// ErrBeganEmpty is returned when a copy from the witness would replace the keys of an older
// generation, which this node still has, by a generation that began without any. That shows only
// until the witness has cut its log.
var ErrBeganEmpty = errors.New("shardgroup: the witness's generation began without keys")

// AskCanCopy asks a running witness whether this member can copy all that it lacks from the
// witness's store, once both are closed. replica.ErrCompacted and ErrBeganEmpty are final; other
// errors may pass.
func (g *Group) AskCanCopy(ctx context.Context, witness string) (replica.WitnessLog, error) {
	last := g.replica.LastStored()
	own, _ := json.Marshal(last) // numbers cannot fail
	var answer canCopyAnswer
	body, err := g.call(ctx, witness, canCopyMethod, own)
	if err == nil {
		err = json.Unmarshal(body, &answer)
	}
	switch {
	case err != nil:
		return replica.WitnessLog{}, err
	case !answer.Suffices && !g.replica.Covers(answer.First): // the copy drops what conflicts
		return replica.WitnessLog{}, replica.ErrCompacted
	case answer.BeganEmpty && last.Index == 0 && g.opt.OlderLast.entry.Index > 0:
		return replica.WitnessLog{}, ErrBeganEmpty
	}
	return replica.WitnessLog{ID: witness, Last: answer.Last}, nil
}

// serveCanCopy answers canCopyMethod.
func (g *Group) serveCanCopy(_ context.Context, _ bus.Identity, body []byte) ([]byte, error) {
	var theirs replica.Entry
	switch err := json.Unmarshal(body, &theirs); {
	case err != nil:
		return nil, err
	case g.Leader() != "":
		return nil, errors.New("the witness knows a leader, which may still acknowledge writes")
	case g.ownFull(0):
		return nil, ErrNoSpace // its store might not open again
	}
	hasKeys := g.replica.SnapshotBytes() > markerBytes
	return json.Marshal(canCopyAnswer{
		First:      g.replica.First(),
		Last:       g.replica.LastStored(),
		Suffices:   hasKeys || g.replica.HasEntriesAfter(theirs),
		BeganEmpty: g.replica.HasEntriesAfter(replica.Entry{}),
	})
}

// RecordWitness records that this member is to copy from a witness before a group is rebuilt from
// it. The record is on disk, so it also holds after a restart: see AwaitedWitness.
func (g *Group) RecordWitness(w replica.WitnessLog) error {
	if g.ownFull(0) {
		return ErrNoSpace // the write would wait for space
	}
	return g.replica.RecordWitness(w)
}

// AwaitedWitness returns the node of the witness that a closed member has recorded, "" if there is
// none or the member's log ends no earlier than that witness's did.
func AwaitedWitness(store *persistence.GroupStore) (slotmap.NodeID, error) {
	w, err := replica.RecordedWitness(store)
	if err != nil {
		return "", err
	}
	last, err := replica.LastOf(store)
	if err != nil || !last.Before(w.Last) {
		return "", err
	}
	return nodeOf(w.ID), nil
}

// LongestLog returns the data member with the longest log of this generation, "" if none is longer
// than this member's. A node that has closed its member remembers where the log ended
// (keepAnsweringLast), and so does its member of the later generation. A node that answers but
// runs no such member is asked again until ctx ends, and is then returned in notRunning: it may be
// loading its keys. So is one whose member has not heard of the later generation.
//
// Nodes that do not answer are returned in silent. If a witness has more than every node that
// answers, and more than RecordWitness has recorded, a silent voter must have sent it those
// entries. That voter then counts as having the longest log.
func (g *Group) LongestLog(
	ctx context.Context, later *slotmap.Group,
) (most slotmap.NodeID, notRunning, silent []*slotmap.Node) {
	type answer struct {
		node *slotmap.Node
		logEnd
	}
	witnessed := make(chan Position, 1)
	go func() { witnessed <- g.lastOfWitnesses(ctx) }()
	answers := make(chan answer, len(later.Members))
	asked := 0
	for _, id := range later.Members {
		n := g.dep.Topology.Map().Node(id)
		if n == nil || id == g.opt.Node {
			continue
		}
		asked++
		go func() { answers <- answer{n, g.lastOf(ctx, n, later.Generation)} }()
	}
	last := g.lastPosition()
	var silentVoter slotmap.NodeID
	for range asked {
		switch a := <-answers; {
		case a.state == endKnown && last.before(a.last):
			most, last = a.node.ID, a.last
		case a.state == endNoMember:
			notRunning = append(notRunning, a.node)
		case a.state == endSilent:
			silent = append(silent, a.node)
			if s, _ := g.replica.Configuration().Find(a.node.ServerID()); s.Voter {
				silentVoter = a.node.ID
			}
		}
	}
	// If the record cannot be read the silent voter is returned, which loses nothing.
	recorded, _ := replica.RecordedWitness(g.dep.Store)
	if w := <-witnessed; last.before(w) && recorded.Last.Before(w.entry) &&
		most == "" && len(notRunning) == 0 {
		most = silentVoter
	}
	return most, notRunning, silent
}

// NotSuperseded returns a data member that answers, and has not heard of the later generation; nil
// if there is none.
func (g *Group) NotSuperseded(ctx context.Context, later *slotmap.Group) *slotmap.Node {
	var found atomic.Pointer[slotmap.Node]
	var wg sync.WaitGroup
	method := methodOf(g.opt.ID, g.opt.Generation, "last", false)
	for _, id := range later.Members {
		if n := g.dep.Topology.Map().Node(id); n != nil && id != g.opt.Node {
			wg.Go(func() {
				if askLogEnd(ctx, g.dep.Bus, n.ServerID(), method, ifSuperseded).state == endCurrent {
					found.Store(n)
				}
			})
		}
	}
	wg.Wait()
	return found.Load()
}

// HasMore asks a node whether its log of a group, of this or an older generation, goes beyond own.
// That is not known if the node is silent, or has not opened that member yet.
func HasMore(
	ctx context.Context, b *bus.Bus, n *slotmap.Node, g *slotmap.Group, own Position,
) (has, known bool) {
	end := askLogEnd(ctx, b, n.ServerID(), methodOf(g.ID, g.Generation, "last", false), withGeneration)
	return own.before(end.last), end.state == endKnown
}

// logEnd is what a node has said about where the log of one of its members ends.
type logEnd struct {
	state endState
	last  Position // the member's lastPosition; zero unless state is endKnown
}

type endState uint8

const (
	endSilent   endState = iota // the node has not answered
	endNoMember                 // it has answered that it knows no such member
	endCurrent                  // its member has refused ifSuperseded
	endKnown
)

// logEndTimeout bounds one call. A lost node costs no more than that, while a distant one may take
// longer for several calls in a row.
const logEndTimeout = time.Second

// askLogEnd calls a method that answers with a lastPosition.
func askLogEnd(ctx context.Context, b *bus.Bus, server, method, request string) logEnd {
	ctx, cancel := context.WithTimeout(ctx, logEndTimeout)
	defer cancel()
	body, err := b.Call(ctx, server, method, []byte(request))
	if errors.Is(err, bus.ErrNoMethod) {
		return logEnd{state: endNoMember}
	}
	if refusal := new(bus.RemoteError); errors.As(err, &refusal) && refusal.Code == codeCurrent {
		return logEnd{state: endCurrent}
	}
	last, malformed := decodePosition(body)
	if err != nil || malformed != nil {
		return logEnd{state: endSilent}
	}
	return logEnd{state: endKnown, last: last}
}

// lastOfWitnesses is the highest lastPosition of the witnesses of this generation that answer.
func (g *Group) lastOfWitnesses(ctx context.Context) (last Position) {
	for _, s := range g.replica.Configuration().Servers {
		if !slotmap.IsWitnessID(s.ID) {
			continue
		}
		end := lastOfWitness(ctx, g.dep.Bus, nodeServer(s.ID), g.opt.ID, g.opt.Generation)
		if last.before(end.last) {
			last = end.last
		}
	}
	return last
}

// lastOfWitness asks a node for the lastPosition of its witness, which may run or be closed.
func lastOfWitness(
	ctx context.Context, b *bus.Bus, node string, id slotmap.GroupID, generation uint64,
) logEnd {
	began := time.Now()
	end := askLogEnd(ctx, b, node, methodOf(id, generation, "last", true), withGeneration)
	if end.state == endKnown || end.state == endSilent && time.Since(began) >= logEndTimeout {
		return end
	}
	return askLogEnd(ctx, b, node, methodOf(id, generation, endedMethod, true), withGeneration)
}

// lastOf asks a node for the lastPosition of its data member, of this generation or a later one.
// While the node answers that it runs no such member, it is asked again until ctx ends. That answer
// stands if the node falls silent afterwards.
func (g *Group) lastOf(ctx context.Context, n *slotmap.Node, later uint64) logEnd {
	calls := []struct{ method, request string }{
		{methodOf(g.opt.ID, g.opt.Generation, "last", false), ifSuperseded},
		{methodOf(g.opt.ID, later, "last", false), withGeneration},
		{methodOf(g.opt.ID, g.opt.Generation, endedMethod, false), withGeneration},
	}
	unknown := logEnd{state: endSilent}
	for {
		for _, c := range calls {
			switch end := askLogEnd(ctx, g.dep.Bus, n.ServerID(), c.method, c.request); end.state {
			case endKnown:
				return end
			case endSilent:
				return unknown
			case endNoMember, endCurrent:
				unknown = logEnd{state: endNoMember}
			}
		}
		if !g.pause(ctx, catchUpPoll) {
			return unknown
		}
	}
}

const endedMethod = "ended"

// keepAnsweringLast is called when the member closes. If a later generation has begun, it leaves a
// handler on the bus that answers with this member's lastPosition, until StopAnsweringLast or
// until the member runs again. Opening the next generation's member may take longer than LongestLog
// waits.
func (g *Group) keepAnsweringLast() {
	now := g.dep.Topology.Map().Group(g.opt.ID)
	if now == nil || now.Generation <= g.opt.Generation {
		return
	}
	g.dep.Bus.Handle(g.method(endedMethod), g.lastPosition().serve)
}

// StopAnsweringLast ends keepAnsweringLast for a member whose store is removed. Its answer would
// hide that the node has a later log, or make an origin wait for entries that nobody has.
func StopAnsweringLast(b *bus.Bus, id slotmap.GroupID, generation uint64, witness bool) {
	b.Unhandle(methodOf(id, generation, endedMethod, witness))
}

// AnswerForWitness lets a restarted node tell others where the log of its witness of an older
// generation ends, without running that witness: see keepAnsweringLast.
func AnswerForWitness(
	b *bus.Bus, id slotmap.GroupID, generation uint64, store *persistence.GroupStore,
) error {
	last, err := replica.LastOf(store)
	if err != nil {
		return err
	}
	b.Handle(methodOf(id, generation, endedMethod, true), PositionIn(generation, last).serve)
	return nil
}

// LongestWitness asks nodes where the logs of their witnesses of an older generation end. It
// returns the node with the longest one, nil if none goes beyond the entry own. Of the nodes that
// name no position, those that answer are unaware: they have no such witness, or have not read its
// log since they started.
func LongestWitness(
	ctx context.Context, b *bus.Bus, nodes []*slotmap.Node, id slotmap.GroupID,
	generation uint64, own replica.Entry,
) (longest *slotmap.Node, unaware, silent []*slotmap.Node) {
	ends := make([]logEnd, len(nodes))
	var wg sync.WaitGroup
	for i, n := range nodes {
		wg.Go(func() { ends[i] = lastOfWitness(ctx, b, n.ServerID(), id, generation) })
	}
	wg.Wait()
	last := own
	for i, end := range ends {
		switch {
		case end.state == endSilent:
			silent = append(silent, nodes[i])
		case end.state == endNoMember:
			unaware = append(unaware, nodes[i])
		case last.Before(end.last.entry):
			longest, last = nodes[i], end.last.entry
		}
	}
	return longest, unaware, silent
}

// OpenWitnessSnapshot is replica.OpenNewest for a closed witness. It refuses a marker.
func OpenWitnessSnapshot(
	store *persistence.GroupStore,
) (about []byte, file io.ReadCloser, err error) {
	about, size, file, err := replica.OpenNewest(store)
	if err == nil && size == markerBytes {
		return nil, nil, errors.Join(errors.New("the witness's snapshot has no keys"), file.Close())
	}
	return about, file, err
}
