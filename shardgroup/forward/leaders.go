package forward

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// methodLeads asks a node whether it leads a group, later than some leader. The body is: group,
// generation, term. The answer is one byte as soon as it does, or empty after pollLimit.
const methodLeads = "forward.leads"

const (
	pollLimit    = 250 * time.Millisecond
	pollInterval = 2 * time.Millisecond
	// searchLimit is how long a search asks the members that the map had at its start, unless the
	// node time-out is longer.
	searchLimit = 4 * pollLimit
)

var errNoLeader = errors.New("no member leads")

// leader names the leader of a group for one term.
type leader struct{ generation, term uint64 }

func (a leader) after(b leader) bool {
	return a.generation > b.generation || a.generation == b.generation && a.term > b.term
}

// findLeader asks all members of a group at once, and returns the first that says it leads in a
// later generation or term than the leader before.
func (p *Proxy) findLeader(
	ctx context.Context, group slotmap.GroupID, before leader,
) (*slotmap.Node, error) {
	m := p.dep.Map()
	g := m.Group(group)
	if g == nil {
		return nil, errNoLeader
	}
	if before.generation < g.Generation {
		before = leader{generation: g.Generation}
	}
	var askers sync.WaitGroup
	defer askers.Wait()
	ctx, cancel := context.WithTimeout(ctx, max(searchLimit, p.dep.NodeTimeout()))
	defer cancel()
	found := make(chan *slotmap.Node, len(g.Members))
	body := appendNumbers(appendString(nil, string(group)), before.generation, before.term)
	for _, id := range g.Members {
		askers.Go(func() {
			for node := m.Node(id); ctx.Err() == nil; {
				answer, err := p.askLeads(ctx, node, body)
				if len(answer) > 0 {
					found <- node
					return
				}
				if err != nil {
					sleep(ctx, tickInterval)
				}
			}
		})
	}
	select {
	case node := <-found:
		return node, nil
	case <-ctx.Done():
		return nil, errNoLeader
	}
}

func (p *Proxy) askLeads(ctx context.Context, node *slotmap.Node, body []byte) ([]byte, error) {
	if node.ID == p.dep.Self() {
		return p.serveLeads(ctx, bus.Identity{}, body)
	}
	return p.dep.Bus.Call(ctx, node.ServerID(), methodLeads, body)
}

func (p *Proxy) serveLeads(ctx context.Context, _ bus.Identity, body []byte) ([]byte, error) {
	d := decoder{rest: body}
	group, before := slotmap.GroupID(d.bytes()), leader{d.number(), d.number()}
	if err := d.end(); err != nil {
		return nil, err
	}
	for range pollLimit / pollInterval {
		if g := p.dep.Member(); g != nil && g.ID() == group && g.Leading() &&
			(leader{g.Generation(), g.Replica().Term()}).after(before) {
			return []byte{1}, nil
		}
		if !sleep(ctx, pollInterval) {
			break
		}
	}
	return nil, nil
}
