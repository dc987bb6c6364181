package bus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"
)

// Limits of a bus.
const (
	maxLinks      = 8192 // connections
	maxHandshakes = 512  // incoming connections in their handshake
	maxNonMembers = 128  // connections of non-members after their handshake
	maxOpenCalls  = 256  // handlers that run for non-members, on all of their connections
	acceptPause   = 20 * time.Millisecond
)

// Bus is one node's end of the cluster bus.
type Bus struct {
	deps           Deps
	ctx            context.Context // ends when the bus closes
	stop           context.CancelFunc
	wg             sync.WaitGroup // every goroutine of the bus
	handshakes     *connLimit     // incoming connections in their handshake
	nonMemberConns *connLimit     // connections of non-members
	openRuns       chan struct{}  // a token for each handler that runs for a non-member
	pace           framePace
	notices        *notices
	absences       *notices // logs dials for an absent member; they recur every heartbeat
	callers        *callers

	mu        sync.Mutex // guards the rest; held for moments only
	closed    bool
	listeners []net.Listener
	links     map[*link]struct{}
	dials     map[*memberDial]struct{}
	layers    map[Channel]*Layer
	methods   map[string]method
}

// method is a registered handler and who may call it.
type method struct {
	handler Handler
	access  access
}

// access is a level of trust, highest first: the level that a caller has proved, or the lowest
// level that a method accepts.
type access byte

const (
	accessMember    access = iota // has the key, named this node, and passed Admit
	accessReturning               // has the cluster's key
	accessNonMember               // has the password
)

// Open starts a bus that listens on addrs. Listen adds more.
func Open(d Deps, addrs ...string) (*Bus, error) {
	if d.Network == nil || d.Self == nil || d.Resolve == nil {
		return nil, errors.New("bus: Network, Self and Resolve are needed")
	}
	if d.Logger == nil {
		d.Logger = slog.New(slog.DiscardHandler)
	}
	b := newBus(d)
	b.spawn(b.sweepLoop)
	for _, addr := range addrs {
		if err := b.Listen(addr); err != nil {
			_ = b.Close()
			return nil, err
		}
	}
	return b, nil
}

// Listen accepts connections at addr too, until the bus closes.
func (b *Bus) Listen(addr string) error {
	listener, err := b.deps.Network.Listen(addr)
	if err != nil {
		return fmt.Errorf("bus: %w", err)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		_ = listener.Close()
		return ErrClosed
	}
	b.listeners = append(b.listeners, listener)
	b.wg.Go(func() { b.acceptLoop(listener) })
	return nil
}

// newBus makes a bus that does not run yet.
func newBus(d Deps) *Bus {
	handshakes, nonMembers := maxHandshakes, maxNonMembers
	if d.Files > 0 { // anybody can open these, and a node ends if its log gets no descriptor
		handshakes, nonMembers = min(handshakes, 1+d.Files/2), min(nonMembers, 1+d.Files/8)
	}
	b := &Bus{
		deps:           d,
		handshakes:     newConnLimit(handshakes),
		nonMemberConns: newConnLimit(nonMembers),
		openRuns:       make(chan struct{}, maxOpenCalls),
		pace:           framePace{lock: make(chan struct{}, 1)},
		notices:        &notices{log: d.Logger, period: time.Second},
		absences:       &notices{log: d.Logger, period: 10 * time.Minute},
		links:          make(map[*link]struct{}),
		dials:          make(map[*memberDial]struct{}),
		layers:         make(map[Channel]*Layer),
		methods:        make(map[string]method),
	}
	b.ctx, b.stop = context.WithCancel(context.Background())
	b.callers = newCallers(b)
	return b
}

// Addr is the first address that the bus listens on; nil if there is none yet.
func (b *Bus) Addr() net.Addr {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.listeners) == 0 {
		return nil
	}
	return b.listeners[0].Addr()
}

// Close stops listening, closes every connection and layer, cancels every
// handler and waits for every goroutine of the bus.
func (b *Bus) Close() error {
	b.mu.Lock()
	if b.closed {
		b.mu.Unlock()
		b.wg.Wait()
		return nil
	}
	b.closed = true
	links, layers := make([]*link, 0, len(b.links)), make([]*Layer, 0, len(b.layers))
	for l := range b.links {
		links = append(links, l)
	}
	for _, l := range b.layers {
		layers = append(layers, l)
	}
	b.mu.Unlock()

	b.stop()
	var err error
	for _, l := range b.listeners { // no longer changed
		err = errors.Join(err, l.Close())
	}
	for _, l := range layers {
		_ = l.Close()
	}
	for _, l := range links {
		_ = l.Close()
	}
	b.wg.Wait()
	return err
}

// spawn runs f in a goroutine that Close waits for. After Close it returns false without running f.
func (b *Bus) spawn(f func()) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return false
	}
	b.wg.Go(f)
	return true
}

// secret returns the secret that both ends must prove: the password for non-members, otherwise the
// cluster's key.
func (b *Bus) secret(a access) string {
	secret := b.deps.Key
	if a == accessNonMember {
		secret = b.deps.Password
	}
	if secret == nil {
		return ""
	}
	return secret()
}

func (b *Bus) admit(from Identity, ch Channel) error {
	if b.deps.Admit == nil {
		return nil
	}
	return b.deps.Admit(from, ch)
}

// Handle registers the handler of a method for members of our cluster.
func (b *Bus) Handle(name string, h Handler) { b.register(name, method{handler: h}) }

// HandleOpen registers the handler of a method for members and non-members.
func (b *Bus) HandleOpen(name string, h Handler) {
	b.register(name, method{handler: h, access: accessNonMember})
}

// HandleReturning registers the handler of a method for members and for any other caller with the
// cluster's key: a member that was away, whose name or address the others do not know yet.
func (b *Bus) HandleReturning(name string, h Handler) {
	b.register(name, method{handler: h, access: accessReturning})
}

// Unhandle takes a method's handler away; handlers that run go on.
func (b *Bus) Unhandle(name string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.methods, name)
}

func (b *Bus) register(name string, m method) {
	if len(name) > maxMethod {
		panic("bus: method name too long: " + name)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.methods[name] = m
}

func (b *Bus) method(name string) (method, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	m, ok := b.methods[name]
	return m, ok
}
