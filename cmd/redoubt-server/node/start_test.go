package node

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/membership"
	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/bus/memnet"
	"github.com/redoubtdb/redoubt/slotmap"
)

// eager is a network on which a peer calls the moment the bus listens.
type eager struct {
	bus.Network
	call func()
}

func (e eager) Listen(addr string) (net.Listener, error) {
	l, err := e.Network.Listen(addr)
	if err == nil {
		e.call()
	}
	return l, err
}

// Peers try to reach a node that is down all the time, so they call in the instant in
// which it comes up, when only half of it stands.
func TestPeerCallsDuringStart(t *testing.T) {
	cfg, _, err := config.Parse([]string{"--port", "7000", "--bind", "a",
		"--protected-mode", "no"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	network, disk := memnet.New(), memstore.New()
	start := func(call func()) *Node {
		disk.Reopen()
		n, err := Start(Deps{
			Storage: disk, Bus: eager{network.Host("a"), call}, Listen: network.Host("a").Listen,
			Logger: slog.New(slog.DiscardHandler),
		}, config.NewLive(cfg))
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	n := start(func() {})
	self := n.identity.OnBus()
	n.Kill()
	peer, err := bus.Open(bus.Deps{
		Network: network.Host("b"), Logger: slog.New(slog.DiscardHandler),
		Self: func() bus.Identity {
			return bus.Identity{Cluster: self.Cluster, Node: "b", Incarnation: "1"}
		},
		Resolve: func(string) (string, error) { return "a:17000", nil },
	}, "b:17000")
	if err != nil {
		t.Fatal(err)
	}
	defer peer.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	for range 20 {
		answered := make(chan error, 1)
		n := start(func() {
			go func() {
				_, err := peer.Call(ctx, self.Node+":"+self.Incarnation, "nothing", nil)
				answered <- err
			}()
			time.Sleep(time.Millisecond) // lets it speak first; without that the test shows less
		})
		if err := <-answered; err == nil {
			t.Error("a method that does not exist was answered")
		}
		n.Kill()
	}
}

// onMapSent has a node pass each of its metaStates that has a map through f.
func onMapSent(n *Node, f func(answer []byte) ([]byte, error)) {
	serve := func(ctx context.Context, from bus.Identity, body []byte) ([]byte, error) {
		answer, err := n.membership.ServeMetaState(ctx, from, body)
		if mapsIn(answer) > 0 {
			return f(answer)
		}
		return answer, err
	}
	n.Bus.Unhandle(membership.MethodMetaState)
	n.Bus.HandleReturning(membership.MethodMetaState, serve)
}

func mapsIn(answer []byte) int { return bytes.Count(answer, []byte(`"nodes":[{`)) }

// addUserAndCrash adds the user "new" while node 5 is down, and then ends all but node 0.
func (c *machines) addUserAndCrash() {
	c.t.Helper()
	c.nodes[5].Kill()
	users := []*slotmap.User{{Name: slotmap.DefaultUser, Rules: "on nopass ~* &* +@all"},
		{Name: "new", Rules: "off"}}
	change := slotmap.ChangeUsers(users, nil, c.nodes[0].Map().Version)
	if _, err := c.nodes[0].topology.Change(c.t.Context(), change); err != nil {
		c.t.Fatal(err)
	}
	for _, n := range c.nodes[1:5] {
		n.Kill()
	}
	time.Sleep(10 * time.Second) // until node 0 knows no leader
}

// Only a map with newer users is of use to a starting node.
func TestStartFetchesOnlyNewUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := formMachines(t)
		var sent atomic.Int32
		onMapSent(c.nodes[0], func(b []byte) ([]byte, error) { sent.Add(1); return b, nil })
		c.nodes[5].Kill()
		time.Sleep(10 * time.Second) // it is marked as failed, so the others' map is newer
		c.start(5)
		c.settle()
		if sent.Load() != 0 {
			t.Error("a map with the same users was sent")
		}
		c.addUserAndCrash()
		c.start(5)
		time.Sleep(membership.StartMapTimeout)
		if c.nodes[5].Map().User("new") == nil {
			t.Error("the new user is unknown")
		}
	})
}
