package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/load"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/manifest"
	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/client"
)

// The tests run the command against real processes. jepsen/scenarios/backup has the faults at each
// step, in virtual time.

const (
	patience = time.Minute
	// ballast is how many keys of ballastBytes give each master's file several pieces.
	ballast, ballastBytes = 96, 64 << 10
)

func TestBackup(t *testing.T) {
	server := tier.Server(t, proc.Build)
	c := newCluster(t, server, 6, 3)
	cl := client.NewCluster(proc.Dial, c.Addrs(), patience)
	defer cl.Close()
	for i := range ballast {
		value := strings.Repeat("x", ballastBytes)
		must(t, cl.Do(t.Context(), "SET", fmt.Sprint("ballast", i), value).Err)
	}
	t.Run("tar", func(t *testing.T) { testTar(t, c) })
	t.Run("refusals", func(t *testing.T) { testRefusals(t, c) })
	t.Run("full disk", func(t *testing.T) { testFullDisk(t, c) })
	t.Run("long script", func(t *testing.T) { testLongScript(t, c) })
	t.Run("interrupted", func(t *testing.T) { testInterrupted(t, c) })
	t.Run("prefix", func(t *testing.T) { testPrefix(t, c, newCluster(t, server, 2, 2)) })
	t.Run("lost node", func(t *testing.T) { testLostNode(t, c) })
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newCluster(t *testing.T, server string, nodes, masters int) *proc.Cluster {
	c, err := proc.New(server, t.TempDir(), nodes)
	must(t, err)
	t.Cleanup(c.Close)
	must(t, c.FormGroups(masters))
	must(t, c.Settle(patience))
	return c
}

// backUp runs the command, and returns what it has said on standard error, and elsewhere unless
// stdout is given. It allows the longest pause, since the machine may be busy.
func backUp(ctx context.Context, stdout io.Writer, addr string, args ...string) (string, error) {
	var said bytes.Buffer
	cmd := Command()
	if cmd.Writer, cmd.ErrWriter = stdout, &said; stdout == nil {
		cmd.Writer = &said
	}
	err := cmd.Run(ctx, append([]string{"backup", "--addr", addr, "--max-pause", "1s"}, args...))
	return said.String(), err
}

// fails checks the error of a backup into a new directory, of which nothing may be left.
func fails(t *testing.T, err error, text, dir string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("the error lacks %q: %v", text, err)
	}
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("%s is left: %v", dir, err)
	}
}

// A writer sets 0, 1, 2 and so on in all groups, while slots go to and fro. The backup is restored
// into another shape, where the keys are a prefix that has all those acknowledged before it.
func testPrefix(t *testing.T, c, other *proc.Cluster) {
	must(t, c.Call(0, "ACL", "SETUSER", "app", "on", ">secret", "+get", "~*").Err)
	must(t, c.Call(0, "FUNCTION", "LOAD",
		"#!lua name=lib\nredis.register_function('seven', function() return 7 end)").Err)
	ctx, stop := context.WithCancel(t.Context())
	var work sync.WaitGroup
	defer work.Wait()
	defer stop()
	var acked, moves, longest atomic.Int64
	work.Go(func() {
		cl := client.NewCluster(proc.Dial, c.Addrs(), patience)
		defer cl.Close()
		for last := time.Now(); ctx.Err() == nil; {
			if cl.Do(ctx, "SET", fmt.Sprint(acked.Load()), "v").Err == nil {
				acked.Add(1)
				longest.Store(max(longest.Load(), int64(time.Since(last))))
				last = time.Now()
			}
		}
	})
	work.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(5 * time.Millisecond) { // refused until the last is over
			to := int(moves.Load()+1) % 2
			if c.Call(to, "CLUSTER", "MIGRATION", "IMPORT", "0", "2000").Err == nil {
				moves.Add(1)
			}
		}
	})
	if !proc.Until(patience, func() bool { return acked.Load() >= 300 && moves.Load() >= 2 }) {
		t.Fatalf("only %d writes and %d migrations", acked.Load(), moves.Load())
	}
	dir, before, without := filepath.Join(t.TempDir(), "b"), int(acked.Load()), longest.Swap(0)
	said, err := backUp(ctx, nil, c.Addr(4), dir)
	must(t, err)
	t.Logf("%sThe writer's longest wait: %v during the backup, %v before it", said,
		time.Duration(longest.Load()), time.Duration(without))
	stop()
	work.Wait()

	must(t, load.RestoreCommand().Run(t.Context(), []string{"restore", "--addr", other.Addr(0), dir}))
	n := other.Call(0, "DBSIZE").Value.Integer() + other.Call(1, "DBSIZE").Value.Integer() - ballast
	if n < before {
		t.Errorf("%d keys are restored, and %d were acknowledged before the backup", n, before)
	}
	cl := client.NewCluster(proc.Dial, other.Addrs(), patience)
	defer cl.Close()
	for i := range n {
		if r := cl.Do(t.Context(), "GET", fmt.Sprint(i)); r.Value.String() != "v" {
			t.Fatalf("%d keys are restored, but not key %d: %v", n, i, r.Err)
		}
	}
	must(t, other.Call(1, "AUTH", "app", "secret").Err)
	must(t, other.Call(1, "FCALL", "seven", "0").Err)

	tier.Need(t, "redis-check-rdb")
	files, _ := filepath.Glob(filepath.Join(dir, "group-*.rdb"))
	for _, file := range files {
		if out, err := exec.Command("redis-check-rdb", file).CombinedOutput(); err != nil {
			t.Errorf("redis-check-rdb: %v\n%s", err, out)
		}
	}
	if len(files) != 3 {
		t.Errorf("the files are %v", files)
	}
}

