package bus

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"
)

// layerBacklog bounds the connections of a channel that wait for Accept.
const layerBacklog = 64

// Layer is the stream layer of one channel.
type Layer struct {
	bus     *Bus
	channel Channel
	queue   chan *link
	ctx     context.Context // ends with Close
	cancel  context.CancelFunc
	once    sync.Once
}

var _ net.Listener = (*Layer)(nil)

// Layer opens a channel for a Raft group: connections for it are accepted
// from now until the layer is closed. A channel has one layer at a time.
func (b *Bus) Layer(ch Channel) (*Layer, error) {
	if ch.Kind == KindRPC {
		return nil, errors.New("bus: calls have no layer")
	}
	l := &Layer{bus: b, channel: ch, queue: make(chan *link, layerBacklog)}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return nil, ErrClosed
	}
	if b.layers[ch] != nil {
		return nil, fmt.Errorf("bus: channel %c %s is open already", ch.Kind, ch.Group)
	}
	b.layers[ch] = l
	return l, nil
}

// deliver queues an incoming connection for Accept.
func (l *Layer) deliver(conn *link) bool {
	l.bus.mu.Lock() // Close ends ctx under this lock, and then drains the queue
	defer l.bus.mu.Unlock()
	select {
	case <-l.ctx.Done():
		return false
	default:
	}
	select {
	case l.queue <- conn:
		return true
	default:
		return false
	}
}

// Accept waits for the next connection of the channel.
func (l *Layer) Accept() (net.Conn, error) {
	select {
	case <-l.ctx.Done():
		return nil, ErrClosed
	case conn := <-l.queue:
		return conn, nil
	}
}

// Close stops accepting: further connections are refused, and those still queued are closed.
// Dials that are under way fail. Accepted and dialed connections stay open.
func (l *Layer) Close() error {
	l.once.Do(func() {
		l.bus.mu.Lock()
		if l.bus.layers[l.channel] == l {
			delete(l.bus.layers, l.channel)
		}
		l.cancel()
		l.bus.mu.Unlock()
		for {
			select {
			case conn := <-l.queue:
				_ = conn.Close()
			default:
				return
			}
		}
	})
	return nil
}

// Addr is that of the bus.
func (l *Layer) Addr() net.Addr { return l.bus.Addr() }

// Dial opens a connection for this channel to a member, a node's "id:incarnation".
func (l *Layer) Dial(serverID string, timeout time.Duration) (net.Conn, error) {
	return l.DialChannel(l.channel, serverID, timeout)
}

// DialChannel is Dial for any channel, which need not be open here.
func (l *Layer) DialChannel(ch Channel, serverID string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(l.ctx, timeout)
	defer cancel()
	return l.bus.dialChannel(ctx, ch, serverID)
}

// dialChannel dials a member, and makes the handshake.
func (b *Bus) dialChannel(ctx context.Context, ch Channel, serverID string) (net.Conn, error) {
	l, h, err := b.dialMember(ctx, serverID, ch)
	if err == nil {
		err = b.handshake(ctx, l, h)
	}
	if err != nil {
		return nil, err
	}
	return l, nil
}
