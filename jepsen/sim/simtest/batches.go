package simtest

import (
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Steps for scenarios with batches across groups. Their nodes need sim.Standalone.

// StandaloneAt returns a connection to the standalone port of a host, for the rest of the test.
func StandaloneAt(t *testing.T, c *sim.Cluster, host int) *client.Conn {
	t.Helper()
	conn, err := c.OpenStandalone(host, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	return conn
}

// Transfers is a load of transactions without a break. Each takes 1 from an account and gives it to
// another, so the accounts' total stays 0. Any error fails the test.
type Transfers struct {
	Accounts []string // spread over all slots
	Stop     func()   // may be repeated

	acked    atomic.Int64
	balances []atomic.Int64 // by the acknowledged transfers
}

// StartTransfers starts one client at each host.
func StartTransfers(t *testing.T, c *sim.Cluster) *Transfers {
	const accounts = 12
	l := &Transfers{balances: make([]atomic.Int64, accounts)}
	for i := range accounts {
		l.Accounts = append(l.Accounts, sim.KeyOf(uint16(i*sim.SlotCount/accounts+1)))
	}
	var (
		stopped atomic.Bool
		clients sync.WaitGroup
	)
	l.Stop = func() { stopped.Store(true); clients.Wait() }
	for host := range c.Hosts {
		conn, rng := StandaloneAt(t, c, host), rand.New(rand.NewPCG(1, uint64(host)))
		clients.Go(func() {
			for !stopped.Load() {
				from, to := rng.IntN(accounts), rng.IntN(accounts)
				r := conn.Pipeline([]string{"MULTI"}, []string{"DECR", l.Accounts[from]},
					[]string{"INCR", l.Accounts[to]}, []string{"EXEC"})[3]
				if r.Err != nil || len(r.Value.Array()) != 2 {
					t.Errorf("a transfer at host %d is answered %v, %v", host, r.Value, r.Err)
					return
				}
				l.balances[from].Add(-1)
				l.balances[to].Add(1)
				l.acked.Add(1)
			}
		})
	}
	return l
}

// Acked returns how many transfers were acknowledged.
func (l *Transfers) Acked() int { return int(l.acked.Load()) }

// Read returns the accounts' balances, as of one moment.
func (l *Transfers) Read(t *testing.T, conn *client.Conn) (balances []int64) {
	t.Helper()
	values, err := conn.Ask(append([]string{"MGET"}, l.Accounts...)...)
	if err != nil {
		t.Fatal(err)
	}
	for _, v := range values.Array() {
		n, _ := strconv.ParseInt(v.String(), 10, 64) // an absent account has 0
		balances = append(balances, n)
	}
	return balances
}

// Check stops the load, and fails the test unless each transfer has run once.
func (l *Transfers) Check(t *testing.T, conn *client.Conn) {
	t.Helper()
	l.Stop()
	for i, got := range l.Read(t, conn) {
		if want := l.balances[i].Load(); got != want {
			t.Errorf("account %d has %d, and should have %d", i, got, want)
		}
	}
}

// AnchorAndOthers returns the masters of a cluster, that of the anchor first.
func AnchorAndOthers(c *sim.Cluster) (masters []int) {
	m := Largest(c)
	for _, g := range m.Groups() {
		if m.Count(g.ID) > 0 {
			masters = append(masters, c.MasterOf(g.ID))
		}
	}
	return masters
}

// SlotsAt returns the first range of slots of a host's group.
func SlotsAt(c *sim.Cluster, host int) slotmap.Range {
	return Largest(c).Ranges(sim.GroupOf(c, host))[0]
}

// SetUnsettled sets keys to "new" in one batch, and returns when that is acknowledged. The master
// late has only its intent, and hears nothing from the anchor's master until the network is healed.
func SetUnsettled(t *testing.T, c *sim.Cluster, anchor, late int, keys ...string) {
	t.Helper()
	conn, words := StandaloneAt(t, c, anchor), []string{"MSET"}
	for _, key := range keys {
		words = append(words, key, "new")
	}
	c.Net.Delay(c.Name(anchor), c.Name(late), 20*time.Millisecond)
	if _, err := conn.Ask(words...); err != nil {
		t.Fatal(err)
	}
	c.Net.CutBoth(c.Name(anchor), c.Name(late))
}

// MigrateAll is Migrate for SlotsAt one master, which go to another.
func MigrateAll(t *testing.T, c *sim.Cluster, from, to int) (before []*slotmap.Migration) {
	t.Helper()
	before, slots := Largest(c).Migrations(), SlotsAt(c, from)
	Do(t, c, from, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", strconv.Itoa(int(slots.Start)),
		strconv.Itoa(int(slots.End)), "NODE", string(c.ID(to)))
	return before
}
