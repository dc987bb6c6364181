// Package proc runs clusters of real redoubt-server processes on real ports with real
// files, and kills them with real signals.
//
// Its job: processes, ports, directories, redis-cli, and a network (Network) and disks (Disk) that
// can be disturbed. Not its job: to judge a history; Load only looks for acknowledged writes.
package proc

import (
	"bytes"
	"cmp"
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
	"time"

	"github.com/redoubtdb/redoubt/cmd/form"
	"github.com/redoubtdb/redoubt/jepsen/ports"
	"github.com/redoubtdb/redoubt/resp/client"
)

const (
	pollInterval = 50 * time.Millisecond
	logTailBytes = 8000
)

// Cluster is the processes of one test, in one working directory.
type Cluster struct {
	Dir    string
	server string
	ports  *ports.Row
	nodes  []*process
	loads  []*Load

	// Everywhere leaves out --bind for nodes that are started from now on, so that they listen on
	// all addresses.
	Everywhere bool
	// Grouped gives each node a process group, which Signal reaches as a whole: redis-server writes
	// snapshots in a child, which would go on alone. It is set before any node is started.
	Grouped bool
	// Standalone, Sentinel and HTTP open those ports on nodes that are started from now on.
	Standalone, Sentinel, HTTP bool
}

// process is one node: its port and files outlive the process.
type process struct {
	host  string
	port  int                   // that clients use
	own   int                   // where it listens; 0: port
	dir   string                // where it runs
	start func(*exec.Cmd) error // on its machine
	conf  string                // a redis.conf, "" none
	args  []string
	cmd   *exec.Cmd
	done  chan struct{} // closed when the process is gone
}

// Build compiles redoubt-server into dir and returns its path.
func Build(dir string, flags ...string) (string, error) {
	return build("redoubt-server", dir, flags...)
}

// BuildTool compiles redoubt-cluster into dir and returns its path.
func BuildTool(dir string) (string, error) { return build("redoubt-cluster", dir) }

// build compiles one of the module's programs.
func build(program, dir string, flags ...string) (string, error) {
	path := filepath.Join(dir, program)
	args := append([]string{"build", "-o", path}, flags...)
	args = append(args, "github.com/redoubtdb/redoubt/cmd/"+program)
	out, err := exec.Command("go", args...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("building %s: %w\n%s", program, err, out)
	}
	return path, nil
}

// New prepares n nodes on a row of free ports; none runs. Further arguments go to each node.
func New(server, dir string, n int, args ...string) (*Cluster, error) {
	p, err := ports.Claim(n)
	if err != nil {
		return nil, err
	}
	c := &Cluster{Dir: dir, server: server, ports: p}
	for _, port := range p.Numbers {
		c.nodes = append(c.nodes, &process{
			host: "127.0.0.1", port: port, dir: dir, start: (*exec.Cmd).Start, args: args,
		})
	}
	return c, nil
}

// NewOn prepares a node for each place in a network, in a directory of its own: some servers keep
// files with fixed names.
func NewOn(n Network, server, dir string, args ...string) (*Cluster, error) {
	c := &Cluster{Dir: dir, server: server, ports: &ports.Row{}}
	for i := range n.Ways().Len() {
		p := n.node(i)
		p.args = slices.Concat(p.args, args)
		p.dir = filepath.Join(dir, fmt.Sprintf("machine-%d", i+1))
		if err := os.Mkdir(p.dir, 0o755); err != nil {
			return nil, err
		}
		c.nodes = append(c.nodes, p)
	}
	return c, nil
}

// Use makes the nodes that are started from now on run another program.
func (c *Cluster) Use(server string) { c.server = server }

// Len is the number of nodes.
func (c *Cluster) Len() int { return len(c.nodes) }

// Port is the client port of node i.
func (c *Cluster) Port(i int) int { return c.nodes[i].port }

// Addr is the client address of node i.
func (c *Cluster) Addr(i int) string {
	return net.JoinHostPort(c.nodes[i].host, strconv.Itoa(c.nodes[i].port))
}

