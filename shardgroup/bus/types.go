package bus

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"
)

// Network is what the bus listens and dials on. TCPNetwork is the real one.
type Network interface {
	Listen(addr string) (net.Listener, error)
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// TCPNetwork is the Network of a real process.
type TCPNetwork struct {
	// Source returns the address of this machine to dial from. The system chooses one if Source is
	// nil, or if what it returns is "" or cannot be used.
	Source func() string
	// Names, if not nil, helps dials by name if DNS is slow or down.
	Names *Names
}

var _ Network = TCPNetwork{}

// Listen opens a TCP listener on addr ("host:port").
func (TCPNetwork) Listen(addr string) (net.Listener, error) {
	l, err := ListenTCP(addr)
	if err != nil {
		return nil, err
	}
	return tcpListener{l}, nil
}

// ListenTCP listens on addr, and only in the family of its address, as Redis does. Go would take
// 0.0.0.0 and "::" each for all addresses of both families.
func ListenTCP(addr string) (net.Listener, error) {
	host, _, _ := net.SplitHostPort(addr)
	switch ip := net.ParseIP(host); {
	case ip == nil:
		return net.Listen("tcp", addr)
	case ip.To4() != nil:
		return net.Listen("tcp4", addr)
	}
	return net.Listen("tcp6", addr)
}

// HasAddress reports whether host is an address of this machine. If in doubt it returns true.
func (TCPNetwork) HasAddress(host string) bool {
	ip := net.ParseIP(host)
	if ip == nil {
		return true
	}
	all, err := net.InterfaceAddrs()
	if err != nil { // redis-server's systemd unit forbids the netlink socket that this needs
		return canBind(ip)
	}
	return slices.ContainsFunc(all, func(a net.Addr) bool {
		own, ok := a.(*net.IPNet)
		return ok && own.IP.Equal(ip)
	})
}

// LookUp returns the address at which to listen for a name. Like net.Listen, it prefers IPv4.
func (TCPNetwork) LookUp(ctx context.Context, name string) (string, error) {
	found, err := net.DefaultResolver.LookupIPAddr(ctx, name)
	if err != nil {
		return "", err
	}
	first4 := slices.IndexFunc(found, func(a net.IPAddr) bool { return a.IP.To4() != nil })
	return found[max(first4, 0)].String(), nil
}

// canBind reports whether a socket can be bound to ip. If in doubt it returns true.
func canBind(ip net.IP) bool {
	c, err := net.ListenUDP("udp", &net.UDPAddr{IP: ip})
	if err == nil {
		_ = c.Close()
	}
	return !errors.Is(err, syscall.EADDRNOTAVAIL)
}

type tcpListener struct{ net.Listener }

func (l tcpListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return quietConn(c), nil
}

// Dial opens a TCP connection to addr, within the context's deadline.
func (n TCPNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if n.Names != nil {
		return n.Names.dial(ctx, addr, n.connect)
	}
	return n.connect(ctx, addr)
}

// Expect says which hosts may have to be dialed while DNS is down. It does not wait, and has to be
// called again every few seconds.
func (n TCPNetwork) Expect(hosts []string) {
	if n.Names != nil {
		n.Names.expect(hosts)
	}
}

func (n TCPNetwork) connect(ctx context.Context, addr string) (net.Conn, error) {
	d := net.Dialer{Control: preferStableSource}
	if n.Source != nil {
		if ip := net.ParseIP(n.Source()); ip != nil {
			d.LocalAddr = &net.TCPAddr{IP: ip}
		}
	}
	c, err := d.DialContext(ctx, "tcp", addr)
	var otherFamily *net.AddrError
	if d.LocalAddr != nil && (errors.Is(err, syscall.EADDRNOTAVAIL) || errors.As(err, &otherFamily)) {
		d.LocalAddr = nil
		c, err = d.DialContext(ctx, "tcp", addr)
	}
	if err != nil {
		return nil, err
	}
	return quietConn(c), nil
}

// Identity names one end of a connection: a node in one of its incarnations,
// and the cluster it believes itself to be in.
type Identity struct {
	Cluster, Node, Incarnation string
}

// ServerID is the name of the node in every Raft configuration.
func (id Identity) ServerID() string { return id.Node + ":" + id.Incarnation }

// splitServerID takes a server id apart; the cluster is not part of it.
func splitServerID(serverID string) (Identity, bool) {
	node, incarnation, ok := strings.Cut(serverID, ":")
	return Identity{Node: node, Incarnation: incarnation}, ok && node != "" && incarnation != ""
}

// The kinds of channels.
const (
	KindMeta    byte = 'm' // the metadata group
	KindGroup   byte = 'g' // a data group; Channel.Group names it
	KindWitness byte = 'w' // the witness of a data group, which is a server of its own
	KindRPC     byte = 'r' // calls
	KindTunnel  byte = 't' // forwarded commands (package tunnel)
)

// Channel is what a connection is for.
type Channel struct {
	Kind  byte
	Group string
}

// Deps is what a bus needs from its node.
type Deps struct {
	Network Network
	Logger  *slog.Logger
	// Self is asked at every handshake and every call: an identity may change
	// (joining a cluster, CLUSTER RESET), and connections made under the old
	// one are then closed rather than used.
	Self func() Identity
	// Resolve gives the bus address of a server id.
	Resolve func(serverID string) (addr string, err error)
	// Admit reports whether a peer of our own cluster may use a channel. It is
	// asked at the handshake, and for calls again at every call. nil admits.
	Admit func(from Identity, ch Channel) error
	// Stamps judges the other end of each handshake between members. nil sends no stamp.
	Stamps Stamps
	// AdmitNonMember reports whether a non-member at that address may call open methods; its
	// reason reaches the non-member. nil admits.
	AdmitNonMember func(remote net.Addr) error
	// AdmitOpenCall is the same for one call of a non-member who was admitted.
	AdmitOpenCall func(remote net.Addr, method string) error
	// Key is what members of the cluster that we are in prove to each other,
	// Password what non-members prove. nil or "" means that nothing is proved.
	Key, Password func() string
	// Harmless reports whether it does no harm if a cluster sends the clients of one of its members
	// to this node. HasLeft reports whether this node is or was that member, and will never be in
	// that cluster under this name. They are all that a caller without the secret is told
	// (IsForeign, HasLeft). nil says no.
	Harmless, HasLeft func(cluster, serverID string) bool
	// Succeeds reports whether our cluster succeeds that of a caller, which then gets ErrRecovered.
	// nil says no.
	Succeeds func(cluster string) bool
	// OnRecovered, if set, is called when a peer has refused a connection of self with ErrRecovered.
	OnRecovered func(self, peer Identity)
	// PasswordHint is logged when passwords differ, and tells the operator how to fix that.
	PasswordHint string
	// ErrorCode gives the stable code of an error that a handler returned, "" if it has none. If
	// ErrorCode is nil, only the error's own Code method is used.
	ErrorCode func(error) string
	// Files is how many file descriptors the bus shares with the node's storage; 0: any number.
	Files int
}

// Handler answers a call; it must return soon after its context ends, for
// Close waits for it. Its error reaches the caller as a *RemoteError, whose
// code is that of Deps.ErrorCode, or of the error's method `Code() string`, or
// "error".
type Handler func(ctx context.Context, from Identity, body []byte) ([]byte, error)

// Link is one connection of the bus, for CLUSTER LINKS.
type Link struct {
	Outgoing bool // we dialed
	Peer     Identity
	Addr     string // the peer's address
	Channel  Channel
	Since    time.Time
	Sent     uint64 // bytes
	Received uint64 // bytes
}
