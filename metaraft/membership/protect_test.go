package membership

import (
	"bytes"
	"context"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/metaraft/topology"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Protected mode lets non-members of this machine in, and others only where there is a password.
func TestAdmitNonMember(t *testing.T) {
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
		ms := &Membership{Process: &process.Process{Config: config.NewLive(cfg)}}
		if err := ms.AdmitNonMember(busAddr(c.remote)); (err == nil) != c.admitted {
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

// A portion that names no request is refused, and does not end the process.
func TestPortionWithoutToken(t *testing.T) {
	ms := &Membership{}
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
		_, err := callForInfo(t.Context(), call, "a:17000", topology.MethodNodeInfo)
		if (err == nil) != taken {
			t.Errorf("an answer of %d bytes: %v", len(peers), err)
		}
	}
}