// Addrs is the client addresses of all nodes.
func (c *Cluster) Addrs() []string {
	var out []string
	for i := range c.nodes {
		out = append(out, c.Addr(i))
	}
	return out
}

// ConfigFile is node i's cluster-config-file.
func (c *Cluster) ConfigFile(i int) string {
	return filepath.Join(c.nodes[i].dir, fmt.Sprintf("node-%d.conf", c.nodes[i].port))
}

// DataDir is node i's data directory.
func (c *Cluster) DataDir(i int) string {
	return filepath.Join(c.nodes[i].dir, fmt.Sprintf("node-%d.data", c.nodes[i].port))
}

// SetClock lets the clock of node i be off by so many seconds, if its program was built for that
// (mutant.Clock). The node needs a directory of its own (NewOn).
func (c *Cluster) SetClock(i int, off int) error {
	return os.WriteFile(filepath.Join(c.nodes[i].dir, "clock"), []byte(strconv.Itoa(off)), 0o644)
}

// Log is the log file of node i.
func (c *Cluster) Log(i int) string {
	return filepath.Join(c.Dir, fmt.Sprintf("log-%d", c.nodes[i].port))
}

// Start launches node i and waits until it answers.
func (c *Cluster) Start(i int) error {
	if err := c.Launch(i); err != nil {
		return err
	}
	return c.AwaitPing(i, 20*time.Second)
}

// Configure gives node i a redis.conf. Its command line still overrides that.
func (c *Cluster) Configure(i int, text string) error {
	p := c.nodes[i]
	p.conf = filepath.Join(c.Dir, fmt.Sprintf("redis-%d.conf", p.port))
	return os.WriteFile(p.conf, []byte(text), 0o644)
}

// Launch starts node i without waiting.
func (c *Cluster) Launch(i int) error {
	p := c.nodes[i]
	log, err := os.OpenFile(c.Log(i), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	var args []string
	if p.conf != "" {
		args = append(args, p.conf)
	}
	if !c.Everywhere {
		args = append(args, "--bind", p.host)
	}
	args = append(args, "--port", strconv.Itoa(cmp.Or(p.own, p.port)), "--cluster-enabled", "yes",
		"--enable-debug-command", "yes",
		"--cluster-config-file", filepath.Base(c.ConfigFile(i)))
	args = slices.Concat(args, c.furtherPorts(i), p.args)
	p.cmd = exec.Command(c.server, args...)
	p.cmd.Dir, p.cmd.Stdout, p.cmd.Stderr = p.dir, log, log
	p.cmd.SysProcAttr = cmp.Or(endsWithUs(), &syscall.SysProcAttr{})
	p.cmd.SysProcAttr.Setpgid = c.Grouped
	if err := p.start(p.cmd); err != nil {
		p.cmd = nil
		return err
	}
	done := make(chan struct{})
	p.done = done
	go func() {
		_ = p.cmd.Wait()
		close(done)
	}()
	return nil
}

// Command prepares a process that is no node. Like the nodes, it ends with this one on Linux.
func Command(path string, args ...string) *exec.Cmd {
	cmd := exec.Command(path, args...)
	cmd.SysProcAttr = endsWithUs()
	return cmd
}

// AwaitPing waits until node i answers PING.
func (c *Cluster) AwaitPing(i int, limit time.Duration) error {
	p := c.nodes[i]
	for end := time.Now().Add(limit); ; time.Sleep(pollInterval) {
		err := c.Call(i, "PING").Err
		if err == nil || strings.HasPrefix(err.Error(), "NOAUTH") ||
			strings.HasPrefix(err.Error(), "DENIED") { // strangers may be refused
			return nil
		}
		select {
		case <-p.done:
			return fmt.Errorf("node %d on port %d ended: %s", i, p.port, c.LogTail(i))
		default:
		}
		if time.Now().After(end) {
			return fmt.Errorf("node %d on port %d does not answer: %s", i, p.port, c.LogTail(i))
		}
	}
}

// Signal sends a signal to node i. After SIGKILL and SIGTERM it waits for the end.
func (c *Cluster) Signal(i int, s syscall.Signal) error {
	p := c.nodes[i]
	if p.cmd == nil {
		return nil
	}
	if c.Grouped && c.Running(i) {
		_ = syscall.Kill(-c.Pid(i), s) // it may just have ended
	} else if err := p.cmd.Process.Signal(s); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	if s == syscall.SIGKILL || s == syscall.SIGTERM {
		select {
		case <-p.done:
		case <-time.After(30 * time.Second):
			return fmt.Errorf("node %d did not end after %v: %s", i, s, c.LogTail(i))
		}
		p.cmd = nil
	}
	return nil
}

// Pause sends SIGSTOP to nodes, and waits until all their threads have stopped. The signal is given
// to one thread. While that one waits for a processor or the disk, the others still acknowledge
// writes. Without /proc, Pause does not wait.
func (c *Cluster) Pause(nodes ...int) error {
	for _, i := range nodes {
		if err := c.Signal(i, syscall.SIGSTOP); err != nil {
			return err
		}
	}
	for _, i := range nodes {
		if !Until(30*time.Second, func() bool { return !c.Running(i) || isStopped(c.Pid(i)) }) {
			return fmt.Errorf("node %d has not stopped", i)
		}
	}
	return nil
}

// isStopped reports whether all threads of a process are stopped.
func isStopped(pid int) bool {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid))
	for _, path := range threads {
		if status, _ := os.ReadFile(path); !bytes.Contains(status, []byte("\nState:\tT")) {
			return false
		}
	}
	return true
}

