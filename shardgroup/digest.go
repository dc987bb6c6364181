package shardgroup

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/plan"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The digests that CLUSTER VERIFY compares. The leader proposes an entry of fsm.KindDigest, and
// every data member computes a digest of its state at that entry.

const (
	// maxDigests bounds how many results a member remembers.
	maxDigests = 16
	// digestTimeout bounds the computation of one digest.
	digestTimeout = 30 * time.Second
	// verifyAttempts bounds how often Verify chooses another entry.
	verifyAttempts = 3
)

var (
	// errDigestLate is returned when a digest is not known in time.
	errDigestLate = errors.New("the digest did not arrive in time")
	// errDigestMissed is returned by a member that never was in the state in question: a
	// snapshot took it past that entry.
	errDigestMissed = errors.New("a snapshot took the member past that entry")
)

// digests computes the digest of the state at chosen entries in the background, and remembers the
// latest results.
type digests struct {
	wg sync.WaitGroup

	mu      sync.Mutex              // guards what follows
	results map[uint64]*digestState // by index
	order   []uint64
}

// digestState is one digest; sum is known when done is closed.
type digestState struct {
	done chan struct{}
	sum  uint64
}

// announce says, before the entry at index counts as applied, that its digest will be computed.
func (d *digests) announce(index uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.results == nil {
		d.results = make(map[uint64]*digestState)
	}
	d.results[index] = &digestState{done: make(chan struct{})}
	if d.order = append(d.order, index); len(d.order) > maxDigests {
		delete(d.results, d.order[0])
		d.order = d.order[1:]
	}
}

// start computes the digest of f, the state at an index that is announced, and releases f.
func (d *digests) start(index uint64, f *fsm.Frozen) {
	s := d.at(index)
	d.wg.Go(func() {
		s.sum = f.Digest()
		f.Release()
		close(s.done)
	})
}

func (d *digests) at(index uint64) *digestState {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.results[index]
}

// wait returns the digest at the index of an entry that is applied, when it is known.
func (d *digests) wait(index uint64, stop <-chan struct{}) (uint64, error) {
	s := d.at(index)
	if s == nil {
		return 0, errDigestMissed
	}
	select {
	case <-s.done:
		return s.sum, nil
	case <-stop:
		return 0, errDigestLate
	}
}

// Digest is one member's digest of the state after one entry.
type Digest struct {
	Node  slotmap.NodeID `json:"node"`
	Index uint64         `json:"index"`
	Sum   uint64         `json:"sum"`
	Err   string         `json:"err,omitempty"` // why there is none
}

// Verify has every data member compute the digest of its state after the same entry. Where a
// snapshot takes a member past that entry another one is chosen, a few times.
func (g *Group) Verify(ctx context.Context) (results []Digest, err error) {
	for range verifyAttempts {
		var missed bool
		if results, missed, err = g.verifyOnce(ctx); err != nil || !missed {
			break
		}
	}
	return results, err
}

func (g *Group) verifyOnce(ctx context.Context) (results []Digest, missed bool, err error) {
	if !g.Leading() {
		return nil, false, ErrNotLeading
	}
	index, err := g.proposeDigest(ctx)
	if err != nil {
		return nil, false, err
	}
	w, ok := plan.Want(g.topology.Map(), g.opt.ID)
	if !ok {
		return nil, false, ErrNotLeading
	}
	for _, id := range w.Data {
		d, err := g.digestOf(ctx, id, index)
		missed = missed || errors.Is(err, errDigestMissed)
		results = append(results, d)
	}
	return results, missed, nil
}

// digestOf fetches one member's digest. An error is also recorded in Digest.Err.
func (g *Group) digestOf(ctx context.Context, serverID string, index uint64) (Digest, error) {
	d := Digest{Node: slotmap.NodeOf(serverID), Index: index}
	ask := binary.BigEndian.AppendUint64(nil, index)
	var body []byte
	var err error
	if serverID == g.opt.ServerID {
		body, err = g.serveDigest(ctx, bus.Identity{}, ask)
	} else {
		body, err = g.call(ctx, serverID, "digest", ask)
	}
	switch {
	case err != nil:
	case len(body) == 0:
		err = errDigestMissed
	case len(body) != 8:
		err = errors.New("malformed answer")
	default:
		d.Sum = binary.BigEndian.Uint64(body)
	}
	if err != nil {
		d.Err = err.Error()
	}
	return d, err
}

// serveDigest answers with the digest after the entry at the given index, or with nothing if this
// member missed it.
func (g *Group) serveDigest(ctx context.Context, _ bus.Identity, body []byte) ([]byte, error) {
	if g.member == nil || len(body) != 8 {
		return nil, ErrNotOwned
	}
	ctx, cancel := context.WithTimeout(ctx, digestTimeout)
	defer cancel()
	index := binary.BigEndian.Uint64(body)
	if !g.member.waitApplied(index, ctx.Done()) {
		return nil, errDigestLate
	}
	sum, err := g.member.digests.wait(index, ctx.Done())
	switch {
	case errors.Is(err, errDigestMissed):
		return nil, nil
	case err != nil:
		return nil, err
	}
	return binary.BigEndian.AppendUint64(nil, sum), nil
}

// serveVerify runs Verify for another node.
func (g *Group) serveVerify(ctx context.Context, _ bus.Identity, _ []byte) ([]byte, error) {
	results, err := g.Verify(ctx)
	if err != nil {
		return nil, err
	}
	return json.Marshal(results)
}

// Mismatch reports whether digests of the same entry differ.
func Mismatch(ds []Digest) bool {
	i := slices.IndexFunc(ds, func(d Digest) bool { return d.Err == "" })
	return i >= 0 &&
		slices.ContainsFunc(ds, func(d Digest) bool { return d.Err == "" && d.Sum != ds[i].Sum })
}
