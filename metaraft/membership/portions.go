package membership

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
)

// A non-member may send 64 KiB in a call. A request to join is larger if the joiner brings
// libraries of functions, many users, or thousands of slot ranges. Then it is sent in portions, and
// a last call refers to them by a token. The receiver buffers the portions of one joiner at a time;
// another joiner may displace them after CallTimeout.

const (
	methodPortion = "node.portion" // a portion; nothing is answered
	methodWhole   = "node.whole"   // a wholeRequest; the answer is that of methodJoin

	portionBytes    = 32 << 10 // the JSON around it makes it longer by a third
	maxPortions     = 512
	portionsAtATime = 8 // calls in flight
	tokenBytes      = 16
)

// portion is a part of a request to join.
type portion struct {
	Token []byte `json:"token"` // of the request
	Index int    `json:"index"`
	Data  []byte `json:"data"`
}

// wholeRequest says that all portions of a request have been sent.
type wholeRequest struct {
	Token []byte `json:"token"`
	Count int    `json:"count"`
}

// portions buffers the received portions of one request.
type portions struct {
	mu    sync.Mutex // guards what follows
	token []byte
	since time.Time
	data  [][]byte
}

// put keeps a portion.
func (p *portions) put(one *portion, now time.Time) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(one.Token) == 0 { // an empty token would match the empty buffer
		return errors.New("a portion without a token")
	}
	if !bytes.Equal(p.token, one.Token) {
		if now.Sub(p.since) < process.CallTimeout && p.data != nil {
			return errors.New("another node is joining")
		}
		p.token, p.since, p.data = one.Token, now, make([][]byte, maxPortions)
	}
	if one.Index < 0 || one.Index >= maxPortions || len(one.Data) > portionBytes {
		return errors.New("malformed portion of a request")
	}
	p.data[one.Index] = one.Data
	return nil
}

// take returns the whole request and forgets it.
func (p *portions) take(w *wholeRequest) ([]byte, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !bytes.Equal(p.token, w.Token) || p.data == nil || w.Count < 0 || w.Count > maxPortions {
		return nil, errors.New("no such request to join")
	}
	request := bytes.Join(p.data[:w.Count], nil)
	p.token, p.data = nil, nil
	return request, nil
}

// joinInPortions sends a large request to join to the node at addr, and returns its answer.
func (ms *Membership) joinInPortions(
	ctx context.Context, addr string, request []byte,
) ([]byte, error) {
	w := wholeRequest{Token: make([]byte, tokenBytes)}
	_, _ = rand.Read(w.Token) // never fails
	errs := make(chan error, maxPortions)
	turns := make(chan struct{}, portionsAtATime)
	var sending sync.WaitGroup
	for ; len(request) > 0; w.Count++ {
		if w.Count == maxPortions {
			return nil, fmt.Errorf("%w: this node brings too much", bus.ErrNotSent)
		}
		n := min(len(request), portionBytes)
		body, err := json.Marshal(portion{w.Token, w.Count, request[:n]})
		if err != nil {
			return nil, err
		}
		request = request[n:]
		turns <- struct{}{}
		sending.Go(func() {
			defer func() { <-turns }()
			_, err := ms.Bus.CallAddr(ctx, addr, methodPortion, body)
			errs <- err
		})
	}
	sending.Wait()
	for range w.Count {
		if err := <-errs; err != nil { // without methodWhole the join has certainly not run
			return nil, fmt.Errorf("%w: sending the request: %w", bus.ErrNotSent, err)
		}
	}
	body, err := json.Marshal(w)
	if err != nil {
		return nil, err
	}
	return ms.Bus.CallAddr(ctx, addr, methodWhole, body)
}

func (ms *Membership) servePortion(_ context.Context, _ bus.Identity, body []byte) ([]byte, error) {
	var p portion
	if err := json.Unmarshal(body, &p); err != nil {
		return nil, err
	}
	return nil, ms.portions.put(&p, time.Now())
}

func (ms *Membership) serveWhole(
	ctx context.Context, from bus.Identity, body []byte,
) ([]byte, error) {
	var w wholeRequest
	if err := json.Unmarshal(body, &w); err != nil {
		return nil, notJoinedError{err}
	}
	request, err := ms.portions.take(&w)
	if err != nil {
		return nil, notJoinedError{err}
	}
	return ms.serveJoin(ctx, from, request)
}
