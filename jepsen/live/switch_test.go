package live

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/redis"
)

// caughtUp returns a migration whose tool follows a source without load.
func caughtUp(t *testing.T, s *source, flags ...string) *migration {
	t.Helper()
	m := build(t).beside(t, s)
	m.startTool(flags...)
	m.awaitText("Caught up")
	return m
}

func (m *migration) interrupt(status int, text string) {
	m.t.Helper()
	m.signal(syscall.SIGINT)
	m.mustEnd(status, text)
}

// The old master is quiet and still calls itself master, while a client writes to the new one.
func TestNoSwitchAfterSentinelsFailover(t *testing.T) {
	t.Parallel()
	s := startSource(t, kind{})
	config := filepath.Join(t.TempDir(), "sentinel.conf")
	monitor := fmt.Appendf(nil, "sentinel monitor m 127.0.0.1 %d 1\n", s.master(0).Port)
	if err := os.WriteFile(config, monitor, 0o600); err != nil {
		t.Fatal(err)
	}
	sentinel := &node{Server: redis.Start(t, config, "--sentinel", "--bind", "127.0.0.1"),
		dial: s.replica.dial}
	m := caughtUp(t, s)
	await(t, "Sentinel begins", func() bool {
		return sentinel.call("SENTINEL", "FAILOVER", "m").Err == nil
	})
	await(t, "the new master takes a write", func() bool {
		return s.replica.call("SET", "late", "1").Err == nil
	})
	m.signal(syscall.SIGINT)
	await(t, "the tool ends", m.hasEnded)
	switch status := m.process.ProcessState.ExitCode(); {
	case status == 0: // Sentinel has demoted the old master in time
		if m.target.Call(0, "GET", "late").Value.String() != "1" {
			t.Error("the status is 0, and the write is missing")
		}
	case status != 1 || !m.hasPrinted("two masters") && !m.hasPrinted("has not caught up"):
		t.Errorf("the tool ends with %d, and not for the failover", status)
	}
}

func TestSwitchAfterAReplicaHasLeft(t *testing.T) {
	t.Parallel()
	promote := func(m *migration) {
		m.source.replica.must(m.t, "REPLICAOF", "NO", "ONE")
		m.source.replica.must(m.t, "SET", "late", "1")
	}
	arrives := func(m *migration) {
		m.whileFollowing("the write arrives", func() bool {
			return m.target.Call(0, "GET", "late").Value.String() == "1"
		})
		m.whileFollowing("the tool applies the stream", m.mark())
		m.interrupt(0, "The keys equal")
	}
	for name, play := range map[string]func(*migration){
		"promoted": func(m *migration) {
			promote(m)
			m.interrupt(1, "writes may have gone to "+m.source.replica.Addr)
		},
		"promoted and stopped": func(m *migration) {
			promote(m)
			m.awaitText("Do not switch now: the source has two masters")
			m.source.replica.Stop()
			m.interrupt(1, "two masters")
		},
		"promoted where the tool cannot ask": func(m *migration) {
			m.source.replica.must(m.t, "CONFIG", "SET", "requirepass", password)
			m.source.replica.dial = dialWithPassword
			promote(m)
			m.interrupt(1, "may have been promoted")
		},
		"promoted, and the old master follows": func(m *migration) {
			promote(m)
			m.awaitText("Do not switch now")
			m.source.master(0).must(m.t, "REPLICAOF", "127.0.0.1", strconv.Itoa(m.source.replica.Port))
			m.source.promoted()
			m.awaitText("is the only master now")
			arrives(m)
		},
		"promoted, and the old master dies later": func(m *migration) {
			promote(m)
			m.awaitText("Do not switch now")
			m.source.master(0).Stop()
			m.source.promoted()
			arrives(m)
		},
		"stopped": func(m *migration) {
			m.source.replica.Stop()
			m.interrupt(0, "The keys equal")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			play(caughtUp(t, startSource(t, kind{})))
		})
	}
}

