package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"syscall"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/metaraft/topology"
	"github.com/redoubtdb/redoubt/resp/server"
	"github.com/redoubtdb/redoubt/resp/server/bind"
	"github.com/redoubtdb/redoubt/resp/server/certs"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
)

// A node's ports are the bus, the cluster port and the standalone port, those two plain or with
// TLS, and the Sentinel port. Package bind decides at which addresses they are open. The unix
// socket serves as port does: as the cluster port, or with cluster-enabled no as a standalone one.

const maxPort = 65535

// Probe reports whether the addresses that a node will listen on are free, and the certificates
// right, so that a start which cannot succeed is refused before it has made a data directory or an
// identity.
func Probe(network bus.Network, c *config.Config) error {
	if port := busPort(c); port > maxPort {
		return fmt.Errorf("the cluster bus would have port %d, which does not exist: "+
			"set cluster-port, or a port up to %d", port, maxPort-topology.BusPortOffset)
	}
	if err := certs.Check(&c.TLS); err != nil {
		return err
	}
	ports, err := newPorts(context.Background(), network, c, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	try := func(addr string) error { return probe(network, addr) }
	if err := ports.Open(busPort(c), try); err != nil {
		return fmt.Errorf("opening the cluster bus (port + 10000, unless cluster-port says where): %w",
			err)
	}
	for _, port := range []int{
		c.Network.Port, c.TLS.Port, c.Standalone.Port, c.Standalone.TLSPort, c.Standalone.SentinelPort,
	} {
		if err := ports.Open(port, try); err != nil {
			return fmt.Errorf("listening for clients: %w", err)
		}
	}
	return withUnixSocket(c, net.Listener.Close)
}

// withUnixSocket opens the unix socket and calls use, if there is to be one.
func withUnixSocket(c *config.Config, use func(net.Listener) error) error {
	if c.Network.UnixSocket == "" {
		return nil
	}
	l, err := bind.Unix(c.Network.UnixSocket, c.Network.UnixSocketPerm, c.Network.UnixSocketGroup)
	if err != nil {
		return fmt.Errorf("listening for clients: %w", err)
	}
	return use(l)
}

// busPort returns the port at which the bus listens; 0: none (alone.go).
func busPort(c *config.Config) int {
	if c.Standalone.Alone {
		return 0
	}
	return c.Cluster.BusPort
}

func probe(network bus.Network, addr string) error {
	l, err := network.Listen(addr)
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

func newPorts(
	ctx context.Context, network bus.Network, c *config.Config, log *slog.Logger,
) (*bind.Ports, error) {
	ports, err := bind.New(ctx, c.Network.Bind, machine{network}, log)
	if err != nil {
		return nil, fmt.Errorf("a name in bind: %w", err)
	}
	return ports, nil
}

// Frontend returns the frontend, or nil while it does not know the cluster's users yet.
func (n *Node) Frontend() *server.Server { return n.frontend.Load() }

// openClientPorts opens the ports that the frontend serves.
func (n *Node) openClientPorts(ready <-chan struct{}) error {
	c, s := n.Config.Load(), n.server
	plain, tls, unix := c.Network.Port, c.TLS.Port, s.Serve
	if c.Standalone.Alone { // they are its standalone ports
		plain, tls, unix = 0, 0, s.ServeStandalone
	}
	for _, p := range []struct {
		port  int
		serve func(net.Listener) error
	}{
		{plain, s.Serve}, {tls, s.ServeTLS},
		{c.Standalone.Port, s.ServeStandalone}, {c.Standalone.TLSPort, s.ServeStandaloneTLS},
		{c.Standalone.SentinelPort, s.ServeSentinel},
	} {
		if err := n.openClientPort(p.port, ready, p.serve); err != nil {
			return err
		}
	}
	return withUnixSocket(c, func(l net.Listener) error {
		n.Goroutines.Go(func() { n.accept(l, ready, unix) })
		return nil
	})
}

// openClientPort opens a port for clients.
func (n *Node) openClientPort(
	port int, ready <-chan struct{}, serve func(net.Listener) error,
) error {
	return n.Ports.Open(port, func(addr string) error {
		l, err := n.Deps.Listen(addr)
		if err != nil {
			return fmt.Errorf("listening for clients: %w", err)
		}
		n.Goroutines.Go(func() { n.accept(l, ready, serve) })
		return nil
	})
}

// accept serves the clients of a listener. They wait in its queue until ready is closed.
func (n *Node) accept(l net.Listener, ready <-chan struct{}, serve func(net.Listener) error) {
	<-ready
	if n.Err() != nil || n.Ctx.Err() != nil { // it may just have learned that it was replaced
		_ = l.Close()
		return
	}
	if err := serve(l); err != nil && !errors.Is(err, server.ErrClosed) {
		n.Fail(fmt.Errorf("serving clients: %w", err))
	}
}

var _ bind.Machine = bus.TCPNetwork{}

// machine makes a bind.Machine of any network. In a simulated one a name is an address.
type machine struct{ network bus.Network }

func (m machine) HasAddress(host string) bool { return !topology.Lacks(m.network, host) }

func (m machine) LookUp(ctx context.Context, name string) (string, error) {
	if full, ok := m.network.(bind.Machine); ok {
		return full.LookUp(ctx, name)
	}
	return name, nil
}

// portsLoop opens the ports at addresses that come later, until the node stops.
func (n *Node) portsLoop() {
	for process.Sleep(n.Ctx, replica.UntilAligned(time.Second)) {
		n.Ports.Refresh(n.Ctx)
	}
}
