package backup

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/slotmap"
)

func refused(t *testing.T, c *sim.Cluster, host int, text string) {
	t.Helper()
	if b, err := begin(c, host); err == nil {
		b.conn.Close()
		t.Fatalf("a backup has begun, in place of the error %q", text)
	} else if !strings.Contains(err.Error(), text) {
		t.Fatalf("the error lacks %q: %v", text, err)
	}
}

// A backup has all databases, the times of expiry, the users and the functions, as at its moment.
func TestContents(t *testing.T) {
	simtest.Simulate(t, 2, 2, func(t *testing.T, c *sim.Cluster) {
		master, key := c.Master(0), sim.KeyOf(0)
		if b := mustBegin(t, c, 0); len(b.Users) != 1 || b.Users[0].Name != slotmap.DefaultUser {
			t.Errorf("the users of the configuration are %v", b.Users)
		}
		simtest.Do(t, c, master, "CLUSTER", "DELSLOTSRANGE", "10", "19")
		simtest.Do(t, c, master, "ACL", "SETUSER", "early", "on", ">secret")
		simtest.Do(t, c, master, simtest.LoadIncr("")...)
		conn := simtest.ConnectTo(t, c, master)
		for _, r := range conn.Pipeline([]string{"SET", key, "v", "PXAT", "99999999999999"},
			[]string{"SELECT", "3"}, []string{"RPUSH", key, strings.Repeat("x", 2<<20), "y"}) {
			if r.Err != nil {
				t.Fatal(r.Err)
			}
		}
		b := mustBegin(t, c, 1)
		simtest.Do(t, c, master, "ACL", "SETUSER", "late")
		simtest.Do(t, c, master, "FUNCTION", "FLUSH")
		simtest.Do(t, c, master, "FLUSHALL")
		time.Sleep(2 * time.Minute) // the coordinator renews the freezes
		keys, err := b.keys(t)
		if !maps.Equal(keys, map[string]int64{"0/" + key: 99999999999999, "3/" + key: 0}) {
			t.Errorf("the keys are %v (%v)", keys, err)
		}
		if len(b.Users) != 2 || b.Users[1].Name != "early" || len(b.Libraries) != 1 ||
			strings.Contains(b.Users[1].Rules, "secret") {
			t.Errorf("the users are %v, and the libraries %v", b.Users, b.Libraries)
		}
		if !slices.Equal(b.Unassigned, []slotmap.Range{{Start: 10, End: 19}}) {
			t.Errorf("unassigned: %v", b.Unassigned)
		}
	}, "--cluster-databases", "4", "--cluster-require-full-coverage", "no")
}

// The number of freezes is limited. They end with the client's connection, with its silence, and
// with the coordinator.
func TestFreezesEnd(t *testing.T) {
	simtest.Simulate(t, 2, 2, func(t *testing.T, c *sim.Cluster) {
		const coordinator, other = 0, 1
		fill := func() (last *begun) {
			for range 4 {
				last = mustBegin(t, c, coordinator)
			}
			return last
		}
		last := fill()
		refused(t, c, other, "4 other backups")
		last.conn.Close()
		idle := mustBegin(t, c, other)
		time.Sleep(5*time.Minute + time.Second)
		if _, err := idle.keys(t); err == nil {
			t.Error("an idle backup can still be read")
		}
		fill()
		c.Kill(coordinator)
		simtest.Start(t, c, coordinator)
		refused(t, c, other, "4 other backups")
		time.Sleep(30 * time.Second)
		mustBegin(t, c, other)
	})
}

func TestBadArgumentsAndRights(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		id := mustBegin(t, c, 0).ID
		for words, text := range map[string]string{
			"END": "syntax", "BEGIN x": "syntax", "BEGIN -1": "syntax", "BEGIN 1 2": "syntax",
			"BEGIN 1001": "1s at most", "READ " + id: "syntax", "READ " + id + " -1": "syntax",
			"READ " + id + " 1": "no such backup", "READ x 0": "no such backup",
		} {
			simtest.Refused(t, c, 0, text, strings.Fields("CLUSTER BACKUP "+words)...)
		}
		conn := simtest.ConnectTo(t, c, 0)
		simtest.Do(t, c, 0, "ACL", "SETUSER", "app", "on", "nopass")
		conn.Do("AUTH", "app", "any")
		for _, right := range []string{"cluster|backup", "sync", "acl|list"} {
			for _, words := range []string{"BEGIN", "READ " + id + " 0"} {
				_, err := conn.Ask(strings.Fields("CLUSTER BACKUP " + words)...)
				if err == nil || !strings.Contains(err.Error(), "NOPERM") ||
					!strings.Contains(err.Error(), right) {
					t.Errorf("%s without %s: %v", words, right, err)
				}
			}
			simtest.Do(t, c, 0, "ACL", "SETUSER", "app", "+"+right)
		}
		if _, err := conn.Ask("CLUSTER", "BACKUP", "BEGIN"); err != nil {
			t.Error(err)
		}
	})
}

func TestRefusedWithoutSlots(t *testing.T) {
	simtest.Bare(t, 1, func(t *testing.T, c *sim.Cluster) { refused(t, c, 0, "no slot is assigned") })
}

func TestRefusedDuringAnUpgrade(t *testing.T) {
	simtest.SimulateAs(t, slotmap.LevelSecond, 2, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.RestartAs(t, c, 0, slotmap.LevelThird)
		refused(t, c, 0, "finish the upgrade")
	})
}

// Without a master, or a metadata leader, the error says which is missing.
func TestRefusedWithoutALeader(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		c.Kill(2)
		refused(t, c, 0, "the master "+c.Addr(2))
		c.Kill(1)
		refused(t, c, 0, "metadata group")
		simtest.Start(t, c, 1, 2)
		mustBegin(t, c, 0)
	})
}

// A master whose disk hangs cannot stand. The other's writes are paused only briefly, and seldom.
func TestRefusedBesideAHangingDisk(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		slow := (sim.MetaLeader(c) + 1) % 3
		other := (slow + 1) % 3
		key := sim.KeyOf(c.FirstSlot(other))
		defer c.Hang(slow)()
		go c.Call(slow, "SET", sim.KeyOf(c.FirstSlot(slow)), "v")
		time.Sleep(time.Millisecond)
		failed := make(chan error, 1)
		go func() { _, err := begin(c, other); failed <- err }()
		var waited time.Duration
		for conn := simtest.ConnectTo(t, c, other); len(failed) == 0; time.Sleep(5 * time.Millisecond) {
			began := time.Now()
			if r := conn.Do("SET", key, "v"); r.Err != nil || time.Since(began) >= promisedPause {
				t.Fatalf("a write took %v: %v", time.Since(began), r.Err)
			}
			waited += time.Since(began)
		}
		if err := <-failed; err == nil || !strings.Contains(err.Error(), c.Addr(slow)) {
			t.Errorf("the error is %v", err)
		}
		if waited == 0 || waited > 1500*time.Millisecond {
			t.Errorf("writes have waited for %v in all", waited)
		}
	})
}
