package proc

import (
	"context"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Network joins the nodes of a cluster (NewOn). The way from any node to any other one can be
// disturbed, while clients reach all of them. It is Machines, or Proxies where this process may not
// have network namespaces.
type Network interface {
	// Ways returns the links between the nodes.
	Ways() *Links
	// Dial connects to an address as node from does.
	Dial(ctx context.Context, from int, addr string) (net.Conn, error)
	Close() error

	node(i int) *process // without a directory
}

// NewNetwork joins n nodes in the best way that this process can. The seed decides which packets
// are lost or late where a Link has Loss or Delay.
func NewNetwork(n int, seed uint64) (Network, error) {
	if OwnNetwork() {
		return ownMachines(n, seed)
	}
	return newProxies(n, seed)
}

// TryNetwork finds out whether NewNetwork works here.
func TryNetwork() error {
	if OwnNetwork() {
		return nil
	}
	return tryProxies()
}

// Link is what the way from one node to another is like. The zero value is one without faults.
type Link struct {
	Cut   bool
	Loss  float64       // share of the packets
	Twice float64       // share of them that arrive twice
	Delay time.Duration // on the average; they vary by half, so some overtake others
}

// delay draws how long one packet takes.
func (l Link) delay(chance *rand.Rand) time.Duration {
	return l.Delay/2 + time.Duration(chance.Int64N(int64(l.Delay)+1))
}

// packetSize is the most that is read from a sender at once.
const packetSize = 16 << 10

// Links are the ways from each node to each other one, and from and to this process, whose number
// follows theirs.
type Links struct {
	seed uint64

	mu   sync.RWMutex  // guards what follows
	ways [][]Link      // from, to
	news chan struct{} // closed when a way changes

	changed atomic.Int64 // packets that did not arrive as they should
}

func newLinks(nodes int, seed uint64) *Links {
	l := &Links{seed: seed, news: make(chan struct{})}
	for range nodes + 1 {
		l.ways = append(l.ways, make([]Link, nodes+1))
	}
	return l
}

// Ways implements Network for the types that embed Links.
func (l *Links) Ways() *Links { return l }

// Len is the number of nodes.
func (l *Links) Len() int { return len(l.ways) - 1 }

// way is what a way is like; news is closed when that may have changed.
func (l *Links) way(from, to int) (is Link, news <-chan struct{}) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.ways[from][to], l.news
}

// Set says what the way from some nodes to others is like from now on. One that is cut stays so
// until Heal.
func (l *Links) Set(from, to []int, is Link) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, a := range from {
		for _, b := range to {
			if a != b && !l.ways[a][b].Cut {
				l.ways[a][b] = is
			}
		}
	}
	l.tell()
}

// tell wakes those who wait for news. The lock is held.
func (l *Links) tell() {
	close(l.news)
	l.news = make(chan struct{})
}

// Heal makes all ways whole.
func (l *Links) Heal() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, row := range l.ways {
		clear(row)
	}
	l.tell()
}

// Cut separates some nodes from all others, in both directions. Clients go on reaching all of them,
// since this process is on neither side.
func (l *Links) Cut(which ...int) { l.Separate(which, l.Others(which...)) }

// Separate cuts the ways between two sets of nodes, in both directions.
func (l *Links) Separate(some, others []int) {
	l.Set(some, others, Link{Cut: true})
	l.Set(others, some, Link{Cut: true})
}

// Others are the nodes that are not named.
func (l *Links) Others(which ...int) (rest []int) {
	for i := range l.Len() {
		if !slices.Contains(which, i) {
			rest = append(rest, i)
		}
	}
	return rest
}

// Changed counts the packets that did not arrive as they should.
func (l *Links) Changed() int64 { return l.changed.Load() }
