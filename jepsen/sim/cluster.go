// Package sim runs whole clusters in one process: real nodes (the same composition as
// redoubt-server) on an in-memory network and in-memory disks, so that inside a
// testing/synctest bubble an hour of faults passes in minutes.
//
// A Cluster starts, kills, restarts, cuts off and freezes nodes, and is formed the way an operator
// does it. The tests in jepsen/scenarios play one scenario each with it, with the helpers of
// simtest. Package nemesis plays faults by chance.
package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/cmd/form"
	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/shardgroup/bus/memnet"
	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	ClientPort = 7000
	BusPort    = ClientPort + 10000
	// ClientHost is the name of the host that all clients are on.
	ClientHost = "client"
	SlotCount  = 16384
)

// Cluster is a set of simulated hosts, each with a disk of its own and at most one
// running node.
type Cluster struct {
	Net    *memnet.Net
	Hosts  []*Host
	Log    *slog.Logger
	Loads  []interface{ Stop() }
	Pace   *pace         // of the clients
	Losses Losses        // that recoveries excuse
	seed   uint64        // of the disk that was made last
	moves  int           // how many new addresses were given out
	DNSLag time.Duration // how long a name leads to the former address of a host that has moved
	Deadly deadly
	// Applying is called before a data member applies an entry, if a test has set it. If it returns
	// true the process dies there.
	Applying atomic.Pointer[func(host int, entry []byte) bool]
	Probe    probe
	guard    atomic.Pointer[Load] // see GuardLastCopies
	// Wrap, if a test has set it, is given each connection that a node has dialed to an address.
	Wrap atomic.Pointer[func(conn net.Conn, from *Host, to string) net.Conn]
}

// Host is one machine: its disk outlives its node.
type Host struct {
	Name  string // of the machine on the network: what links are cut by
	Disk  *memstore.Memory
	Args  []string
	Node  *node.Node   // nil while it is down
	Spare bool         // the cluster was formed without it
	skew  atomic.Int64 // ms: how wrong its wall clock is

	stoppedAt atomic.Pointer[time.Time] // see StopClocks; nil: they run
	Full      atomic.Bool               // its disk has nothing but the reserve
	Short     atomic.Bool               // its disk has shortSpace beside the reserve
	// an operator takes it for lost: its disk has no copy that counts
	Lost atomic.Bool
	died atomic.Int64 // how often its process has died
	cost atomic.Pointer[entryCost]
	// Newest is the highest level that its next node knows, as if its build were older; 0: all.
	Newest slotmap.Level
	// inner is the address from which its node seems to call, as in a container; "": its name.
	inner string

	moved atomic.Pointer[string] // see addr
	stale atomic.Pointer[staleName]
	NoDNS atomic.Int64 // if not 0, the time after which its lookups fail

	Snapshots memstore.SnapshotFaults // of its data members
}

// Addr is where the host's node listens: its name, until the host moves.
func (h *Host) Addr() string { return *cmp.Or(h.moved.Load(), &h.Name) }

// MoveTo sets where the host's next node listens.
func (h *Host) MoveTo(addr string) { h.moved.Store(&addr) }

// staleName is the former address of a host, to which its name leads until some time.
type staleName struct {
	addr  string
	until time.Time
}

// lookUp returns the address to which the host's name leads.
func (h *Host) lookUp() string {
	if s := h.stale.Load(); s != nil && time.Now().Before(s.until) {
		return s.addr
	}
	return h.Addr()
}

// storage is a host's disk as its node sees it.
type storage struct {
	*memstore.Memory
	host    *Host
	cluster *Cluster
}

// FreeSpace implements persistence.SpaceReporter.
func (s storage) FreeSpace() int64 {
	if s.host.Full.Load() {
		return -persistence.UnlimitedSpace
	}
	if s.host.Short.Load() {
		return shortSpace
	}
	return persistence.UnlimitedSpace
}

