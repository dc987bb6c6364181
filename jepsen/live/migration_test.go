package live

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// programs are the paths of those under test.
type programs struct{ server, tool string }

func build(t *testing.T) programs {
	t.Helper()
	return programs{tier.Server(t, proc.Build), tier.Tool(t, proc.BuildTool)}
}

// migration is a source under load, a target of two masters with a replica each, and the tool.
type migration struct {
	programs
	t      *testing.T
	source *source
	target *proc.Cluster
	load   *load

	ownLinks []string // the clients of the source's first master that are its real replicas
	process  *exec.Cmd
	ended    chan struct{} // closed when the process has
	output   string        // the file with what it prints
}

// begin starts all, and returns when the tool has caught up.
func (p programs) begin(t *testing.T, k kind) *migration {
	t.Helper()
	seed := tier.Seed(1)
	t.Logf("REDOUBT_SEED=%d", seed)
	m := &migration{programs: p, t: t, source: startSource(t, k)}
	m.startTarget(4, 2)
	m.loadLibrary(1)
	m.ownLinks = m.source.master(0).replicaLinks(t)
	m.load = newLoad(t, m.source, seed)
	m.load.start()
	m.load.advance(60)
	m.follow()
	return m
}

// beside returns a migration from a source without load into a single node. The tool does not run.
func (p programs) beside(t *testing.T, s *source) *migration {
	t.Helper()
	m := &migration{programs: p, t: t, source: s}
	m.startTarget(1, 1)
	return m
}

func (m *migration) startTarget(nodes, masters int) {
	m.t.Helper()
	c, err := proc.New(m.server, m.t.TempDir(), nodes, "--databases", "16",
		"--cluster-node-timeout", "2000")
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(c.Close)
	m.target = c
	if err := c.FormGroups(masters); err != nil { // it may have had too little patience
		m.t.Log(err)
		m.check(c.Settle(patience))
	}
	m.check(c.AwaitLevel(int(slotmap.NewestLevel), patience))
}

func (m *migration) check(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *migration) loadLibrary(step int) {
	for _, n := range m.source.masters {
		n.must(m.t, "FUNCTION", "LOAD", "REPLACE", library(step))
	}
}

// follow starts the tool, and waits until it has caught up.
func (m *migration) follow(flags ...string) {
	m.t.Helper()
	m.startTool(flags...)
	m.load.advance(20)
	m.awaitText("Caught up")
}

// awaitText waits until the tool has printed a text.
func (m *migration) awaitText(text string) {
	m.t.Helper()
	m.whileFollowing("the tool prints "+text, func() bool { return m.hasPrinted(text) })
}

func (m *migration) startTool(flags ...string) {
	m.t.Helper()
	dir := m.t.TempDir()
	m.output = filepath.Join(dir, "output")
	out, err := os.Create(m.output)
	m.check(err)
	defer out.Close()
	process, ended := proc.Command(m.tool, slices.Concat([]string{"import", "--addr",
		m.target.Addr(0)}, m.source.flags(), flags)...), make(chan struct{})
	process.Env = append(os.Environ(), "REDISCLI_AUTH=", "TMPDIR="+dir)
	process.Stdout, process.Stderr = out, out
	m.check(process.Start())
	go func() {
		_ = process.Wait() // ProcessState has the status
		close(ended)
	}()
	m.process, m.ended = process, ended
	m.t.Cleanup(func() {
		_ = process.Process.Kill()
		<-ended
		printed, _ := os.ReadFile(out.Name())
		m.t.Logf("the tool has printed:\n%s", printed)
		if strings.Contains(string(printed), password) {
			m.t.Error("that has the password")
		}
	})
}

func (m *migration) hasPrinted(text string) bool {
	printed, _ := os.ReadFile(m.output)
	return strings.Contains(string(printed), text)
}

func (m *migration) hasEnded() bool {
	select {
	case <-m.ended:
		return true
	default:
		return false
	}
}

// whileFollowing is await, which also fails if the tool ends.
func (m *migration) whileFollowing(what string, done func() bool) {
	m.t.Helper()
	await(m.t, what, func() bool { return m.hasEnded() || done() })
	if m.hasEnded() {
		m.t.Fatalf("the tool has ended before this: %s", what)
	}
}

func (m *migration) signal(s syscall.Signal) {
	m.t.Helper()
	m.check(m.process.Process.Signal(s))
}