func testTar(t *testing.T, c *proc.Cluster) {
	var file bytes.Buffer
	said, err := backUp(t.Context(), &file, c.Addr(0), "-")
	must(t, err)
	b, err := manifest.OpenStream(t.Context(), &file)
	must(t, err)
	defer b.Close()
	must(t, b.Verify(t.Context(), func(int64) {}))
	if b.Keys() != ballast || !strings.Contains(said, fmt.Sprint(ballast, " keys of 3 masters")) ||
		!strings.Contains(said, "Writes were paused for") {
		t.Errorf("it has %d keys, and says: %s", b.Keys(), said)
	}
	closed, broken := io.Pipe()
	closed.Close()
	if _, err := backUp(t.Context(), broken, c.Addr(0), "-"); !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("into a closed pipe: %v", err)
	}
}

func testRefusals(t *testing.T, c *proc.Cluster) {
	must(t, c.Call(0, "ACL", "SETUSER", "finder", "on", ">pw", "+cluster").Err)
	dir := filepath.Join(t.TempDir(), "b")
	for text, args := range map[string][]string{
		"needs one directory": {dir, dir},
		"--max-pause":         {"--max-pause", "2s", dir},
		"password":            {"--user", "finder", "-a", "wrong", dir},
		"+sync":               {"--user", "finder", "-a", "pw", dir},
	} {
		_, err := backUp(t.Context(), nil, c.Addr(0), args...)
		fails(t, err, text, dir)
	}
	must(t, os.MkdirAll(filepath.Join(dir, "mine"), 0o700))
	_, err := backUp(t.Context(), nil, c.Addr(0), dir)
	if left, _ := os.ReadDir(dir); err == nil || !strings.Contains(err.Error(), "not empty") ||
		len(left) != 1 {
		t.Errorf("into a directory in use: %v; it has %v", err, left)
	}
}

func testLongScript(t *testing.T, c *proc.Cluster) {
	must(t, c.Settle(patience))
	cl := client.NewCluster(proc.Dial, c.Addrs(), patience)
	defer cl.Close()
	var script sync.WaitGroup
	defer script.Wait()
	script.Go(func() { cl.Do(t.Context(), "EVAL", "while true do end", "1", "key") })
	defer proc.Until(patience, func() (killed bool) {
		for i := 0; i < c.Len() && !killed; i++ {
			killed = c.Call(i, "SCRIPT", "KILL").Err == nil
		}
		return killed
	})
	var dir string
	var err error
	proc.Until(patience, func() bool { // a backup may come before the script
		dir = filepath.Join(t.TempDir(), "b")
		_, err = backUp(t.Context(), nil, c.Addr(0), "--max-pause", "80ms", dir)
		return err != nil
	})
	fails(t, err, "SCRIPT KILL", dir)
	t.Log(err)
}

func testFullDisk(t *testing.T, c *proc.Cluster) {
	tier.Need(t, "mkfs.ext4", "mount")
	if err := proc.TryDisk(); err != nil {
		t.Skip("no disk can fill here: ", err)
	}
	mount := t.TempDir()
	disk, err := proc.NewDisk(mount, filepath.Join(t.TempDir(), "image"), 16)
	must(t, err)
	defer disk.Close()
	must(t, disk.Fill(ballast*ballastBytes/2))
	dir := filepath.Join(mount, "b")
	_, err = backUp(t.Context(), nil, c.Addr(0), dir)
	fails(t, err, "no space left", dir)
}

// midway returns an address that leads to a node once, and calls f when the first piece of a
// backup has begun to pass.
func midway(t *testing.T, addr string, f func()) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	var relay sync.WaitGroup
	t.Cleanup(func() { l.Close(); relay.Wait() })
	relay.Go(func() {
		tool, err := l.Accept()
		if l.Close(); err != nil {
			return
		}
		defer tool.Close()
		node, err := net.Dial("tcp", addr)
		if err != nil {
			return
		}
		relay.Go(func() { _, _ = io.Copy(node, tool); node.Close() })
		if _, err := io.CopyN(tool, node, ballastBytes); err == nil {
			f()
			_, _ = io.Copy(tool, node)
		}
	})
	return l.Addr().String()
}

// More backups are interrupted than a node keeps freezes, so the last shows that they are freed.
func testInterrupted(t *testing.T, c *proc.Cluster) {
	dir := filepath.Join(t.TempDir(), "b")
	for range 5 {
		ctx, interrupt := context.WithCancel(t.Context())
		_, err := backUp(ctx, nil, midway(t, c.Addr(0), interrupt), dir)
		fails(t, err, "canceled", dir)
	}
}

// The only node that was named dies, and is a master too.
func testLostNode(t *testing.T, c *proc.Cluster) {
	must(t, c.Settle(patience))
	dir := t.TempDir()
	said, err := backUp(t.Context(), nil,
		midway(t, c.Addr(2), func() { _ = c.Signal(2, syscall.SIGKILL) }), dir)
	must(t, err)
	b, err := manifest.Open(t.Context(), dir)
	must(t, err)
	defer b.Close()
	must(t, b.Verify(t.Context(), func(int64) {}))
	if !strings.Contains(said, "Starting again") || b.Keys() < ballast {
		t.Errorf("it has %d keys, and says: %s", b.Keys(), said)
	}
}
