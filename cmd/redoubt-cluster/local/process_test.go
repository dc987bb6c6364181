package local

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/cmd/form"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/tier"
)

// create stands in for that of package operate, which imports this one.
func create(ctx context.Context, a *access.Access, masters int, wait time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	plan := form.Plan{Nodes: len(a.Addrs), Masters: masters,
		Call: func(i int, words ...string) (string, error) {
			reply, err := a.Call(ctx, a.Addrs[i], words...)
			return reply.String(), err
		},
		Address: func(i int) []string { return strings.Split(a.Addrs[i], ":") },
		Await:   func(_ int, f func() error) error { return access.Poll(ctx, f) },
	}
	return plan.Make()
}

// TestProcesses has what needs real nodes, and cannot be set up from the command line.
func TestProcesses(t *testing.T) {
	server := tier.Server(t, proc.Build)
	free, err := proc.New(server, t.TempDir(), 2)
	if err != nil {
		t.Fatal(err)
	}
	defer free.Close()
	first, second := free.Port(0), free.Port(1)
	c, err := open(t, "-server", server, "-dir", filepath.Join(t.TempDir(), "data"), "-masters", "2",
		"-replicas", "0", "-port", strconv.Itoa(first), "-standalone-offset", "3000")
	if err != nil {
		t.Fatal(err)
	}
	defer c.down(t.Context())
	must := func(t *testing.T, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	t.Run("a port is in use, and its holder says nothing", func(t *testing.T) {
		for _, port := range []int{second, second + access.BusOffset, second + 3*c.offset} {
			l, err := net.Listen("tcp", addrOf(port))
			must(t, err)
			err = c.up(t.Context(), create, false)
			l.Close()
			if err == nil || !strings.Contains(err.Error(), strconv.Itoa(port)) {
				t.Errorf("port %d: %v", port, err)
			}
			if _, err := os.Stat(c.dir); err == nil {
				t.Fatalf("port %d: a node was started all the same", port)
			}
		}
	})
	t.Run("Ctrl-C while the cluster is formed", func(t *testing.T) {
		ctx, interrupt := context.WithCancel(t.Context())
		interrupted := func(ctx context.Context, a *access.Access, n int, wait time.Duration) error {
			interrupt()
			return create(ctx, a, n, wait)
		}
		if err := c.up(ctx, interrupted, false); !errors.Is(err, context.Canceled) ||
			!strings.Contains(err.Error(), "the cluster is formed") {
			t.Errorf("up: %v", err)
		}
		must(t, c.up(t.Context(), create, false))
	})
	t.Run("a node runs, and still reads its files", func(t *testing.T) {
		must(t, c.stopAll(t.Context(), []int{second}))
		goOn := startHeldUp(t, c, second)
		if !proc.Until(c.Wait, func() bool { return c.running(second) != 0 }) {
			t.Error("down would not find the process")
		}
		time.AfterFunc(2*time.Second, goOn) // long enough for the node to be marked as failed
		must(t, c.up(t.Context(), create, false))
		all, err := c.members(t.Context())
		if err != nil || slices.ContainsFunc(all, func(m access.Member) bool { return m.Failed }) {
			t.Errorf("after up: %+v, %v", all, err)
		}
	})
	t.Run("an old pid file names another node", func(t *testing.T) {
		must(t, c.stopAll(t.Context(), []int{second}))
		must(t, os.WriteFile(c.file(second, ".pid"), fmt.Append(nil, c.running(first)), 0o644))
		must(t, c.up(t.Context(), create, false))
	})
}

// startHeldUp starts a node with a named pipe in place of its config file, so that it waits there
// as if it loaded many keys. goOn puts the file back, and sends its content through the pipe.
func startHeldUp(t *testing.T, c *Cluster, port int) (goOn func()) {
	path, aside := c.file(port, ".conf"), c.file(port, ".aside")
	content, err := os.ReadFile(path)
	if err := errors.Join(err, os.Rename(path, aside), syscall.Mkfifo(path, 0o600)); err != nil {
		t.Fatal(err)
	}
	node := exec.Command(c.server, "--bind", "127.0.0.1", "--port", strconv.Itoa(port),
		"--dir", c.dir, "--pidfile", c.file(port, ".pid"), "--cluster-config-file", path)
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	go func() { _ = node.Wait() }()
	return func() { // after an error here the node does not come up, which the test notices
		pipe, _ := os.OpenFile(path, os.O_WRONLY, 0)
		_ = os.Rename(aside, path)
		_, _ = pipe.Write(content)
		_ = pipe.Close()
	}
}
