package proc

import (
	"cmp"
	"net"
	"strconv"

	"github.com/redoubtdb/redoubt/jepsen/ports"
	"github.com/redoubtdb/redoubt/resp/client"
)

// StandaloneAddr is the address of node i's standalone port (Cluster.Standalone). No proxy of a
// Network stands before it.
func (c *Cluster) StandaloneAddr(i int) string {
	return net.JoinHostPort(c.nodes[i].host, c.nodes[i].portAt(ports.Standalone))
}

// SentinelAddr is the same for its Sentinel port (Cluster.Sentinel).
func (c *Cluster) SentinelAddr(i int) string {
	return net.JoinHostPort(c.nodes[i].host, c.nodes[i].portAt(ports.Sentinel))
}

// HTTPAddr is the same for its http-port (Cluster.HTTP).
func (c *Cluster) HTTPAddr(i int) string {
	return net.JoinHostPort(c.nodes[i].host, c.nodes[i].portAt(ports.HTTP))
}

// CallStandalone runs one command on the standalone port of node i.
func (c *Cluster) CallStandalone(i int, words ...string) client.Reply {
	return call(c.StandaloneAddr(i), words)
}

// furtherPorts returns the directives that open those ports on node i.
func (c *Cluster) furtherPorts(i int) (args []string) {
	if c.Standalone {
		args = append(args, "--standalone-port", c.nodes[i].portAt(ports.Standalone))
	}
	if c.Sentinel {
		args = append(args, "--sentinel-port", c.nodes[i].portAt(ports.Sentinel))
	}
	if c.HTTP {
		args = append(args, "--http-port", c.nodes[i].portAt(ports.HTTP))
	}
	return args
}

func (p *process) portAt(offset int) string { return strconv.Itoa(cmp.Or(p.own, p.port) + offset) }
