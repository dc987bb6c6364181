package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/redoubtdb/redoubt/resp/server"
	"github.com/redoubtdb/redoubt/resp/server/certs"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
)

const (
	busPortOffset = 10000 // is added to the client port to make the bus port
	maxPort       = 65535
)

// Probe reports whether the addresses that a node will listen on are free, and the certificates
// right, so that a start which cannot succeed is refused before it has made a data directory or an
// identity.
func Probe(listen func(addr string) (net.Listener, error), cfg *config.Live) error {
	c := cfg.Load()
	if port := c.Cluster.BusPort; port > maxPort {
		return fmt.Errorf("the cluster bus would have port %d, which does not exist: "+
			"set cluster-port, or a port up to %d", port, maxPort-busPortOffset)
	}
	if err := certs.Check(&c.TLS); err != nil {
		return err
	}
	if err := probe(listen, busListenAddr(c)); err != nil {
		return fmt.Errorf("opening the cluster bus (port + 10000, unless cluster-port says where): %w",
			err)
	}
	clients := append(clientListenAddrs(c, c.Network.Port), clientListenAddrs(c, c.TLS.Port)...)
	for _, addr := range clients {
		if err := probe(listen, addr.addr); err != nil && !addr.optional {
			return fmt.Errorf("listening for clients on %s: %w", addr.addr, err)
		}
	}
	return nil
}

func probe(listen func(addr string) (net.Listener, error), addr string) error {
	l, err := listen(addr)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("%w: another process has this port, so choose another one", err)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("%w: bind has to name an address of this machine", err)
	case err != nil:
		return err
	}
	return l.Close()
}

type listenAddr struct {
	addr     string
	optional bool
}

func (a listenAddr) host() string {
	host, _, _ := net.SplitHostPort(a.addr)
	return host
}

func (a listenAddr) isName() bool { return a.host() != "" && net.ParseIP(a.host()) == nil }

// listenerIP returns the IP address of l, or nil.
func listenerIP(l net.Listener) net.IP {
	host, _, _ := net.SplitHostPort(l.Addr().String())
	return net.ParseIP(host)
}

// clientListenAddrs returns the addresses of bind with a port, none if the port is 0. "*" stands
// for every address of both families, so that "::*" beside it adds nothing.
func clientListenAddrs(c *config.Config, number int) (out []listenAddr) {
	if number == 0 {
		return nil
	}
	port := strconv.Itoa(number)
	all := listenAddr{addr: net.JoinHostPort("", port)}
	for _, b := range c.Network.Bind {
		host, optional := strings.CutPrefix(b, "-")
		switch host {
		case "*":
			return []listenAddr{all}
		case "::*":
			host = "::"
		}
		out = append(out, listenAddr{addr: net.JoinHostPort(host, port), optional: optional})
	}
	if len(out) == 0 {
		return []listenAddr{all}
	}
	return out
}

// listen opens addresses for clients. They wait in the listener's queue until ready is closed.
func (n *Node) listen(
	addrs []listenAddr, ready <-chan struct{}, serve func(net.Listener) error,
) error {
	accept := func(l net.Listener) {
		<-ready
		if n.Err() != nil { // it may just have learned that it was replaced
			_ = l.Close()
			return
		}
		if err := serve(l); err != nil && !errors.Is(err, server.ErrClosed) {
			n.fail(fmt.Errorf("serving clients: %w", err))
		}
	}
	for _, addr := range addrs {
		l, err := n.dep.Listen(addr.addr)
		if err != nil && addr.optional {
			n.log.Warn("an optional address is not available", "address", addr.addr, "error", err)
		} else if err != nil {
			return fmt.Errorf("listening for clients on %s: %w", addr.addr, err)
		}
		n.wg.Go(func() {
			if err != nil {
				if l = n.listenLater(addr.addr); l == nil {
					return
				}
			}
			if ip := listenerIP(l); addr.isName() && ip.IsGlobalUnicast() {
				n.wg.Go(func() { n.followName(addr.addr, ip, accept) })
			}
			accept(l)
		})
	}
	return nil
}

// listenLater tries an optional address until it is open, or returns nil when the node stops. The
// bus answers there as soon as the machine has it, so clients may be sent to that address.
func (n *Node) listenLater(addr string) net.Listener {
	for sleep(n.ctx, time.Second) {
		if l, err := n.dep.Listen(addr); err == nil {
			n.log.Info("an optional address is available now", "address", addr)
			return l
		}
	}
	return nil
}

// followName listens on a name of bind again whenever the machine has lost all addresses at which
// that name is open. The bus may answer at the new address, and then clients are sent there. The
// former listeners stay, since their addresses may come back.
func (n *Node) followName(addr string, first net.IP, accept func(net.Listener)) {
	n.bound.add(first)
	present := func(ip net.IP) bool { return !lacks(n.dep.Bus, ip.String()) }
	for open := []net.IP{first}; sleep(n.ctx, time.Second); {
		if slices.ContainsFunc(open, present) {
			continue
		}
		if l, err := n.dep.Listen(addr); err == nil {
			ip := listenerIP(l)
			n.log.Info("a name in bind has a new address", "name", addr, "address", ip)
			open = append(open, ip)
			n.bound.add(ip)
			n.wg.Go(func() { accept(l) })
		}
	}
}