// New makes a cluster of n hosts; none runs. Log lines of all nodes go to w. The
// arguments are further directives for every node.
func New(n int, w io.Writer, args ...string) *Cluster {
	c := &Cluster{Net: memnet.New(), Pace: newPace(),
		Log: slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{Level: node.LevelVerbose}))}
	for i := range n {
		c.AddHost(i, args)
	}
	return c
}

// AddHost adds host i, with an empty disk. Its node does not run yet.
func (c *Cluster) AddHost(i int, args []string) {
	name := fmt.Sprintf("10.0.0.%d", i+1)
	c.Hosts = append(c.Hosts, &Host{Name: name, Disk: c.NewDisk(), Args: args})
}

// Move gives host i, whose node is down, an address that no host has had before.
func (c *Cluster) Move(i int) {
	c.moves++
	c.Hosts[i].stale.Store(&staleName{c.Hosts[i].lookUp(), time.Now().Add(c.DNSLag)})
	c.Hosts[i].MoveTo(fmt.Sprintf("10.%d.%d.%d", 1+c.moves/250, c.moves%250, i+1))
}

// IP is the address of host i, which its name is until it moves.
func (c *Cluster) IP(i int) string { return c.Hosts[i].Addr() }

// NewDisk is an empty disk. Each has its own seed, which decides what a crash leaves of unfinished
// writes.
func (c *Cluster) NewDisk() *memstore.Memory {
	c.seed++
	disk := memstore.New()
	disk.Seed(c.seed)
	return disk
}

// Reseed gives all hosts disks with other seeds, before anything runs.
func (c *Cluster) Reseed(seed uint64) {
	c.seed = seed << 16
	for _, h := range c.Hosts {
		h.Disk = c.NewDisk()
	}
}

// Name is the name of host i on the network.
func (c *Cluster) Name(i int) string { return c.Hosts[i].Name }

// Addr is where clients reach host i.
func (c *Cluster) Addr(i int) string {
	return net.JoinHostPort(c.Hosts[i].Name, strconv.Itoa(ClientPort))
}

// Addrs is where clients reach any host.
func (c *Cluster) Addrs() []string {
	var out []string
	for i := range c.Hosts {
		out = append(out, c.Addr(i))
	}
	return out
}

// Formed is where clients reach the hosts that formed the cluster.
func (c *Cluster) Formed() (addrs []string) {
	for i, h := range c.Hosts {
		if !h.Spare {
			addrs = append(addrs, c.Addr(i))
		}
	}
	return addrs
}

// Host 0 can be dialled as "10.0.0.1.cluster" whatever address it has, and so on. In an argument
// the placeholder itself stands for the part before the domain.
const (
	Itself = "{host}"
	Domain = ".cluster"
)

// ItsZone in an argument stands for one of three zones: hosts 0 and 1 have the first, and so on.
const ItsZone = "{zone}"

// named is the network of a node, which finds hosts by name too. Unlike bus.TCPNetwork it does not
// remember addresses, so an outage of DNS is as bad as for a node that has just started.
type named struct {
	*memnet.Host
	c    *Cluster
	self *Host
}

// Dial implements bus.Network.
func (n named) Dial(ctx context.Context, addr string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(addr)
	if name, ok := strings.CutSuffix(host, Domain); ok && err == nil {
		if d := time.Duration(n.self.NoDNS.Load()); d > 0 {
			ctx, cancel := context.WithTimeout(ctx, d)
			defer cancel()
			<-ctx.Done()
			return nil, &net.DNSError{Err: "no answer", Name: host, IsTimeout: true}
		}
		for _, h := range n.c.Hosts {
			if h.Name == name {
				addr = net.JoinHostPort(h.lookUp(), port)
			}
		}
	}
	conn, err := n.Host.Dial(ctx, addr)
	if wrap := n.c.Wrap.Load(); wrap != nil && err == nil {
		conn = (*wrap)(conn, n.self, addr)
	}
	if err != nil || n.self.inner == "" {
		return conn, err
	}
	return innerConn{conn, &net.TCPAddr{IP: net.ParseIP(n.self.inner)}}, nil
}

// innerConn is a connection of a node behind address translation.
type innerConn struct {
	net.Conn
	local net.Addr
}

