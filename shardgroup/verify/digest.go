package verify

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
	"github.com/redoubtdb/redoubt/slotmap"
)

// The digests that CLUSTER VERIFY compares. The leader proposes an entry of fsm.KindDigest, and
// every data member computes a digest of its state at that entry.

const (
	// maxDigests bounds how many results a member remembers.
	maxDigests = 16
	// digestTimeout bounds the computation of one digest.
	digestTimeout = 30 * time.Second
	// Attempts bounds how often Verify chooses another entry.
	Attempts = 3
)

var (
	// errDigestLate is returned when a digest is not known in time.
	errDigestLate = errors.New("the digest did not arrive in time")
	// ErrMissed is returned by a member that never was in the state in question: a
	// snapshot took it past that entry.
	ErrMissed = errors.New("a snapshot took the member past that entry")
)

// Digests computes the digest of the state at chosen entries in the background, and remembers the
// latest results.
type Digests struct {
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

// Announce says, before the entry at index counts as applied, that its digest will be computed.
func (d *Digests) Announce(index uint64) {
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

// Start computes the digest of f, the state at an index that is announced, and releases f.
func (d *Digests) Start(index uint64, f *fsm.Frozen) {
	s := d.at(index)
	d.wg.Go(func() {
		s.sum = f.Digest()
		f.Release()
		close(s.done)
	})
}

// Wait returns when no digest is being computed.
func (d *Digests) Wait() { d.wg.Wait() }

func (d *Digests) at(index uint64) *digestState {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.results[index]
}

// wait returns the digest at the index of an entry that is applied, when it is known.
func (d *Digests) wait(index uint64, stop <-chan struct{}) (uint64, error) {
	s := d.at(index)
	if s == nil {
		return 0, ErrMissed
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
func (v *Verifier) Verify(ctx context.Context) (results []Digest, err error) {
	for range Attempts {
		var missed bool
		if results, missed, err = v.verifyOnce(ctx); err != nil || !missed {
			break
		}
	}
	return results, err
}

func (v *Verifier) verifyOnce(ctx context.Context) (results []Digest, missed bool, err error) {
	index, err := v.ProposeDigest(ctx)
	if err != nil {
		return nil, false, err
	}
	data := v.DataMembers()
	if len(data) == 0 {
		return nil, false, errNoMembers
	}
	for _, id := range data {
		d, err := v.digestOf(ctx, id, index)
		missed = missed || errors.Is(err, ErrMissed)
		results = append(results, d)
	}
	return results, missed, nil
}

// digestOf fetches one member's digest. An error is also recorded in Digest.Err.
func (v *Verifier) digestOf(ctx context.Context, serverID string, index uint64) (Digest, error) {
	d := Digest{Node: slotmap.NodeOf(serverID), Index: index}
	ask := binary.BigEndian.AppendUint64(nil, index)
	var body []byte
	var err error
	if serverID == v.Self {
		body, err = v.serveDigest(ctx, bus.Identity{}, ask)
	} else {
		body, err = v.Call(ctx, serverID, digestMethod, ask)
	}
	switch {
	case err != nil:
	case len(body) == 0:
		err = ErrMissed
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
func (v *Verifier) serveDigest(ctx context.Context, _ bus.Identity, body []byte) ([]byte, error) {
	if len(body) != 8 {
		return nil, errRefused
	}
	ctx, cancel := context.WithTimeout(ctx, digestTimeout)
	defer cancel()
	index := binary.BigEndian.Uint64(body)
	if !v.WaitApplied(index, ctx.Done()) {
		return nil, errDigestLate
	}
	sum, err := v.Digests.wait(index, ctx.Done())
	switch {
	case errors.Is(err, ErrMissed):
		return nil, nil
	case err != nil:
		return nil, err
	}
	return binary.BigEndian.AppendUint64(nil, sum), nil
}

// serveVerify runs Verify for another node.
func (v *Verifier) serveVerify(ctx context.Context, _ bus.Identity, _ []byte) ([]byte, error) {
	results, err := v.Verify(ctx)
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
