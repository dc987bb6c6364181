package recovery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How an origin reads sealed stores. It reads its own over the bus too, so there is one path.

// The methods. Each takes a sealedRequest, and is answered only under the seal of its plan.
const (
	methodLogs     = "sealed.logs"     // a list of shardgroup.SealedLog, in JSON
	methodEntries  = "sealed.entries"  // of replica.EntriesAfter, at most bus.MaxBody bytes
	methodSnapshot = "sealed.snapshot" // of shardgroup.SnapshotSource.Part
)

const (
	// readTimeout is how long the origin asks a node again that is not sealed yet, or is silent.
	readTimeout = 30 * time.Second
	// retryInterval is the pause before a question is repeated.
	retryInterval = 100 * time.Millisecond
)

// codedErrors keep their identity over the bus. The code is the text.
var codedErrors = []error{
	shardgroup.ErrNotSealed, replica.ErrNeverCommitted, replica.ErrCompacted,
}

type sealedRequest struct {
	Plan   string               `json:"plan"`
	Group  slotmap.Group        `json:"group"`
	Store  shardgroup.StoreName `json:"store,omitzero"`
	After  replica.Entry        `json:"after,omitzero"`  // the caller's last entry
	Offset uint64               `json:"offset,omitzero"` // how many bytes the caller has already
}

// Handle makes the node answer origins on a bus. It is called once, before the bus listens.
func (s *Seeds) Handle(b *bus.Bus) {
	s.bus = b
	for _, method := range []string{methodLogs, methodEntries, methodSnapshot} {
		b.Handle(method, func(ctx context.Context, _ bus.Identity, body []byte) ([]byte, error) {
			return s.serve(ctx, method, body)
		})
	}
}

func (s *Seeds) serve(ctx context.Context, method string, body []byte) (answer []byte, err error) {
	var r sealedRequest
	if err := json.Unmarshal(body, &r); err != nil {
		return nil, err
	}
	err = s.dep.ReadSealed(ctx, r.Plan, &r.Group, func(all []*shardgroup.Sealed) (err error) {
		answer, err = readSealed(method, r, all)
		return err
	})
	for _, coded := range codedErrors {
		if errors.Is(err, coded) {
			return nil, &bus.RemoteError{Code: coded.Error(), Msg: err.Error()}
		}
	}
	return answer, err
}

// readSealed answers a request from a node's sealed stores of one group.
func readSealed(method string, r sealedRequest, all []*shardgroup.Sealed) ([]byte, error) {
	if method == methodLogs {
		logs, errs := make([]shardgroup.SealedLog, len(all)), make([]error, len(all))
		for i, store := range all {
			logs[i], errs[i] = store.Describe()
		}
		answer, err := json.Marshal(logs)
		return answer, errors.Join(append(errs, err)...)
	}
	i := slices.IndexFunc(all, func(s *shardgroup.Sealed) bool { return s.Name == r.Store })
	switch {
	case i < 0:
		return nil, fmt.Errorf("it has no store %s", r.Store)
	case method == methodSnapshot:
		return all[i].SnapshotPart(r.Offset)
	}
	entries, err := all[i].EntriesAfter(r.After)
	rest := entries[min(r.Offset, uint64(len(entries))):]
	return rest[:min(len(rest), bus.MaxBody)], err
}

// ask calls a method on a node, until it is sealed and answers, or readTimeout is over.
func (s *Seeds) ask(
	ctx context.Context, n *slotmap.Node, method string, r sealedRequest,
) ([]byte, error) {
	body, err := json.Marshal(r)
	if err != nil {
		return nil, err
	}
	for began := time.Now(); ; {
		answer, err := s.bus.Fetch(ctx, n.ServerID(), method, body, readTimeout)
		if err == nil {
			return answer, nil
		}
		remote, answered := errors.AsType[*bus.RemoteError](err)
		for _, coded := range codedErrors {
			if answered && remote.Code == coded.Error() {
				err = coded
			}
		}
		final := answered && !errors.Is(err, shardgroup.ErrNotSealed)
		if final || time.Since(began) > readTimeout || !process.Sleep(ctx, retryInterval) {
			return nil, fmt.Errorf("the log of node %s cannot be read: %w", n.ID, err)
		}
	}
}

// sealedLog is a sealed store that is not blank.
type sealedLog struct {
	shardgroup.SealedLog
	node *slotmap.Node
}

// serverID is the member's name in its group.
func (l *sealedLog) serverID() string {
	if l.Store.Witness {
		return l.node.WitnessID()
	}
	return l.node.ServerID()
}

// survey returns the logs that some nodes have of a group, and the highest generation of any store,
// also a blank one. It fails unless all nodes are sealed for the plan.
func (s *Seeds) survey(
	ctx context.Context, plan string, g *slotmap.Group, nodes []*slotmap.Node,
) (logs []*sealedLog, generation uint64, _ error) {
	r := sealedRequest{Plan: plan, Group: *g}
	answers, errs := process.AskAll(nodes, func(n *slotmap.Node) (l []shardgroup.SealedLog, _ error) {
		body, err := s.ask(ctx, n, methodLogs, r)
		if err == nil {
			err = json.Unmarshal(body, &l)
		}
		return l, err
	})
	for i, answer := range answers {
		if errs[i] != nil {
			return nil, 0, errs[i]
		}
		for _, l := range answer {
			if generation = max(generation, l.Store.Generation); l.Last.Index > 0 {
				logs = append(logs, &sealedLog{l, nodes[i]})
			}
		}
	}
	return logs, generation, nil
}

// copySnapshot stores the snapshot of a sealed store in a blank one.
func (s *Seeds) copySnapshot(
	ctx context.Context, plan string, g *slotmap.Group, from *sealedLog, to *persistence.GroupStore,
) error {
	snapshot, err := shardgroup.CopySnapshot(func(offset uint64) ([]byte, error) {
		r := sealedRequest{Plan: plan, Group: *g, Store: from.Store, Offset: offset}
		return s.ask(ctx, from.node, methodSnapshot, r)
	})
	if err != nil {
		return err
	}
	return replica.StoreCopy(to, snapshot.About, snapshot)
}

// copyEntries continues the log of a store with a sealed one. One entry may be longer than an
// answer can be, so a full answer is followed by another.
func (s *Seeds) copyEntries(
	ctx context.Context, plan string, g *slotmap.Group, from *sealedLog, to *persistence.GroupStore,
) error {
	return replica.Continue(to, func(after replica.Entry) (entries []byte, _ error) {
		r := sealedRequest{Plan: plan, Group: *g, Store: from.Store, After: after}
		for ; r.Offset <= 2*persistence.MaxEntryBytes; r.Offset += bus.MaxBody {
			part, err := s.ask(ctx, from.node, methodEntries, r)
			if err != nil {
				return nil, err
			}
			if entries = append(entries, part...); len(part) < bus.MaxBody {
				return entries, s.checkSpace(len(entries))
			}
		}
		return nil, fmt.Errorf("node %s sends an entry that is too long", from.node.ID)
	})
}
