package topology

import (
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// forgetRepeatLimit is how long a repeated CLUSTER FORGET of the same node is answered OK:
// redis-cli sends it to every node of the cluster.
const forgetRepeatLimit = 60 * time.Second

// forgotten are the nodes that left the map a short while ago. Groups may still need their votes
// for the change of configuration that removes them.
type forgotten struct {
	mu    sync.Mutex // guards nodes
	nodes map[slotmap.NodeID]formerNode
}

// formerNode is a node as the map had it last.
type formerNode struct {
	*slotmap.Node
	at time.Time
}

// watch records the nodes that leave the map, so that FORGET can be repeated on any node.
func (f *forgotten) watch(before, now *slotmap.Map) {
	for _, node := range before.Nodes() {
		if now.Node(node.ID) == nil {
			f.add(node)
		}
	}
}

func (f *forgotten) add(n *slotmap.Node) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.nodes == nil {
		f.nodes = make(map[slotmap.NodeID]formerNode)
	}
	f.nodes[n.ID] = formerNode{n, time.Now()}
}

// recent returns the nodes that have left within forgetRepeatLimit, and drops the others.
func (f *forgotten) recent() (nodes []*slotmap.Node) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for id, d := range f.nodes {
		if time.Since(d.at) > forgetRepeatLimit {
			delete(f.nodes, id)
		} else {
			nodes = append(nodes, d.Node)
		}
	}
	return nodes
}

// ForgottenNode returns a node that has left the map a short while ago, nil if none has that id.
func (t *Topology) ForgottenNode(id slotmap.NodeID) *slotmap.Node {
	for _, n := range t.ForgottenNodes() {
		if n.ID == id {
			return n
		}
	}
	return nil
}

// ForgottenNodes returns all nodes that have left the map a short while ago.
func (t *Topology) ForgottenNodes() []*slotmap.Node { return t.forgotten.recent() }
