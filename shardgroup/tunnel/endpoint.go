package tunnel

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
)

// Deps is what an Endpoint needs from its node.
type Deps struct {
	Bus *bus.Bus
	// Timeout returns for how long a peer may be silent.
	Timeout func() time.Duration
	// Serve is called for each tunnel that a peer has dialed, in a goroutine of its own, and calls
	// its Run. The tunnel is closed when Serve returns.
	Serve func(*Tunnel)
}

// Endpoint accepts and dials the tunnels of a node. A bus has one at a time.
type Endpoint struct {
	deps    Deps
	layer   *bus.Layer
	stop    context.CancelFunc
	running sync.WaitGroup
}

// Open begins to accept tunnels.
func Open(d Deps) (*Endpoint, error) {
	if d.Bus == nil || d.Timeout == nil || d.Serve == nil {
		return nil, errors.New("tunnel: Bus, Timeout and Serve are needed")
	}
	layer, err := d.Bus.Layer(bus.Channel{Kind: bus.KindTunnel})
	if err != nil {
		return nil, fmt.Errorf("tunnel: %w", err)
	}
	ctx, stop := context.WithCancel(context.Background())
	e := &Endpoint{deps: d, layer: layer, stop: stop}
	e.running.Go(func() { e.acceptLoop(ctx) })
	return e, nil
}

// Close ends the accepted tunnels and the dials that are under way, and waits until Serve has
// returned. Tunnels that were dialed stay open.
func (e *Endpoint) Close() {
	e.stop()
	_ = e.layer.Close()
	e.running.Wait()
}

// Dial opens a tunnel to a member, a node's "id:incarnation". The caller calls its Run.
func (e *Endpoint) Dial(ctx context.Context, serverID string) (*Tunnel, error) {
	conn, err := e.layer.DialStream(ctx, serverID)
	if err != nil {
		return nil, err
	}
	l := limits{send: MaxRequestBytes, receive: MaxReplyBytes, queued: MaxQueuedBytes}
	return newTunnel(conn, e.deps.Timeout, l), nil
}

func (e *Endpoint) acceptLoop(ctx context.Context) {
	l := limits{send: MaxReplyBytes, receive: MaxRequestBytes, queued: MaxQueuedBytes}
	for {
		conn, err := e.layer.Accept()
		if err != nil {
			return // the layer is closed
		}
		t := newTunnel(conn.(bus.Stream), e.deps.Timeout, l)
		e.running.Go(func() {
			defer t.Close()
			defer context.AfterFunc(ctx, t.Close)()
			e.deps.Serve(t)
		})
	}
}