// busListenAddr is the first bind address with the bus port; all addresses if bind has several, and
// not only loopback ones (isBound).
func busListenAddr(c *config.Config) string {
	addrs := clientListenAddrs(c, c.Cluster.BusPort)
	host := addrs[0].host()
	if len(addrs) > 1 && !allLoopback(addrs) {
		host = ""
	}
	return net.JoinHostPort(host, strconv.Itoa(c.Cluster.BusPort))
}

// furtherBusAddrs returns the addresses of bind that busListenAddr does not cover. Only MEET needs
// them: the node is known by the first one.
func furtherBusAddrs(c *config.Config) []listenAddr {
	if addrs := clientListenAddrs(c, c.Cluster.BusPort); allLoopback(addrs) {
		return addrs[1:]
	}
	return nil
}

// boundAddrs holds the IP addresses that bind stands for. Names are looked up only to open
// listeners, so that a running node does not depend on DNS.
type boundAddrs struct {
	mu  sync.Mutex // guards ips
	ips []net.IP
}

// lookUp adds the addresses that bind has at the start.
func (b *boundAddrs) lookUp(ctx context.Context, c *config.Config) {
	addrs := clientListenAddrs(c, c.Cluster.BusPort)
	if len(addrs) == 1 {
		return // isBound does not need it
	}
	for _, a := range addrs {
		found, _ := net.DefaultResolver.LookupIPAddr(ctx, a.host()) // the listener reports errors
		for _, f := range found {
			b.add(f.IP)
		}
	}
}

func (b *boundAddrs) add(ip net.IP) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.ips = append(b.ips, ip)
}

func (b *boundAddrs) covers(called net.IP) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.ContainsFunc(b.ips, func(ip net.IP) bool {
		return ip.Equal(called) || ip.IsUnspecified() && (ip.To4() == nil) == (called.To4() == nil)
	})
}

// isBound reports whether bind names the address at which the bus was called.
func (p *process) isBound(host string) bool {
	if c := p.config.Load(); len(clientListenAddrs(c, c.Cluster.BusPort)) == 1 {
		return true // the bus listens there only
	}
	host, _, _ = strings.Cut(host, "%") // the zone of an IPv6 address
	return p.bound.covers(net.ParseIP(host))
}

// mayBind reports whether bind may cover the IP address host. It looks up no names.
func mayBind(c *config.Config, host string) bool {
	return slices.ContainsFunc(clientListenAddrs(c, c.Cluster.BusPort), func(a listenAddr) bool {
		if ip := net.ParseIP(a.host()); ip != nil && !ip.IsUnspecified() && !isLoopbackHost(host) {
			return ip.Equal(net.ParseIP(host))
		}
		return !otherFamily(a.host(), host) && (!isLoopbackHost(a.host()) || isLoopbackHost(host))
	})
}

// otherFamily reports whether one host is an IPv4 address and the other an IPv6 address.
func otherFamily(a, b string) bool {
	x, y := net.ParseIP(a), net.ParseIP(b)
	return x != nil && y != nil && (x.To4() == nil) != (y.To4() == nil)
}

// allLoopback reports whether every address is reachable on this machine only.
func allLoopback(addrs []listenAddr) bool {
	return !slices.ContainsFunc(addrs, func(a listenAddr) bool { return !isLoopbackHost(a.host()) })
}

func isLoopbackHost(host string) bool {
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}

// boundHost returns this node's address as bind determines it: the first one, skipping optional
// ones that the machine lacks. It is "" for a wildcard, and for a loopback address beside others,
// since the peers may be on this machine or on another one.
func boundHost(c *config.Config, network bus.Network) string {
	addrs := clientListenAddrs(c, c.Cluster.BusPort)
	onlyLoopback := allLoopback(addrs)
	for len(addrs) > 1 && addrs[0].optional && lacks(network, addrs[0].host()) {
		addrs = addrs[1:]
	}
	host := addrs[0].host()
	if net.ParseIP(host).IsUnspecified() || isLoopbackHost(host) && !onlyLoopback {
		return ""
	}
	return host
}

// listenedHost returns host if bind covers it. Otherwise it returns the first address of bind that
// other machines can call, if there is one.
func (p *process) listenedHost(host string) string {
	if isLoopbackHost(host) || p.isBound(host) {
		return host
	}
	c := p.config.Load()
	for _, a := range clientListenAddrs(c, c.Cluster.BusPort) {
		other := a.host()
		if !isLoopbackHost(other) && !net.ParseIP(other).IsUnspecified() && !lacks(p.dep.Bus, other) {
			return other
		}
	}
	return host
}

// addressChecker is a network that knows the addresses of its machine.
type addressChecker interface{ HasAddress(host string) bool }

// lacks reports whether the machine is known not to have an address.
func lacks(network bus.Network, host string) bool {
	checker, ok := network.(addressChecker)
	return ok && !checker.HasAddress(host)
}
