package sim

import (
	"context"
	"net"
	"strconv"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/bus/memnet"
)

// StandalonePort is where nodes that have the arguments of Standalone are a standalone Redis.
const StandalonePort = 6379

// Standalone returns the arguments that open a node's standalone port, followed by more.
func Standalone(more ...string) []string {
	return append([]string{"--standalone-port", strconv.Itoa(StandalonePort)}, more...)
}

// StandaloneAddr is where clients reach the standalone port of host i.
func (c *Cluster) StandaloneAddr(i int) string {
	return net.JoinHostPort(c.Name(i), strconv.Itoa(StandalonePort))
}

// OpenStandalone connects to the standalone port of host i. The connection follows no redirect and
// repeats nothing, and waits so long for each answer.
func (c *Cluster) OpenStandalone(i int, timeout time.Duration) (*client.Conn, error) {
	return client.Open(context.Background(), c.Dial, c.StandaloneAddr(i), timeout)
}

// Batches returns how many batches across groups the running nodes have brought to their end.
func (c *Cluster) Batches() (sum int) {
	for _, h := range c.Running() {
		n, _ := strconv.Atoi(c.Info(h, "cross_batches", "INFO", "everything"))
		sum += n
	}
	return sum
}

// Tunnels returns the connections over which one host forwards commands to another.
func (c *Cluster) Tunnels(proxy, leader int) []memnet.Conn {
	return c.Net.Dialed(c.Name(proxy), c.Name(leader), func(first []byte) bool {
		ch, ok := bus.ChannelOf(first)
		return ok && ch.Kind == bus.KindTunnel
	})
}