// A master that hears nothing on the bus serves on until its node time-out, after a replica has
// taken its slots. Either the replica or the other master tells the tool.
func TestNoSwitchAfterATakeover(t *testing.T) {
	t.Parallel()
	for _, witness := range []string{"the replica", "the other master"} {
		t.Run(witness, func(t *testing.T) {
			t.Parallel()
			s := startSource(t, kind{server: redis.Valkey9, cluster: true})
			m, old, other := caughtUp(t, s), s.master(0), s.master(1)
			deaf := func(n *node) {
				n.must(t, "CONFIG", "SET", "cluster-node-timeout", "600000")
				n.must(t, "DEBUG", "DROP-CLUSTER-PACKET-FILTER", "-2")
			}
			if deaf(old); witness == "the replica" {
				deaf(other)
			}
			s.replica.must(t, "CLUSTER", "FAILOVER", "TAKEOVER")
			late := tagIn("late", 0)
			s.replica.must(t, "SET", late, "1")
			if witness == "the other master" {
				await(t, "the other master learns of it", func() bool {
					return strings.HasSuffix(other.call("GET", late).Value.String(), s.replica.Addr)
				})
				s.replica.Stop()
			}
			m.interrupt(1, "writes may have gone to "+s.replica.Addr)
		})
	}
}

func TestHangUpIsNoSwitch(t *testing.T) {
	t.Parallel()
	m := caughtUp(t, startLone(t, ""))
	m.signal(syscall.SIGHUP)
	m.mustEnd(1, "no order to switch")
	m.awaitExpiry()
}

func TestSourceIsNotSlowed(t *testing.T) {
	t.Parallel()
	for _, server := range []redis.Newer{"", redis.Redis8, redis.Valkey9} {
		t.Run(kind{server: server}.String(), func(t *testing.T) {
			t.Parallel()
			s := startLone(t, server, "--shutdown-timeout", "3600")
			m, n := caughtUp(t, s), s.master(0)
			m.awaitText("counts this program as a replica")
			n.must(t, "RPUSH", "list", "1")
			m.mustWaitBriefly("INCR", "counter")
			m.mustWaitBriefly("SORT", "list", "STORE", "sorted") // its key is fetched anew

			// FAILOVER picks a replica whose offset is the master's.
			acked := subfield(n.info("slave0"), "offset")
			if own := n.count("master_repl_offset"); acked == 0 || acked >= own {
				t.Errorf("the tool has acknowledged %d of %d bytes", acked, own)
			}
			go n.call("SHUTDOWN")
			await(t, "the source stops", func() bool { return n.call("PING").Err != nil })
		})
	}
}

// mustWaitBriefly repeats a write and WAIT, until most of a series are quick. A crowded machine
// spoils some series, and acknowledgements ten times a second would spoil all.
func (m *migration) mustWaitBriefly(write ...string) {
	const series, quick = 9, 60 * time.Millisecond
	conn, err := m.source.master(0).open()
	m.check(err)
	defer conn.Close()
	await(m.t, "WAIT is quick after "+write[0], func() bool {
		var times []time.Duration
		for range series {
			m.check(conn.Do(write...).Err)
			began := time.Now()
			if r := conn.Do("WAIT", "1", "0"); r.Value.Integer() != 1 {
				m.t.Fatalf("WAIT: %v, %v", r.Value, r.Err)
			}
			times = append(times, time.Since(began))
		}
		slices.Sort(times)
		m.t.Logf("WAIT after %s: %v", write[0], times)
		return times[series/2] < quick
	})
}

// subfield reads a number of "a=1,b=2".
func subfield(text, name string) int {
	_, rest, _ := strings.Cut(text, ","+name+"=")
	value, _, _ := strings.Cut(rest, ",")
	number, _ := strconv.Atoi(value)
	return number
}
