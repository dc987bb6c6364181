package node

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/resp/server"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
)

// A frontend asks all other nodes at once, and goes on with the answers that come in time. A node
// that misses the time is silent: nobody asks it until it has answered a probe. So a dead node
// costs one short wait, long before the map shows it as failed.

const (
	askTimeout = 500 * time.Millisecond
	probePause = 100 * time.Millisecond

	// methodProbe has no handler: any answer will do, also bus.ErrNoMethod.
	methodProbe = "node.probe"
)

// silentNodes has the server ids of the silent nodes as its keys. Each has a goroutine that probes.
type silentNodes = sync.Map

// Handle implements server.Peers.
func (p *peers) Handle(name string, h server.CallHandler) {
	p.Bus.Handle(name, func(ctx context.Context, _ bus.Identity, body []byte) ([]byte, error) {
		return h(ctx, body)
	})
}

// Ask implements server.Peers.
func (p *peers) Ask(ctx context.Context, name string, body []byte) [][]byte {
	deadline := time.Now().Add(askTimeout)
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	nodes := p.topology.Map().Nodes()
	answers := make([][]byte, len(nodes))
	var calls sync.WaitGroup
	for i, n := range nodes {
		id := n.ServerID()
		if _, silent := p.silent.Load(id); silent || n.ID == p.topology.Self() {
			continue
		}
		calls.Go(func() {
			answer, err := p.Bus.Call(ctx, id, name, body)
			if err == nil {
				answers[i] = answer
			} else if !time.Now().Before(deadline) {
				p.noteSilent(id)
			}
		})
	}
	calls.Wait()
	return slices.DeleteFunc(answers, func(answer []byte) bool { return answer == nil })
}

// noteSilent keeps a node from being asked until it answers, or has left the map.
func (p *peers) noteSilent(serverID string) {
	if _, known := p.silent.LoadOrStore(serverID, true); known {
		return
	}
	p.Background(func() {
		defer p.silent.Delete(serverID)
		for p.Ctx.Err() == nil && p.topology.Map().ByServerID(serverID) != nil && !p.probe(serverID) {
			process.Sleep(p.Ctx, probePause)
		}
	})
}

// probe reports whether a node answers in time.
func (p *peers) probe(serverID string) bool {
	ctx, cancel := context.WithTimeout(p.Ctx, askTimeout)
	defer cancel()
	_, err := p.Bus.Call(ctx, serverID, methodProbe, nil)
	return errors.Is(err, bus.ErrNoMethod)
}
