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
// For the standalone and Sentinel ports a node may announce a host and ports of their own, which
// clients outside are told instead (ForSentinels).
//
// Access is of LevelThird. A node leaves it out until the cluster has that level, and a map below
// that level drops it. So no older node meets it in a map, a change or a list of addresses. The
// same holds for ForSentinels and LevelFourth.

// Access is what only clients need to know of a node. Empty and zero mean that there is none.
type Access struct {
	// The client address: cluster-announce-client-ipv4, -ipv6, -port and -tls-port.
	IPv4    string `json:"ipv4,omitempty"`
	IPv6    string `json:"ipv6,omitempty"`
	Port    int    `json:"port,omitempty"`
	TLSPort int    `json:"tls_port,omitempty"`

	// The ports at which the node listens.
	StandalonePort    int `json:"standalone_port,omitempty"`
	StandaloneTLSPort int `json:"standalone_tls_port,omitempty"`
	SentinelPort      int `json:"sentinel_port,omitempty"`

	ForSentinels ForSentinels `json:"for_sentinels,omitzero"`
}

// ForSentinels is how Sentinel ports shall describe a node. Empty and zero mean: as it is.
type ForSentinels struct {
	Host         string `json:"host,omitempty"`          // replica-announce-ip
	Port         int    `json:"port,omitempty"`          // replica-announce-port
	SentinelPort int    `json:"sentinel_port,omitempty"` // sentinel-announce-port
	Unlisted     bool   `json:"unlisted,omitempty"`      // replica-announced no
}

// HasStandalonePort reports whether the node has one, with or without TLS.
func (a *Access) HasStandalonePort() bool {
	return a.StandalonePort != 0 || a.StandaloneTLSPort != 0
}

// AnnouncedFor returns the host and the ports that a client is told instead of the node's own.
func (a *Access) AnnouncedFor(c Client) ForSentinels {
	if c.Inside {
		return ForSentinels{}
	}
	return a.ForSentinels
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
	if kind == ClusterPort {
		return host, cmp.Or(port, n.ClientPortFor(c.TLS))
	}
	told := a.AnnouncedFor(c)
	switch {
	case kind == SentinelPort:
		port, told.Port = a.SentinelPort, told.SentinelPort
	case c.TLS:
		port = a.StandaloneTLSPort
	default:
		port = a.StandalonePort
	}
	if port != 0 {
		port = cmp.Or(told.Port, port)
	}
	return cmp.Or(told.Host, host), port
}

// AllowedAccess returns as much of a as the cluster's level allows in the map.
func (m *Map) AllowedAccess(a Access) Access {
	if !m.Allows(LevelThird) {
		return Access{}
	}
	if !m.Allows(LevelFourth) {
		a.ForSentinels = ForSentinels{}
	}
	return a
}
