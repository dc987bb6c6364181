package apps

import (
	"errors"
	"flag"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/tier"
)

// application is one row of the test.
type application struct {
	name string
	// key is in the slot that matters most to it.
	key string
	// parts is how many things it does at the same time. Each has to go on when a master has died.
	parts int
	// blocks says that it has a client named "idle" that blocks on an empty key of that slot. When
	// this client has got UNBLOCKED it is given work, and reports the step "unblocked" for it.
	blocks bool
	// run works on the cluster until w.stop is closed, and then checks what is there.
	run func(nodes []string, w *work)
	// probe is a command that fails where something is missing that the application needs.
	probe []string
}

var (
	hasNode = []string{"node", "--input-type=module", "--eval",
		"if (parseInt(process.versions.node) < 26) throw 'Node.js 26 is needed'; await import('bullmq')"}
	hasPython = []string{python, "-c", "import redis.cluster"}
)

var applications = []application{
	{"go-redis", "{tasks}", 7, false, goRedis, nil},
	{"rueidis", "count:0", 5, false, rueidisClient, nil},
	{"ioredis", "{list}", 6, true, process("node", "ioredis.js"), hasNode},
	{"bullmq", "{jobs}", 5, true, process("node", "bullmq.js"), hasNode},
	{"node-redis", "events", 4, false, process("node", "node-redis.js"), hasNode},
	{"sessions", "any", 2, false, process("node", "sessions.js"), hasNode},
	{"limiter", "limit:a", 2, false, process("node", "limiter.js"), hasNode},
	{"redlock", "door", 3, false, process("node", "redlock.js"), hasNode},
	{"redis-py", "{py}", 5, false, process(python, "../python/redispy.py"), hasPython},
}

const (
	// steps of work have to be done by each part before a master is killed, and again afterwards.
	steps = 20
	// patience is for one part of an application's work, on a busy machine.
	patience = 60 * time.Second
)

var rounds = flag.Int("rounds", 0, "let all masters go, in all ways, so many times")

// TestApplications runs the applications one after the other. While one of them works the master
// that matters most to it dies, and comes back when all parts of the application have got on.
// Before that the master hands over, if the application has a client that blocks.
func TestApplications(t *testing.T) {
	c := cluster(t)
	for _, a := range applications {
		t.Run(a.name, func(t *testing.T) { play(t, c, a) })
	}
}

// need skips the test if something is missing that the application needs.
func (a application) need(t *testing.T) {
	if a.probe == nil {
		return
	}
	cmd := exec.Command(a.probe[0], a.probe[1:]...)
	cmd.Dir = scripts
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Logf("make deps installs the libraries: %v\n%s", err, out)
		tier.Missing(t, filepath.Base(a.probe[0])+" with the applications' libraries")
	}
}

func play(t *testing.T, c *proc.Cluster, a application) {
	a.need(t)
	defer restore(t, c)
	w := startWork(a.run, c.Addrs())
	defer w.report(t)
	if a.blocks {
		getsOn(t, w, a.parts)
		unblock(t, c, w, a.key)
	}
	for _, l := range losses(a.key) {
		getsOn(t, w, a.parts)
		began := time.Now()
		w.say("%s a master %s", began.Format("05.000"), l.way.name)
		master := masterOf(t, c, l.key)
		if err := l.way.change(c, master); err != nil {
			t.Fatal(err)
		}
		getsOn(t, w, a.parts)
		w.say("%v later all parts have got on", time.Since(began).Round(time.Millisecond))
		restore(t, c)
	}
}

// idleClient matches its line of CLIENT LIST while it is blocked.
var idleClient = regexp.MustCompile(`name=\S*idle .*flags=b `)

