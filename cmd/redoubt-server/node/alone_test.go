package node

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/shardgroup/bus/memnet"
	"github.com/redoubtdb/redoubt/slotmap"
)

// answers sends a command over a new connection, and compares the reply.
func answers(t *testing.T, from *memnet.Host, addr, command, want string) {
	t.Helper()
	c, err := client.Open(t.Context(), from.Dial, addr, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if got, err := c.Text(strings.Fields(command)...); got != want || err != nil {
		t.Fatalf("%s at %s: %q, %v", command, addr, got, err)
	}
}

// A single server grows into a group of three as docs/one-address.md says. It keeps its files, and
// its clients their address.
func TestSingleServerGrows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const addr = "10.0.0.1:6379"
		network, disk := memnet.New(), memstore.New()
		host := network.Host("10.0.0.1")
		alone := []string{"--cluster-enabled", "no"}
		member := []string{"--port", "7000", "--standalone-port", "6379"}

		first := startOn(t, host, host, disk, alone...)
		answers(t, host, addr, "MSET a 1 b 2", "OK")
		if accepts(t, host, "10.0.0.1:16379") {
			t.Error("the bus port is open")
		}
		first.Stop(t.Context())
		first = startOn(t, host, host, disk, alone...)
		answers(t, host, addr, "GET a", "1")
		first.Stop(t.Context())

		first = startOn(t, host, host, disk, member...)
		answers(t, host, addr, "GET b", "2")
		for _, ip := range []string{"10.0.0.2", "10.0.0.3"} {
			other := network.Host(ip)
			n := startOn(t, other, other, memstore.New(), member...)
			defer n.Kill()
			answers(t, other, ip+":7000", "CLUSTER MEET 10.0.0.1 7000", "OK")
			answers(t, other, ip+":7000", "CLUSTER REPLICATE "+string(first.Self()), "OK")
		}
		time.Sleep(10 * time.Second) // virtual; the replicas get their votes
		answers(t, host, "10.0.0.2:7000", "CLUSTER FAILOVER", "OK")
		answers(t, host, addr, "MSET a 3 c 4", "OK")
		first.Kill()
		answers(t, host, "10.0.0.3:6379", "GET b", "2")
		answers(t, host, "10.0.0.3:6379", "GET c", "4")

		cfg, _, _ := config.Parse(alone, nil)
		_, err := Start(Deps{
			Storage: disk, Bus: host, Listen: host.Listen, Logger: slog.New(slog.DiscardHandler),
		}, config.NewLive(cfg))
		if !errors.Is(err, errHasPeers) {
			t.Errorf("a member of a cluster starts with cluster-enabled no: %v", err)
		}
	})
}

// A lone node takes the slots that it lacks, and needs no port above its own for a bus.
func TestSingleServerTakesTheRest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host, disk := memnet.New().Host("10.0.0.1"), memstore.New()
		n := startOn(t, host, host, disk)
		answers(t, host, "10.0.0.1:6379", "CLUSTER ADDSLOTSRANGE 100 200", "OK")
		n.Stop(t.Context())
		n = startOn(t, host, host, disk, "--cluster-enabled", "no", "--port", "65000")
		defer n.Kill()
		if n.Map().State() != slotmap.StateOK {
			t.Error("it serves without all slots")
		}
		answers(t, host, "10.0.0.1:65000", "MSET a 1 b 2", "OK")
	})
}

// CONFIG SET on a standalone port reaches the other nodes with what concerns keys, and only that.
func TestStandaloneConfigSet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host := memnet.New().Host("10.0.0.1")
		first := startOn(t, host, host, memstore.New(), "--port", "7000", "--standalone-port", "6379")
		defer first.Kill()
		second := startOn(t, host, host, memstore.New(), "--port", "7001")
		defer second.Kill()
		mustMeet(t, second, "10.0.0.1")
		answers(t, host, "10.0.0.1:6379", "CONFIG SET MaxMemory 1gb lua-time-limit 7 timeout 9", "OK")
		answers(t, host, "10.0.0.1:7000", "CONFIG SET maxmemory 2gb", "OK")
		c := second.Config.Load()
		if c.Memory.Max != 1<<30 || c.Clients.BusyAfter != 7*time.Millisecond ||
			c.Network.IdleTimeout != 0 {
			t.Errorf("%+v, %+v, %+v", c.Memory, c.Clients, c.Network)
		}
	})
}