func (c innerConn) LocalAddr() net.Addr { return c.local }

// Dial is how clients connect. They know hosts by name: whatever address they were told, they
// reach the host that it belongs or belonged to, which the last number says.
func (c *Cluster) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if host, port, err := net.SplitHostPort(addr); err == nil {
		host = strings.TrimSuffix(host, Domain)
		if i, err := strconv.Atoi(host[strings.LastIndexByte(host, '.')+1:]); err == nil && 0 < i &&
			i <= len(c.Hosts) {
			addr = net.JoinHostPort(c.IP(i-1), port)
		}
	}
	return c.Net.Host(ClientHost).Dial(ctx, addr)
}

// Node is the node that runs on host i, nil while none does.
func (c *Cluster) Node(i int) *node.Node { return c.Hosts[i].Node }

// Start brings up the node of host i from its disk.
func (c *Cluster) Start(i int) error { return c.StartOn(c.Hosts[i], i) }

// StartOn is Start on the machine h, which is host i or a clone of it.
func (c *Cluster) StartOn(h *Host, i int) error {
	if h.Node != nil {
		return errors.New("sim: it runs already")
	}
	h.Disk.Reopen()
	h.Disk.SetSnapshotFaults("group-", &h.Snapshots)
	args := []string{"--port", strconv.Itoa(ClientPort), "--bind", h.Addr(), "--protected-mode",
		"no",
		"--enable-debug-command", "yes", "--databases", "16"}
	own := strings.NewReplacer(Itself, c.Name(i), ItsZone, "zone-"+strconv.Itoa(i/2%3))
	for _, arg := range h.Args {
		args = append(args, own.Replace(arg))
	}
	cfg, _, err := config.Parse(args, func(string) ([]byte, error) {
		return nil, errors.New("sim: no files")
	})
	if err != nil {
		return err
	}
	log := slog.New(&processLog{c.Log.Handler(), h, h.died.Load()})
	net := c.Net.Host(h.Name)
	h.Node, err = node.Start(node.Deps{
		Storage: storage{h.Disk, h, c}, Bus: named{net, c, h}, Listen: net.Listen,
		Logger:   log.With("host", h.Name),
		Clock:    func() int64 { return h.now().UnixMilli() + h.skew.Load() },
		Applying: func(entry []byte) { h.cost.Load().wait(entry); c.beforeApply(i, entry) },
		Probe:    &c.Probe,
		Newest:   h.Newest, LeaseClock: h.now,
	}, config.NewLive(cfg))
	return err
}

// SetClock makes the wall clock of host i wrong by that much; its monotonic clock stays right.
func (c *Cluster) SetClock(i int, wrong time.Duration) {
	c.Hosts[i].skew.Store(wrong.Milliseconds())
}

// StopClocks stops the wall clock of host i, and the clock by which its leases age, as in a paused
// virtual machine. Its timers go on. The result lets the clocks run again.
func (c *Cluster) StopClocks(i int) (resume func()) {
	c.Hosts[i].stoppedAt.Store(new(time.Now()))
	return func() { c.Hosts[i].stoppedAt.Store(nil) }
}

func (h *Host) now() time.Time {
	if at := h.stoppedAt.Load(); at != nil {
		return *at
	}
	return time.Now()
}

// Stop ends the node of host i as SIGTERM does.
func (c *Cluster) Stop(i int) {
	h := c.Hosts[i]
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	h.Node.Stop(ctx)
	h.Node = nil
}

// Kill ends the nodes of hosts as SIGKILL does, all in the same moment: their connections break,
// nothing they still do reaches their disks, and of the writes under way some or all may have. Time
// may pass until their goroutines have ended and Kill returns.
func (c *Cluster) Kill(hosts ...int) {
	for _, i := range hosts {
		if c.Hosts[i].Node != nil {
			c.Crash(i)
		}
	}
	for _, i := range hosts {
		if h := c.Hosts[i]; h.Node != nil {
			h.Node.Kill()
			h.Node = nil
		}
	}
}

