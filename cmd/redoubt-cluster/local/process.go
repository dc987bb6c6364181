package local

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/resp/server/config"
)

// logTail is how many lines of a log are shown when a node does not come up.
const logTail = 5

// startAll starts those of the nodes that do not run, and returns how many they were. It starts
// none if another process holds one of their ports, so that no unrelated server joins the cluster.
func (c *Cluster) startAll(ctx context.Context, ports []int) (started int, err error) {
	var missing []int
	for _, port := range ports {
		runs, err := c.awaitRunning(ctx, port)
		if err == nil && !runs {
			missing, err = append(missing, port), c.checkPorts(port)
		}
		if err != nil {
			return 0, err
		}
	}
	if err := os.MkdirAll(c.dir, 0o755); err != nil {
		return 0, err
	}
	for _, port := range missing {
		if err := c.start(ctx, port); err != nil {
			return 0, err
		}
	}
	return len(missing), nil
}

// start launches a node, and waits until it answers.
func (c *Cluster) start(ctx context.Context, port int) error {
	args := []string{
		"-", // read the password from standard input, which ps does not show
		"--bind", host, "--dir", c.dir,
		"--cluster-enabled", "yes", "--cluster-config-file", filepath.Base(c.file(port, ".conf")),
		"--logfile", c.file(port, ".log"), "--pidfile", c.file(port, ".pid"),
	}
	cmd := exec.Command(c.serverPath(), slices.Concat(args, c.portArgs(port), c.extra)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // outlives this program and its terminal
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	cmd.Stdin = strings.NewReader("requirepass " + config.Quote(c.access.Password) + "\n")
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("starting %s: %w: install redoubt-server beside this program or "+
			"in PATH, or give its path with --server", cmd.Path, err)
	}
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	deadline := time.After(c.Wait)
	for {
		// Even after Ctrl-C: until the node has written its pid file, `down` would not find it.
		if err := c.ping(context.WithoutCancel(ctx), port); err == nil || access.IsMistake(err) {
			return cmp.Or(err, ctx.Err())
		}
		select {
		case err := <-exited:
			why := bytes.TrimSpace(stderr.Bytes()) // preferred: the log only repeats it
			if len(why) == 0 {
				why = tail(c.file(port, ".log"))
			}
			return fmt.Errorf("the node on port %d ended at once (%v): %s", port, err, why)
		case <-deadline:
			return fmt.Errorf("the node on port %d does not answer\n%s", port,
				tail(c.file(port, ".log")))
		case <-time.After(access.PollInterval):
		}
	}
}

// serverPath returns the path of --server. Without one it looks in this program's directory, and
// then leaves the search in PATH to exec.
func (c *Cluster) serverPath() string {
	const name = "redoubt-server"
	if self, err := os.Executable(); err == nil && c.server == "" {
		if beside, err := exec.LookPath(filepath.Join(filepath.Dir(self), name)); err == nil {
			return beside
		}
	}
	return cmp.Or(c.server, name)
}

// ping returns nil if a node answers. LOADING counts: the node may need the others to get further.
func (c *Cluster) ping(ctx context.Context, port int) error {
	conn, err := c.access.Dial(ctx, addrOf(port))
	if err == nil {
		conn.Close()
	}
	if errors.Is(err, access.ErrLoading) {
		return nil
	}
	return err
}

// awaitRunning waits until the process of a node answers, or has ended: it may be starting, or
// stopping. It reports whether there is such a process.
func (c *Cluster) awaitRunning(ctx context.Context, port int) (runs bool, err error) {
	err = c.poll(ctx, func() error {
		pid := c.running(port)
		if runs = pid != 0; !runs {
			return nil
		}
		err := c.ping(ctx, port)
		if err != nil && !access.IsMistake(err) {
			return fmt.Errorf("the node on port %d runs as process %d, but does not answer: %w",
				port, pid, err)
		}
		return err
	})
	return runs, err
}

// stopAll stops nodes, one after the other. Those that have not ended within c.Wait are killed.
func (c *Cluster) stopAll(ctx context.Context, ports []int) (err error) {
	deadline := time.Now().Add(c.Wait)
	for _, port := range ports {
		if err = errors.Join(err, c.stop(ctx, port, deadline)); ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return err
}

// stop sends a node SIGTERM, and waits for it to exit. At the deadline it kills the node.
func (c *Cluster) stop(ctx context.Context, port int, deadline time.Time) error {
	pid, err := c.pidOf(port)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if !c.isNode(port, pid) {
		return os.Remove(c.file(port, ".pid"))
	}
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
		return fmt.Errorf("stopping process %d: %w", pid, err)
	}
	for ; c.isNode(port, pid) && ctx.Err() == nil; time.Sleep(access.PollInterval) {
		if time.Now().After(deadline) {
			_ = syscall.Kill(pid, syscall.SIGKILL)
			return fmt.Errorf("process %d did not end in time and was killed", pid)
		}
	}
	return nil
}

// running returns the id of a node's process, or 0.
func (c *Cluster) running(port int) int {
	if pid, err := c.pidOf(port); err == nil && c.isNode(port, pid) {
		return pid
	}
	return 0
}

// pidOf reads a node's pid file.
func (c *Cluster) pidOf(port int) (int, error) {
	b, err := os.ReadFile(c.file(port, ".pid"))
	if err != nil {
		return 0, err
	}
	pid, err := strconv.Atoi(string(bytes.TrimSpace(b)))
	if err != nil || pid < 1 {
		return 0, fmt.Errorf("%s holds no process id", c.file(port, ".pid"))
	}
	return pid, nil
}

// isNode reports whether pid is alive and runs that node: process ids are used again, also by
// another node after the machine has restarted.
func (c *Cluster) isNode(port, pid int) bool {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if errors.Is(err, os.ErrNotExist) && syscall.Kill(pid, 0) == nil {
		return true // no /proc on this system
	}
	return err == nil && bytes.Contains(b, []byte("redoubt-server")) &&
		bytes.Contains(b, []byte(c.file(port, ".pid")))
}

// tail is the end of a log file.
func tail(path string) []byte {
	b, err := os.ReadFile(path)
	if err != nil {
		return nil
	}
	lines := bytes.Split(bytes.TrimSpace(b), []byte("\n"))
	return bytes.Join(lines[max(0, len(lines)-logTail):], []byte("\n"))
}
