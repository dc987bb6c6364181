package node

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/bus/memnet"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Protected mode lets strangers of this machine in, and others only where there is a password.
func TestAdmitStranger(t *testing.T) {
	for _, c := range []struct {
		args, remote string
		admitted     bool
	}{
		{"", "127.0.0.1:1", true},
		{"", "[::1]:1", true},
		{"", "127.0.0.6:1", false},
		{"", "192.0.2.1:1", false},
		{"", "", false},
		{"--protected-mode no", "192.0.2.1:1", true},
		{"--requirepass x", "192.0.2.1:1", true},
		{"--masterauth x", "192.0.2.1:1", true},
	} {
		cfg, _, err := config.Parse(strings.Fields(c.args), nil)
		if err != nil {
			t.Fatal(err)
		}
		p := &process{config: config.NewLive(cfg)}
		if err := p.admitStranger(busAddr(c.remote)); (err == nil) != c.admitted {
			t.Errorf("%q, from %q: %v", c.args, c.remote, err)
		}
	}
}

// The cluster's key can be read by the joiner alone, and only where the passwords are equal.
func TestWelcome(t *testing.T) {
	m := slotmap.NewMap("c", slotmap.Node{ID: "self", Incarnation: "1"}, slotmap.Group{ID: "g"})
	joiner := newKeyPair()
	answer, err := sealJoinAnswer(m, "the key", joiner.PublicKey().Bytes(), "password")
	if err != nil {
		t.Fatal(err)
	}
	if bytes.Contains(answer, []byte("the key")) {
		t.Error("the key can be read on the wire")
	}
	if got, key, err := openJoinAnswer(answer, joiner, "password"); err != nil || key != "the key" ||
		got.ClusterID != "c" {
		t.Errorf("the joiner reads %q, %v", key, err)
	}
	if _, key, err := openJoinAnswer(answer, joiner, "guess"); err == nil {
		t.Errorf("with another password it reads %q", key)
	}
	if _, key, err := openJoinAnswer(answer, newKeyPair(), "password"); err == nil {
		t.Errorf("somebody else reads %q", key)
	}
	changed := bytes.Replace(answer, []byte("self"), []byte("them"), 1)
	if _, key, err := openJoinAnswer(changed, joiner, "password"); err == nil {
		t.Errorf("with a map that was changed on the way it reads %q", key)
	}
	if _, err := sealJoinAnswer(m, "the key", nil, "password"); err == nil {
		t.Error("a request without a public key was answered")
	}
}

// A node that comes under an older incarnation than the map's, or that the map does not know,
// reaches no data group; the metadata channel tells it what it has missed.
func TestAdmit(t *testing.T) {
	m := slotmap.NewMap("c", slotmap.Node{ID: "self", Incarnation: "1"}, slotmap.Group{ID: "g"})
	m = apply(t, m,
		slotmap.AddNode(slotmap.Node{ID: "peer", Incarnation: "2"}, slotmap.Group{ID: "h"}, nil, 0, 0))
	known := newTopology(m, nil, nil)
	for _, c := range []struct {
		node, incarnation string
		admitted          string // the kinds of channels
	}{
		{"peer", "2", "mgwr"}, {"peer", "1", "m"}, {"peer", "3", "m"}, {"nobody", "1", "mr"},
	} {
		for _, kind := range []byte{bus.KindMeta, bus.KindGroup, bus.KindWitness, bus.KindRPC} {
			err := known.admit(bus.Identity{Cluster: "c", Node: c.node, Incarnation: c.incarnation},
				bus.Channel{Kind: kind, Group: "g"})
			if (err == nil) != strings.ContainsRune(c.admitted, rune(kind)) {
				t.Errorf("%s:%s on channel %c: %v", c.node, c.incarnation, kind, err)
			}
		}
	}
}

// A machine has a public address and a private one, and only bind keeps strangers out. At an
// address that bind does not name, neither the bus nor the client port answers.
func TestNobodyJoinsPastBind(t *testing.T) {
	for bind, joins := range map[string]bool{
		"127.0.0.1 10.0.0.1":    false,
		"127.0.0.1 -::*":        false,
		"127.0.0.1 203.0.113.1": true,
		"0.0.0.0 -::1":          true,
	} {
		synctest.Test(t, func(t *testing.T) {
			network := memnet.New()
			public := network.Host("203.0.113.1")
			n := startOn(t, public, public, memstore.New(),
				append([]string{"--port", "7000", "--bind"}, strings.Fields(bind)...)...)
			defer n.Kill()
			stranger := startWithLoopback(t, network, "203.0.113.2", "7000")
			defer stranger.Kill()
			err := stranger.membership.Meet(t.Context(), "203.0.113.1", 7000, 0)
			time.Sleep(10 * time.Second) // virtual; the meeting comes to its end
			if joined := len(n.Map().Nodes()) == 2; joined != joins || joins && err != nil {
				t.Errorf("bind %s: joined is %v, and MEET answers %v", bind, joined, err)
			}
			for _, addr := range []string{"203.0.113.1:7000", "203.0.113.1:17000"} {
				if open := accepts(t, public, addr); open != joins {
					t.Errorf("bind %s: %s is open: %v", bind, addr, open)
				}
			}
		})
	}
}

// A portion that names no request is refused, and does not end the process.
func TestPortionWithoutToken(t *testing.T) {
	ms := &membership{}
	if _, err := ms.servePortion(t.Context(), bus.Identity{}, []byte("{}")); err == nil {
		t.Error("it was taken")
	}
}

// Without a password for nodes, anybody at an address that MEET names may answer. Decoded, a
// long answer would take thirty times its size.
func TestLongNodeInfoIsRefused(t *testing.T) {
	for peers, taken := range map[string]bool{
		strings.Repeat(`"`+strings.Repeat("a", 1024)+`:17000",`, maxPeersTold): true,
		strings.Repeat(`"",`, 1<<17): false,
	} {
		call := func(context.Context, string, string, []byte) ([]byte, error) {
			return []byte(`{"peers":[` + peers + `""]}`), nil
		}
		_, err := callForInfo(t.Context(), call, "a:17000", methodNodeInfo)
		if (err == nil) != taken {
			t.Errorf("an answer of %d bytes: %v", len(peers), err)
		}
	}
}

func apply(t *testing.T, m *slotmap.Map, c slotmap.Change) *slotmap.Map {
	t.Helper()
	next, err := m.Apply(c)
	if err != nil {
		t.Fatalf("%s: %v", c.Kind, err)
	}
	return next
}