// AllBut returns all hosts but the given ones.
func (c *Cluster) AllBut(spared ...int) (hosts []int) {
	for i := range c.Hosts {
		if !slices.Contains(spared, i) {
			hosts = append(hosts, i)
		}
	}
	return hosts
}

// KillAll is Kill for all hosts.
func (c *Cluster) KillAll() { c.Kill(c.AllBut()...) }

// SilenceDeadHosts makes the nodes' calls to dead hosts hang, as when machines are switched off.
// That holds for open connections too.
func (c *Cluster) SilenceDeadHosts() {
	for _, h := range c.Hosts {
		c.Net.DropRefusals(h.Name)
	}
}

// processLog is the log of a process, which ends when that dies: its goroutines may go on for a
// while.
type processLog struct {
	slog.Handler
	host *Host
	life int64
}

func (m *processLog) Enabled(ctx context.Context, l slog.Level) bool {
	return m.host.died.Load() == m.life && m.Handler.Enabled(ctx, l)
}

func (m *processLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &processLog{m.Handler.WithAttrs(attrs), m.host, m.life}
}

// Crash is the part of Kill that takes effect at once, and may be called from anywhere.
func (c *Cluster) Crash(i int) {
	c.Hosts[i].died.Add(1)
	c.Hosts[i].Disk.Crash()
	c.Net.Crash(c.Hosts[i].Name)
}

// PowerCut ends the nodes of all hosts as a loss of power does: it is Kill, and what only
// the operating system had is lost.
func (c *Cluster) PowerCut() {
	for _, h := range c.Hosts {
		h.Disk.PowerCut()
	}
	c.KillAll()
}

// Wipe empties the data directory of host i and leaves its cluster-config-file, or
// with all takes both.
func (c *Cluster) Wipe(i int, all bool) { c.WipeHost(c.Hosts[i], all) }

// WipeHost is Wipe for a machine that need not be one of the cluster's hosts.
func (c *Cluster) WipeHost(h *Host, all bool) {
	old := h.Disk
	h.Disk = c.NewDisk()
	if all {
		return
	}
	old.Reopen()
	if b, err := old.LoadConfig(); err == nil {
		_ = h.Disk.SaveConfig(b)
	}
}

// Close stops the clients and kills every node.
func (c *Cluster) Close() {
	for _, l := range c.Loads {
		l.Stop()
	}
	c.KillAll()
	// A killed host may have a write on its way to a slow disk. It has to end: the bubble's time
	// stands still as soon as the test is over.
	time.Sleep(time.Minute)
}

// Isolate cuts host i off from all other hosts; clients still reach it.
func (c *Cluster) Isolate(i int) {
	for j, h := range c.Hosts {
		if j != i {
			c.Net.CutBoth(c.Hosts[i].Name, h.Name)
		}
	}
}

// Call runs one command on host i.
func (c *Cluster) Call(i int, words ...string) client.Reply {
	return c.CallFrom(ClientHost, i, words...)
}

// CallFrom is Call by a client on the named machine.
func (c *Cluster) CallFrom(machine string, i int, words ...string) client.Reply {
	addr := net.JoinHostPort(c.IP(i), strconv.Itoa(ClientPort))
	conn, err := client.Open(context.Background(), c.Net.Host(machine).Dial, addr, 30*time.Second)
	if err != nil {
		return client.Reply{Outcome: client.Failed, Err: err}
	}
	defer conn.Close()
	if p := c.Hosts[i].password(); p != "" {
		if r := conn.Do("AUTH", p); client.Broken(r) { // a late OK would pass for the next answer
			return client.Reply{Outcome: client.Failed, Err: r.Err}
		}
	}
	return conn.Do(words...)
}

// Answered reports whether a command was refused with one of these errors of the product.
func Answered(r client.Reply, with ...error) bool {
	return r.Err != nil && slices.ContainsFunc(with, func(err error) bool {
		return r.Err.Error() == err.Error()
	})
}

// password is the one that clients of the host's node need, "" for none.
func (h *Host) password() string {
	if i := slices.Index(h.Args, "--requirepass"); i >= 0 {
		return h.Args[i+1]
	}
	return ""
}

