package cluster

import (
	"net"
	"net/netip"
	"strconv"

	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Which addresses a client is told: slotmap/access.go has the rule.

// Caller is where a connection comes from.
type Caller struct {
	IP  netip.Addr // invalid if it has none, as on a pipe
	TLS bool
}

// CallerAt returns the caller of a plain connection from a remote address.
func CallerAt(remote net.Addr) Caller {
	if tcp, ok := remote.(*net.TCPAddr); ok {
		return Caller{IP: tcp.AddrPort().Addr().Unmap()}
	}
	return Caller{}
}

// Client returns what kind of client the caller is under a configuration, for Node.AddrFor. A nil
// caller is a plain client outside.
func (c *Caller) Client(cfg *config.Cluster) slotmap.Client {
	if c == nil {
		return slotmap.Client{}
	}
	return slotmap.Client{TLS: c.TLS, IPv6: c.IP.Is6(), Inside: cfg.IsInside(c.IP)}
}

// hasAddress reports whether some kind of client is told that a node is at host and port.
func hasAddress(n *slotmap.Node, host, port string) bool {
	for _, c := range []slotmap.Client{{Inside: true}, {}, {IPv6: true}} {
		for _, c.TLS = range []bool{false, true} {
			ip, number := n.AddrFor(c, slotmap.ClusterPort)
			if (ip == host || n.Hostname == host) && strconv.Itoa(number) == port {
				return true
			}
		}
	}
	return false
}