// mustEnd waits for the tool to end with a status, and to have printed a text.
func (m *migration) mustEnd(status int, text string) {
	m.t.Helper()
	await(m.t, "the tool ends", m.hasEnded)
	if got := m.process.ProcessState.ExitCode(); got != status || !m.hasPrinted(text) {
		m.t.Fatalf("the tool ends with %d; want %d and %q", got, status, text)
	}
}

// masters returns the masters of the target, which may be changing.
func (m *migration) masters() (nodes []int) {
	for i := range m.target.Len() {
		if m.target.Role(i) == "master" {
			nodes = append(nodes, i)
		}
	}
	return nodes
}

// differences reads both sides.
func (m *migration) differences() (keys int, texts []string) {
	source, target := contents{}, contents{}
	var errs []error
	read := func(c contents, dial client.Dial, addr string) {
		conn, err := client.Open(context.Background(), dial, addr, patience)
		if err == nil {
			err = c.add(conn, m.source.server != "")
			conn.Close()
		}
		errs = append(errs, err)
	}
	for _, n := range m.source.masters {
		read(source, n.dial, n.Addr)
	}
	for _, i := range m.masters() {
		read(target, proc.Dial, m.target.Addr(i))
	}
	if err := errors.Join(errs...); err != nil {
		return 0, []string{err.Error()}
	}
	return len(source), source.differences(target)
}

// mustEqual waits until both sides are equal. Nobody writes, but the tool may be behind, and brief
// keys may expire between the readings.
func (m *migration) mustEqual(when string) {
	m.t.Helper()
	const leastKeys, mostShown = 100, 10
	var keys int
	var texts []string
	if !proc.Until(patience/2, func() bool {
		keys, texts = m.differences()
		return len(texts) == 0
	}) {
		m.t.Fatalf("%s, %d keys differ:\n%s", when, len(texts),
			strings.Join(texts[:min(len(texts), mostShown)], "\n"))
	}
	if keys < leastKeys {
		m.t.Fatalf("%s, the source has only %d keys", when, keys)
	}
}

// survive lets the load go on after each fault and compares then, since a later fault that has all
// keys loaded anew would hide a difference.
func (m *migration) survive(faults ...fault) {
	m.t.Helper()
	for _, f := range faults {
		began := time.Now()
		f.strike(m)
		m.load.advance(20)
		m.load.stop()
		m.whileFollowing("the tool applies a last write", m.mark())
		m.mustEqual("after " + f.name)
		m.t.Logf("%s: %v", f.name, time.Since(began).Round(time.Millisecond))
		m.load.start()
		m.load.advance(5)
	}
}

// mark writes a key to each master of the source. arrived reports whether the target has them.
func (m *migration) mark() (arrived func() bool) {
	value := strconv.FormatInt(time.Now().UnixNano(), 10)
	var keys []string
	for shard, n := range m.source.masters {
		keys = append(keys, tagIn("mark", shard))
		n.must(m.t, "SET", keys[shard], value)
	}
	target := client.NewCluster(proc.Dial, m.target.Addrs(), patience)
	m.t.Cleanup(target.Close)
	return func() bool {
		return !slices.ContainsFunc(keys, func(key string) bool {
			return target.Do(m.t.Context(), "GET", key).Value.String() != value
		})
	}
}

// switchOver does what the tool tells its user: it stops the writers, and presses Ctrl-C.
func (m *migration) switchOver() {
	m.t.Helper()
	// Keys are equal before the tool has finished with a snapshot, and it refuses to end then.
	m.whileFollowing("the tool applies the stream", m.mark())
	m.load.stop()
	began := time.Now()
	m.signal(syscall.SIGINT)
	m.mustEnd(0, "The keys equal the source's.")
	m.t.Logf("the switch: %v", time.Since(began).Round(time.Millisecond))
	if m.source.secure { // the target has got the source's password, which this test does not send
		target := &node{Server: &redis.Server{Addr: m.target.Addr(0)}, dial: dialWithPassword}
		target.must(m.t, "ACL", "SETUSER", "default", "nopass")
	}
	m.mustEqual("after the switch")
	m.awaitExpiry()
}

// awaitExpiry waits until keys expire on all nodes of the target.
func (m *migration) awaitExpiry() {
	m.t.Helper()
	for i := range m.target.Len() {
		await(m.t, "expiry resumes", func() bool {
			return m.target.Info(i, "expiry_paused", "INFO", "stats") == "0"
		})
	}
}