// Info reads one field of a command that answers with "name:value" lines.
func (c *Cluster) Info(i int, field string, words ...string) string {
	for line := range strings.SplitSeq(c.Call(i, words...).Value.String(), "\r\n") {
		if v, ok := strings.CutPrefix(line, field+":"); ok {
			return v
		}
	}
	return ""
}

// Until polls until cond holds; false after limit.
func Until(limit time.Duration, cond func() bool) bool {
	for end := time.Now().Add(limit); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		if cond() {
			return true
		}
	}
	return cond()
}

// Form starts all hosts and makes a cluster of them, as an operator does with ADDSLOTSRANGE, MEET
// and REPLICATE. The first hosts become the masters, the rest their replicas in turn.
func (c *Cluster) Form(masters int) error {
	for i := range c.Hosts {
		if err := c.Start(i); err != nil {
			return fmt.Errorf("starting host %d: %w", i, err)
		}
	}
	// Tests and their pinned seeds rely on this division of the slots, and on these very commands.
	plan := form.Plan{
		Nodes: len(c.Hosts), Masters: masters, NoEpochs: true, Call: c.callForText,
		Share:   func(i, n int) (int, int) { return SlotCount * i / n, SlotCount * (i + 1) / n },
		Address: func(i int) []string { return []string{c.IP(i), strconv.Itoa(ClientPort)} },
		Await: func(i int, f func() error) (err error) {
			limit := 30 * time.Second // for all nodes to meet
			if i >= masters {
				limit = 5 * time.Second // for a replica to finish joining
			}
			Until(limit, func() bool { err = f(); return err == nil })
			return err
		},
	}
	if err := plan.Make(); err != nil {
		return fmt.Errorf("sim: forming the cluster: %w", err)
	}
	return c.Settle(time.Minute)
}

// callForText is Call as a form.Call.
func (c *Cluster) callForText(i int, words ...string) (string, error) {
	r := c.Call(i, words...)
	if r.Err != nil {
		return "", fmt.Errorf("%q on host %d: %w", words, i, r.Err)
	}
	return r.Value.String(), nil
}

// Settle waits until every running node sees the cluster ok, with the map that its metadata leader
// has, and every group has the voters that the map asks for.
func (c *Cluster) Settle(limit time.Duration) error {
	var why string
	if Until(limit, func() bool { why = c.Unsettled(); return why == "" }) {
		return nil
	}
	return fmt.Errorf("sim: not settled after %v: %s", limit, why)
}

// Unsettled says what is not as it should be, "" when all is.
func (c *Cluster) Unsettled() string {
	for i, h := range c.Hosts {
		if h.Node == nil {
			continue
		}
		if s := c.Info(i, "cluster_state", "CLUSTER", "INFO"); s != "ok" {
			return fmt.Sprintf("host %d sees state %q", i, s)
		}
		if why := h.Node.Unsettled(); why != "" {
			return fmt.Sprintf("host %d: %s", i, why)
		}
		if me := h.Node.Map().Node(h.Node.Self()); me != nil && me.Failed {
			return fmt.Sprintf("host %d runs, and is still marked as failed", i)
		}
	}
	if !c.All(c.hasLeadersMap) {
		return "a host lacks the latest map"
	}
	return ""
}

// hasLeadersMap reports whether the map of host i is as new as that of its metadata leader.
func (c *Cluster) hasLeadersMap(i int) bool {
	return c.All(func(j int) bool {
		return c.Node(j).Self() != c.Node(i).MetaLeader() ||
			c.Node(j).Map().Version <= c.Node(i).Map().Version
	})
}

// All reports whether f holds for each host whose node runs.
func (c *Cluster) All(f func(i int) bool) bool {
	for i, h := range c.Hosts {
		if h.Node != nil && !f(i) {
			return false
		}
	}
	return true
}

// Master finds the host that serves a slot, -1 while none does.
func (c *Cluster) Master(slot uint16) int {
	for i, h := range c.Hosts {
		if h.Node != nil && h.Node.Serves(slot) {
			return i
		}
	}
	return -1
}
