package slotmap

import "cmp"

// Which address of a node a client is told.
//
// A node has its own address, at which the other nodes reach it (ClientHost and ClientPortFor).
// Behind NAT clients may need another one, the client address, which the node announces with
// cluster-announce-client-…. Each part that it does not announce is that of its own address. A
// client is told the client address, unless it calls from one of the cluster-inside-networks of the
// node that it asks (config.Cluster.IsInside).
//
// Access is of LevelThird. A node leaves it out until the cluster has that level, and a map below
// that level drops it. So no older node meets it in a map, a change or a list of addresses.

// Access is what only clients need to know of a node. Empty and zero mean that there is none.
type Access struct {
	// The client address: cluster-announce-client-ipv4, -ipv6, -port and -tls-port.
	IPv4    string `json:"ipv4,omitempty"`
	IPv6    string `json:"ipv6,omitempty"`
	Port    int    `json:"port,omitempty"`
	TLSPort int    `json:"tls_port,omitempty"`

	// These have the same numbers inside and outside.
	StandalonePort    int `json:"standalone_port,omitempty"`
	StandaloneTLSPort int `json:"standalone_tls_port,omitempty"`
	SentinelPort      int `json:"sentinel_port,omitempty"`
}

// Client is what decides which addresses a client is told.
type Client struct {
	TLS    bool // it speaks TLS
	IPv6   bool // it is connected over IPv6
	Inside bool // it reaches the nodes at their own addresses
}

// PortKind names the ports of a node that serve one kind of clients.
type PortKind uint8

// The kinds of ports.
const (
	ClusterPort    PortKind = iota // port and tls-port
	StandalonePort                 // standalone-port and standalone-tls-port
	SentinelPort                   // sentinel-port
)

// AddrFor returns where a client reaches a port of the node. The port is 0 if the node has none of
// that kind for the client; for ClusterPort see ClientPortFor.
func (n *Node) AddrFor(c Client, kind PortKind) (host string, port int) {
	a := &n.Access
	host, port = a.IPv4, a.Port
	if c.IPv6 {
		host = a.IPv6
	}
	if c.TLS {
		port = a.TLSPort
	}
	if c.Inside {
		host, port = "", 0
	}
	host = cmp.Or(host, n.ClientHost())
	switch {
	case kind == ClusterPort:
		return host, cmp.Or(port, n.ClientPortFor(c.TLS))
	case kind == SentinelPort:
		return host, a.SentinelPort
	case c.TLS:
		return host, a.StandaloneTLSPort
	}
	return host, a.StandalonePort
}

// AllowedAccess returns a if the cluster's level allows it in the map, else nothing.
func (m *Map) AllowedAccess(a Access) Access {
	if !m.Allows(LevelThird) {
		return Access{}
	}
	return a
}