// Pid is the process id of node i, which was started and not ended by Signal.
func (c *Cluster) Pid(i int) int { return c.nodes[i].cmd.Process.Pid }

// Running reports whether node i has a process that lives.
func (c *Cluster) Running(i int) bool {
	p := c.nodes[i]
	if p.cmd == nil {
		return false
	}
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// Close stops the clients, so that none of them meets another test's cluster on these
// ports, and kills every process.
func (c *Cluster) Close() {
	for _, l := range c.loads {
		l.Stop()
	}
	for i := range c.nodes {
		_ = c.Signal(i, syscall.SIGKILL)
	}
	c.ports.Release()
}

// LogTail is the end of node i's log.
func (c *Cluster) LogTail(i int) string {
	b, err := os.ReadFile(c.Log(i))
	if err != nil {
		return err.Error()
	}
	return string(b[max(0, len(b)-logTailBytes):])
}

// Dial connects as clients do.
func Dial(ctx context.Context, addr string) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "tcp", addr)
}

// Call runs one command on node i.
func (c *Cluster) Call(i int, words ...string) client.Reply { return call(c.Addr(i), words) }

func call(addr string, words []string) client.Reply {
	conn, err := client.Open(context.Background(), Dial, addr, 15*time.Second)
	if err != nil {
		return client.Reply{Outcome: client.Failed, Err: err}
	}
	defer conn.Close()
	return conn.Do(words...)
}

// Info reads one field of a reply of "name:value" lines.
func (c *Cluster) Info(i int, field string, words ...string) string {
	for line := range strings.SplitSeq(c.Call(i, words...).Value.String(), "\r\n") {
		if v, ok := strings.CutPrefix(line, field+":"); ok {
			return v
		}
	}
	return ""
}

// Role is "master" or "slave", as node i says, and "" if it does not answer.
func (c *Cluster) Role(i int) string { return c.Info(i, "role", "INFO", "replication") }

// CLI runs redis-cli and returns what it printed.
func (c *Cluster) CLI(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	out, err := CLICommand(ctx, args...).CombinedOutput()
	return string(bytes.TrimSpace(out)), err
}

// CLICommand prepares a run of redis-cli that ignores the password in the user's environment, which
// is for other nodes.
func CLICommand(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "redis-cli", args...)
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "REDISCLI_AUTH=")
	})
	return cmd
}

