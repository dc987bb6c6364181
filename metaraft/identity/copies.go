package identity

import (
	crand "crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Copies and clones.
//
// An operator may put back an old copy of a node's files, or start a clone of its machine. Such a
// process has the node's name and key, but lacks votes and writes that the node has acknowledged.
// One rule keeps it out:
//
//	A peer speaks only with a process that continues what it last saw of that node.
//
// Each process is a run with a random id. The node's count rises at each start and stop, and now
// and then while its logs or votes change: a count of starts alone would miss the snapshot of a
// running node's volume. A stamp is the node's last runs with their final counts. Each handshake
// carries it, and each peer records the latest run and count. A peer refuses a process
//
//   - whose stamp lacks the record (bus.ErrOldCopy), or
//   - if the node still answers at its address, as another process (bus.ErrStillRuns). That also
//     holds across incarnations: a copy of the config file alone looks like a lost disk. But an
//     incarnation that the cluster has replaced does not count against its successor.
//
// A process that is refused writes a note and exits, if it accepts the peer itself. Otherwise
// copies of several nodes could stop the originals.
//
// Invariants:
//   - A stamp has only what is synced. So no crash and no full disk makes a node look like a copy.
//   - A process is counted only after it has asked all peers that it reaches. Until then it shows
//     the runs that it has found in its file, which the original continues too. So a peer that
//     knows no better records nothing for which it would refuse the original later.
//   - A peer has connections with one process of a node at a time.
//   - A handshake never waits for a disk.

// StampDeps is what Stamps needs of its node.
type StampDeps struct {
	// Listed returns a node as the map has it, with its newest known address; nil if it has none.
	Listed func(slotmap.NodeID) *slotmap.Node
	// Ask is bus.AskStamp with a short time-out.
	Ask func(addr string) (bus.Greeting, error)
	// Disconnect closes all connections with a node.
	Disconnect func(slotmap.NodeID)
	// Fail ends the node.
	Fail func(error)
}

// Stamps keeps this node's stamp and its records of its peers, and judges them in handshakes.
type Stamps struct {
	identity *Identity
	deps     StampDeps
	own      atomic.Pointer[stamp] // as in the file; is replaced under identity.mu
	written  map[string]run        // the records in the file; guarded by identity.mu
	accepted atomic.Bool           // see WasAccepted
	refused  atomic.Bool           // this process is a copy

	mu        sync.Mutex                // guards what follows; held for moments only
	records   map[string]run            // by server id
	processes map[slotmap.NodeID]uint64 // with which this one speaks
	searches  map[uint64]*search        // by the process that is judged
}

var _ bus.Stamps = (*Stamps)(nil)

// LoadStamps reads the stamps file, and begins a run. It writes nothing.
func LoadStamps(i *Identity, d StampDeps) (*Stamps, error) {
	f, err := loadStamps(i.storage)
	if err != nil {
		return nil, err
	}
	s := &Stamps{identity: i, deps: d, written: f.Peers, records: make(map[string]run),
		processes: make(map[slotmap.NodeID]uint64), searches: make(map[uint64]*search)}
	maps.Copy(s.records, f.Peers)
	var id [8]byte
	_, _ = crand.Read(id[:]) // it never fails
	s.own.Store(&stamp{process: binary.BigEndian.Uint64(id[:]) | 1, runs: f.Runs})
	return s, nil
}

// Own implements bus.Stamps.
func (s *Stamps) Own() []byte {
	own := *s.own.Load()
	if r := s.identity.Record(); r.Replaces == "" && len(r.LostToo) > 0 {
		own.replaced = hashOf(r.LostToo[len(r.LostToo)-1])
	}
	return own.encode()
}

// IsCounted reports whether the file has this process's run.
func (s *Stamps) IsCounted() bool { return s.own.Load().isCounted() }

func (s stamp) isCounted() bool { return s.last().ID == s.process }

// WasAccepted reports whether this process has called another node, and they accepted each other.
func (s *Stamps) WasAccepted() bool { return s.accepted.Load() }

// Save writes the records of the nodes of m, and with raise the next count. It writes nothing if
// nothing has changed, and nothing while the data directory has to stay empty.
func (s *Stamps) Save(m *slotmap.Map, raise bool) error {
	s.identity.mu.Lock()
	defer s.identity.mu.Unlock()
	own, records := *s.own.Load(), s.recordsOf(m)
	if s.identity.Record().provisional || s.refused.Load() ||
		!raise && maps.Equal(records, s.written) {
		return nil
	}
	if err := s.identity.checkDirectory(); err != nil {
		return err
	}
	if raise {
		own = own.raised()
	}
	file := storedStamps{Runs: own.runs, Peers: records}
	if err := saveStamps(s.identity.storage, file); err != nil {
		return err
	}
	s.written = records
	s.own.Store(&own)
	return nil
}

// recordsOf forgets the nodes that m lacks, and returns a copy of the other records.
func (s *Stamps) recordsOf(m *slotmap.Map) map[string]run {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.processes, func(id slotmap.NodeID, _ uint64) bool {
		return m.Node(id) == nil
	})
	maps.DeleteFunc(s.records, func(id string, _ run) bool { return m.ByServerID(id) == nil })
	return maps.Clone(s.records)
}

