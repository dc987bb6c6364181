// Package form makes one cluster of nodes that are alone, by the commands that redis-cli --cluster
// create sends. It serves for redis-server's nodes too, and for one or two masters, which redis-cli
// refuses.
//
// Benchmarks and test fixtures form their clusters with it, with two exceptions. proc.Cluster.Form
// runs the real redis-cli, to prove that redis-cli works. The tests of package node call the nodes'
// methods, without RESP. Tests of joining itself send their own commands. redoubt-cluster create,
// which places members and can be repeated, takes only Share from here.
package form

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Call sends a command to a node, by number, and returns the reply as a text. An error reply is an
// error.
type Call func(node int, words ...string) (string, error)

// Plan says what the nodes shall become. The first ones are masters, the others their replicas in
// turn.
type Plan struct {
	Nodes, Masters int
	Empty          int // so many masters, the last ones, get no slots

	// Share, if set, divides the slots in place of the function Share.
	Share func(master, masters int) (first, end int)
	// NoEpochs leaves out SET-CONFIG-EPOCH, which Redoubt's nodes do not need.
	NoEpochs bool

	Call Call
	// Address returns where other nodes find a node: ip, port, and the port of its bus unless that
	// is 10000 above.
	Address func(node int) []string
	// Await repeats f until it succeeds, or gives up. node is 0 while the nodes meet, and then each
	// node that is to become a replica.
	Await func(node int, f func() error) error
}

// Share returns the first slot of a master, and the one behind its last, rounded as redis-cli does.
func Share(master, masters int) (first, end int) {
	begins := func(i int) int { return (2*slotmap.SlotCount*i + masters) / (2 * masters) }
	return begins(master), begins(master + 1)
}

// Make gives the masters their slots, lets everybody meet the first node, and makes the rest
// replicas. The cluster may take a moment longer to serve.
func (p *Plan) Make() error {
	share := p.Share
	if share == nil {
		share = Share
	}
	for i := range p.Masters - p.Empty {
		first, end := share(i, p.Masters-p.Empty)
		_, err := p.Call(i, "CLUSTER", "ADDSLOTSRANGE", strconv.Itoa(first), strconv.Itoa(end-1))
		if err != nil {
			return err
		}
	}
	if err := p.meet(); err != nil {
		return err
	}
	for i := p.Masters; i < p.Nodes; i++ {
		master, err := p.Call(i%p.Masters, "CLUSTER", "MYID")
		if err != nil {
			return err
		}
		err = p.Await(i, func() error {
			_, err := p.Call(i, "CLUSTER", "REPLICATE", master)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// meet introduces every node to the first and waits until all know all. Each has a config epoch of
// its own before: redis-server has no other way to part two that claim the same.
func (p *Plan) meet() error {
	for i := 0; i < p.Nodes && !p.NoEpochs; i++ {
		if _, err := p.Call(i, "CLUSTER", "SET-CONFIG-EPOCH", strconv.Itoa(i+1)); err != nil {
			return err
		}
	}
	for i := 1; i < p.Nodes; i++ {
		words := append([]string{"CLUSTER", "MEET"}, p.Address(0)...)
		if _, err := p.Call(i, words...); err != nil {
			return err
		}
	}
	return p.Await(0, func() error {
		for i := range p.Nodes {
			if err := Knows(p.Call, i, p.Nodes); err != nil {
				return err
			}
		}
		return nil
	})
}

// Knows returns an error unless a node knows so many nodes, itself included.
func Knows(call Call, node, nodes int) error {
	info, err := call(node, "CLUSTER", "INFO")
	if err != nil {
		return err
	}
	_, rest, _ := strings.Cut(info, "cluster_known_nodes:")
	if known, _, _ := strings.Cut(rest, "\r\n"); known != strconv.Itoa(nodes) {
		return fmt.Errorf("node %d knows %s of %d nodes", node, known, nodes)
	}
	return nil
}