// Until polls until cond holds; false after limit.
func Until(limit time.Duration, cond func() bool) bool {
	for end := time.Now().Add(limit); time.Now().Before(end); time.Sleep(pollInterval) {
		if cond() {
			return true
		}
	}
	return cond()
}

// Form starts all nodes and has redis-cli make a cluster of them.
func (c *Cluster) Form(replicas int) error {
	for i := range c.nodes {
		if err := c.Start(i); err != nil {
			return err
		}
	}
	args := append([]string{"--cluster", "create"}, c.Addrs()...)
	out, err := c.CLI(append(args, "--cluster-replicas", strconv.Itoa(replicas), "--cluster-yes")...)
	if err != nil {
		return fmt.Errorf("redis-cli --cluster create: %w\n%s", err, out)
	}
	return c.Settle(time.Minute)
}

// FormGroups is Form for any number of masters, without redis-cli. The first nodes become the
// masters, the others their replicas in turn.
func (c *Cluster) FormGroups(masters int) error {
	for i := range c.nodes {
		if err := c.Launch(i); err != nil {
			return err
		}
	}
	for i := range c.nodes {
		if err := c.AwaitPing(i, 20*time.Second); err != nil {
			return err
		}
	}
	plan := form.Plan{
		Nodes: c.Len(), Masters: masters,
		Call: func(i int, words ...string) (string, error) {
			r := c.Call(i, words...)
			return r.Value.String(), r.Err
		},
		Address: func(i int) []string { return []string{c.nodes[i].host, strconv.Itoa(c.Port(i))} },
		Await: func(_ int, f func() error) (err error) {
			Until(time.Minute, func() bool { err = f(); return err == nil })
			return err
		},
	}
	if err := plan.Make(); err != nil {
		return fmt.Errorf("forming the cluster: %w", err)
	}
	return c.Settle(time.Minute)
}

// Settle waits until every running node sees the cluster ok and every group complete.
func (c *Cluster) Settle(limit time.Duration) error {
	var why string
	if Until(limit, func() bool { why = c.Unsettled(); return why == "" }) {
		return nil
	}
	return fmt.Errorf("not settled after %v: %s", limit, why)
}

// AwaitLevel waits until every running node has this level. A new cluster serves before its level
// has risen.
func (c *Cluster) AwaitLevel(level int, limit time.Duration) error {
	want := strconv.Itoa(level)
	for i := range c.nodes {
		if c.Running(i) && !Until(limit, func() bool {
			return c.Info(i, "cluster_level", "CLUSTER", "INFO") == want
		}) {
			return fmt.Errorf("node %d is not at level %s after %v", i, want, limit)
		}
	}
	return nil
}

// Unsettled says what Settle is still waiting for, "" if that is nothing.
func (c *Cluster) Unsettled() string { return c.unsettledAmong(len(c.nodes)) }

// unsettledAmong says what the first n nodes are still waiting for.
func (c *Cluster) unsettledAmong(n int) string {
	for i := range c.nodes[:n] {
		if !c.Running(i) {
			continue
		}
		if s := c.Info(i, "cluster_state", "CLUSTER", "INFO"); s != "ok" {
			return fmt.Sprintf("node %d sees state %q", i, s)
		}
		role := c.Call(i, "INFO", "replication").Value.String()
		if strings.Contains(role, "role:slave") && !strings.Contains(role, "master_link_status:up") {
			return fmt.Sprintf("node %d has no link to its master", i)
		}
		if pending := c.Info(i, "raft_pending", "INFO", "raft"); pending != "" {
			return fmt.Sprintf("the group of node %d: %s", i, pending)
		}
	}
	return ""
}

// Serve gives all slots to a lone node and reports whether it serves yet.
func Serve(addr string) bool {
	conn, err := client.Open(context.Background(), Dial, addr, time.Second)
	if err != nil {
		return false
	}
	defer conn.Close()
	conn.Do("CLUSTER", "ADDSLOTSRANGE", "0", "16383")
	return strings.Contains(conn.Do("CLUSTER", "INFO").Value.String(), "cluster_state:ok") &&
		conn.Do("DEL", "serve").Outcome == client.Done
}