// unblock lets the master of a key hand over while the application's idle client is blocked there.
// That client has to get UNBLOCKED, and then work from the new master.
func unblock(t *testing.T, c *proc.Cluster, w *work, key string) {
	t.Helper()
	master := masterOf(t, c, key)
	var clients string
	if !proc.Until(patience, func() bool {
		clients = c.Call(master, "CLIENT", "LIST").Value.String()
		return idleClient.MatchString(clients)
	}) {
		t.Fatalf("the idle client does not block:\n%s", clients)
	}
	w.say("%s a master %s", time.Now().Format("05.000"), handsOver.name)
	if err := handsOver.change(c, master); err != nil {
		t.Fatal(err)
	}
	if !proc.Until(patience, func() bool { return w.progress()["unblocked"] > 0 }) {
		t.Fatal("the idle client has not got UNBLOCKED, or no work after it")
	}
	restore(t, c)
}

// way in which a group gets another master.
type way struct {
	name   string
	change func(c *proc.Cluster, master int) error
}

var (
	dies = way{"dies", func(c *proc.Cluster, master int) error {
		return c.Signal(master, syscall.SIGKILL)
	}}
	stops = way{"is stopped", func(c *proc.Cluster, master int) error {
		return c.Signal(master, syscall.SIGTERM)
	}}
	handsOver = way{"hands over", func(c *proc.Cluster, master int) error {
		return c.Call(replicaOf(c, master), "CLUSTER", "FAILOVER").Err
	}}
)

// loss is one of what a cluster goes through: the master of a key's slot goes.
type loss struct {
	key string
	way way
}

func losses(key string) []loss {
	if *rounds == 0 {
		return []loss{{key, dies}}
	}
	round := []loss{ // a, b and c are in slots of three masters
		{"a", dies}, {"b", handsOver}, {"c", stops}, {"a", handsOver}, {"b", stops}, {"c", dies},
		{"a", stops}, {"b", dies}, {"c", handsOver},
	}
	return slices.Repeat(round, *rounds)
}

// restore starts the nodes that do not run, and waits until all is as it was.
func restore(t *testing.T, c *proc.Cluster) {
	t.Helper()
	for i := range c.Len() {
		if !c.Running(i) {
			if err := c.Start(i); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := c.Settle(patience); err != nil {
		t.Fatal(err)
	}
}

// getsOn waits until each part of the application has got some more work done.
func getsOn(t *testing.T, w *work, parts int) {
	t.Helper()
	if err := w.getOn(parts); err != nil {
		t.Fatal(err)
	}
}

func (w *work) getOn(parts int) error {
	before := w.progress()
	ready := func() bool {
		n := 0
		for part, done := range w.progress() {
			if done >= before[part]+steps {
				n++
			}
		}
		return n == parts || w.ended()
	}
	if !proc.Until(patience, ready) {
		return fmt.Errorf("the %d parts have not all got on in %v: %v, and before %v",
			parts, patience, w.progress(), before)
	}
	if w.ended() {
		return errors.New("the application has ended by itself")
	}
	return nil
}

// masterOf is the node that serves a key.
func masterOf(t *testing.T, c *proc.Cluster, key string) int {
	t.Helper()
	for i := range c.Len() {
		if c.Call(i, "EXISTS", key).Err == nil {
			return i
		}
	}
	t.Fatalf("nobody serves %s", key)
	return 0
}

// cluster forms one of three masters with a replica each.
func cluster(t *testing.T) *proc.Cluster {
	t.Helper()
	tier.Need(t, "redis-cli")
	c := prepare(t, 6, "--notify-keyspace-events", "Ex", "--cluster-node-timeout", "1000")
	if err := c.Form(1); err != nil {
		t.Fatal(err)
	}
	return c
}

// prepare returns nodes that do not run yet, and end with the test.
func prepare(t *testing.T, nodes int, args ...string) *proc.Cluster {
	t.Helper()
	c, err := proc.New(tier.Server(t, proc.Build), t.TempDir(), nodes, args...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			for i := range c.Len() {
				t.Logf("the end of node %d's log:\n%s", i, c.LogTail(i))
			}
		}
		c.Close()
	})
	return c
}

// replicaOf is the node that copies a master.
func replicaOf(c *proc.Cluster, master int) int {
	for i := range c.Len() {
		if c.Info(i, "master_port", "INFO", "replication") == strconv.Itoa(c.Port(master)) {
			return i
		}
	}
	return master // which refuses
}