// Accept implements bus.Stamps.
func (s *Stamps) Accept(g bus.Greeting) error {
	peer, err := decodeStamp(g.Stamp)
	id := slotmap.NodeID(g.Node)
	switch {
	case err != nil:
		return err
	case id == s.identity.Record().Node && peer.process != s.own.Load().process:
		return errOwnName
	case id == s.identity.Record().Node:
		return nil
	}
	if peer.process != 0 { // release 0.2.0 sends no stamp, and passes
		if err := s.judge(g, peer); err != nil {
			return err
		}
		if err := s.record(g, peer); err != nil {
			return err
		}
	}
	if g.Dialed != "" {
		s.accepted.Store(true)
	}
	return nil
}

// errOwnName keeps two processes of one node apart. It stops neither: only a peer can tell which of
// them is the copy.
var errOwnName = errors.New("another process has the id of this node")

// judge applies the rule to a process.
func (s *Stamps) judge(g bus.Greeting, peer stamp) error {
	id := slotmap.NodeID(g.Node)
	s.mu.Lock()
	seen := s.records[g.ServerID()]
	current, known := s.processes[id]
	s.mu.Unlock()
	if !peer.continues(seen) {
		return bus.ErrOldCopy
	}
	if peer.process == current || !known && peer.process == seen.ID {
		return nil
	}
	listed := s.deps.Listed(id)
	if listed == nil || listed.BusAddr() == g.Dialed {
		return nil
	}
	other := s.findOther(id, listed.BusAddr(), peer.process)
	// This node's map may not have the successor yet, and the successor may not have the answer.
	replaced := other != g.Incarnation &&
		(listed.Incarnation == g.Incarnation || peer.replaced == hashOf(other))
	if other == "" || replaced {
		return nil
	}
	return fmt.Errorf("%w, at %s", bus.ErrStillRuns, listed.BusAddr())
}

// record notes a process that has passed, and closes the connections of the one before it.
func (s *Stamps) record(g bus.Greeting, peer stamp) error {
	id := slotmap.NodeID(g.Node)
	s.mu.Lock()
	defer s.mu.Unlock()
	if !peer.continues(s.records[g.ServerID()]) { // another handshake has come in between
		return bus.ErrOldCopy
	}
	if len(peer.runs) > 0 {
		s.records[g.ServerID()] = peer.last()
	}
	if former, known := s.processes[id]; known && former != peer.process {
		s.deps.Disconnect(id) // under mu, so that no connection of the new process is among them
	}
	s.processes[id] = peer.process
	return nil
}

// search is a call of findOther that is under way.
type search struct {
	done  chan struct{}
	found string
}

// findOther returns the incarnation under which the node answers at addr, if it does so as another
// process than the given one; else "". Callers share one call: a process that starts makes several
// connections at once.
func (s *Stamps) findOther(id slotmap.NodeID, addr string, process uint64) (incarnation string) {
	s.mu.Lock()
	q, shared := s.searches[process]
	if !shared {
		q = &search{done: make(chan struct{})}
		s.searches[process] = q
	}
	s.mu.Unlock()
	if shared {
		<-q.done
		return q.found
	}
	defer close(q.done)
	g, err := s.deps.Ask(addr)
	other, malformed := decodeStamp(g.Stamp)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.searches, process)
	if err == nil && malformed == nil && slotmap.NodeID(g.Node) == id &&
		other.process != process && s.isEstablished(g, other) {
		q.found = g.Incarnation
	}
	return q.found
}

// isEstablished reports whether a process counts against another one of its node. One that is only
// starting does not: it may be the node's former machine, with old files. The caller holds mu.
func (s *Stamps) isEstablished(g bus.Greeting, other stamp) bool {
	return other.process == 0 || other.process == s.processes[slotmap.NodeID(g.Node)] ||
		other.isCounted() && other.continues(s.records[g.ServerID()])
}

// Refused implements bus.Stamps.
func (s *Stamps) Refused(by bus.Greeting, reason error) {
	peer, err := decodeStamp(by.Stamp)
	if err != nil || s.judge(by, peer) != nil || s.refused.Swap(true) {
		return
	}
	note := Note{Cause: Copy, Reason: "node " + by.Node + " has seen a later state of this node"}
	if errors.Is(reason, bus.ErrStillRuns) {
		note.Reason = "node " + by.Node + " reaches another process that runs as this node"
	}
	err = note.Explain(s.identity.storage)
	if !s.identity.Record().provisional {
		err = errors.Join(err, s.identity.WriteNote(note))
	}
	s.deps.Fail(err)
}
