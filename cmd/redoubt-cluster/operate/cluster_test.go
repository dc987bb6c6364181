package operate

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
	"sync"
	"testing"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/resp/server/health"
)

// The commands on real processes. A machine is an address 127.0.0.x, and a node is written as that
// x and the index of its port: "30" is the first node of the third machine.

const (
	password = "secret"
	patience = time.Minute
)

// fleet is the processes of one test.
type fleet struct {
	*testing.T
	server  string
	ports   *proc.Cluster // only holds the ports
	running map[string]*exec.Cmd
}

func newFleet(t *testing.T, nodes string) *fleet {
	if l, err := net.Listen("tcp", "127.0.0.2:0"); err != nil {
		t.Skipf("this system has one loopback address: %v", err)
	} else {
		l.Close()
	}
	server := tier.Server(t, proc.Build)
	ports, err := proc.New(server, t.TempDir(), 3)
	if err != nil {
		t.Fatal(err)
	}
	f := &fleet{t, server, ports, map[string]*exec.Cmd{}}
	t.Cleanup(func() {
		for node := range f.running {
			f.kill(node)
		}
		ports.Close()
	})
	f.start(nodes)
	return f
}

func (f *fleet) addr(node string) string {
	return fmt.Sprintf("127.0.0.%c:%d", node[0], f.ports.Port(int(node[1]-'0')))
}

func (f *fleet) addrs(nodes string) (addrs []string) {
	for node := range strings.FieldsSeq(nodes) {
		addrs = append(addrs, f.addr(node))
	}
	return addrs
}

// launch starts a node with an empty directory.
func (f *fleet) launch(node string, args ...string) {
	host, port, _ := net.SplitHostPort(f.addr(node))
	dir, err := os.MkdirTemp(f.ports.Dir, node+"-")
	if err != nil {
		f.Fatal(err)
	}
	cmd := proc.Command(f.server, append([]string{"--bind", host, "--port", port, "--dir", dir,
		"--requirepass", password, "--logfile", filepath.Join(dir, "log")}, args...)...)
	if err := cmd.Start(); err != nil {
		f.Fatal(err)
	}
	f.running[node] = cmd
}

// start launches nodes, and waits until they answer.
func (f *fleet) start(nodes string, args ...string) {
	for node := range strings.FieldsSeq(nodes) {
		f.launch(node, args...)
	}
	for _, addr := range f.addrs(nodes) {
		var err error
		if !proc.Until(patience, func() bool {
			_, err = login().Call(f.Context(), addr, "CLUSTER", "MYID")
			return err == nil || access.IsMistake(err)
		}) {
			f.Fatal(err)
		}
	}
}

func (f *fleet) kill(nodes string) {
	for node := range strings.FieldsSeq(nodes) {
		_ = f.running[node].Process.Kill()
		_ = f.running[node].Wait()
		delete(f.running, node)
	}
}

func login() *access.Access { return &access.Access{Password: password} }

func (f *fleet) call(addr, command string) string {
	f.Helper()
	reply, err := login().Call(f.Context(), addr, strings.Fields(command)...)
	if err != nil {
		f.Fatal(err)
	}
	return reply.String()
}

func (f *fleet) survey(node string) *health.Survey {
	f.Helper()
	s, err := login().SurveyAt(f.Context(), f.addr(node))
	if err != nil {
		f.Fatal(err)
	}
	return s
}

// line makes a command line: each node that is written as @10 becomes its address.
func (f *fleet) line(text string) (words []string) {
	for word := range strings.FieldsSeq(text) {
		if strings.HasPrefix(word, "@") {
			word = f.addr(word[1:3]) + word[3:]
		}
		words = append(words, word)
	}
	return append(words, "-a", password)
}

func (f *fleet) try(ctx context.Context, line string) (string, error) {
	var out strings.Builder
	root := cli.Command{Commands: Commands(), Writer: &out}
	err := root.Run(ctx, append([]string{"redoubt-cluster"}, f.line(line)...))
	return out.String(), err
}

// run runs a command that has to succeed, and to print some texts.
func (f *fleet) run(line string, want ...string) {
	f.Helper()
	out, err := f.try(f.Context(), line)
	f.Logf("%s\n%s", line, out)
	missing := func(text string) bool { return !strings.Contains(out, text) }
	if err != nil || slices.ContainsFunc(want, missing) {
		f.Fatalf("%s: %v; want %q", line, err, want)
	}
}

func (f *fleet) refuse(line, want string) {
	f.Helper()
	if out, err := f.try(f.Context(), line); !fits(err, want) {
		f.Errorf("%s: %v; want %q\n%s", line, err, want, out)
	}
}

// stutter interrupts a command again and again, each time a little later, until it gets through.
// Then it runs once more, and has to find that nothing is left to do.
func (f *fleet) stutter(line, done string) {
	f.Helper()
	for limit, tries := 5*time.Millisecond, 1; ; limit, tries = limit*5/4, tries+1 {
		ctx, cancel := context.WithCancel(f.Context())
		timer := time.AfterFunc(limit, cancel)
		out, err := f.try(ctx, line)
		timer.Stop()
		cancel()
		if err == nil {
			f.Logf("%s: through at try %d\n%s", line, tries, out)
			break
		}
		if !errors.Is(err, context.Canceled) || limit > patience/4 {
			f.Fatalf("%s, try %d: %v\n%s", line, tries, err, out)
		}
	}
	f.run(line, done)
}

// healthy fails the test unless the cluster is healthy at this moment, with so many nodes in each
// group.
func (f *fleet) healthy(node string, sizes ...int) *health.Survey {
	f.Helper()
	s := f.survey(node)
	var got []int
	for _, g := range s.Groups {
		got = append(got, len(members(s, g.ID)))
	}
	if slices.Sort(got); s.Verdict != health.Healthy || !slices.Equal(got, sizes) {
		f.Fatalf("groups of %v, want %v; %s: %+v", got, sizes, s.Verdict, s.Findings)
	}
	return s
}

// write sets keys until check is called, which reads all that were acknowledged from a node.
func (f *fleet) write(seeds string) (check func(node string)) {
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		nc, err := proc.Dial(ctx, addr)
		if err == nil {
			fmt.Fprintf(nc, "AUTH %s\r\n", password)
			_ = nc.SetReadDeadline(time.Now().Add(time.Second))
			_, _ = nc.Read(make([]byte, len("+OK\r\n"))) // an error shows at the next command
		}
		return nc, err
	}
	ctx, stop := context.WithCancel(f.Context())
	var acknowledged []string
	var writer sync.WaitGroup
	writer.Go(func() {
		c := client.NewCluster(dial, f.addrs(seeds), time.Second)
		defer c.Close()
		for i, tick := 0, time.Tick(10*time.Millisecond); ctx.Err() == nil; i++ {
			if key := strconv.Itoa(i); c.Do(ctx, "SET", key, key).Err == nil {
				acknowledged = append(acknowledged, key)
			}
			<-tick
		}
	})
	f.Cleanup(writer.Wait)
	return func(node string) {
		stop()
		writer.Wait()
		c := client.NewCluster(dial, f.addrs(node), patience)
		defer c.Close()
		for _, key := range acknowledged {
			if reply := c.Do(f.Context(), "GET", key); reply.Value.String() != key {
				f.Fatalf("of %d keys, %s is %+v", len(acknowledged), key, reply)
			}
		}
		if len(acknowledged) == 0 {
			f.Error("no write was acknowledged")
		}
	}
}

// Each command is interrupted many times, under writes.
func TestLifeOfACluster(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "10 11 20 21 30 31")
	f.stutter("create @10 @11 @20 @21 @30 @31", "a cluster already")
	f.run("create @10 @11 @20 @21 @30 @31", "It survives the loss of any one machine.",
		"two machines can stop it, and if the disks are gone, take 33 % of the keys.")
	f.mastersAreSpread(f.healthy("31", 2, 2, 2))
	check := f.write("10 20")

	f.kill("30 31")
	f.start("40 41")
	f.refuse("replace --addr @10 127.0.0.3 @40", "2 nodes to replace")
	f.stutter("replace --addr @10 127.0.0.3 @40 @41", "nothing to do")
	f.healthy("40", 2, 2, 2)
	before := planMasters(f.survey("10"), nil)
	f.run("rebalance --addr @10 --dry-run", "Would move", "The slots are where they belong")
	if after := planMasters(f.survey("10"), nil); len(after) != len(before) {
		t.Errorf("a dry run has moved masters")
	}
	f.stutter("rebalance --addr @10", "The masters are where they belong")
	f.mastersAreSpread(f.survey("10"))

	f.start("50 60")
	f.stutter("add --addr @10 @50 @60", "nothing to do")
	s := f.healthy("50", 2, 2, 2, 2)
	for _, g := range s.Groups {
		if g.SlotCount != 4096 {
			t.Errorf("a group has %d slots", g.SlotCount)
		}
	}
	master := members(s, s.Node(s.Observer).Group)[0]
	f.stutter("remove --addr @10 "+master.Addr, "out of the cluster already")
	f.healthy("10", 2, 2, 2)
	check("40")
}

func (f *fleet) mastersAreSpread(s *health.Survey) {
	f.Helper()
	machines := map[string]bool{}
	for _, g := range s.Groups {
		machines[s.Node(g.Leader).Machine] = true
	}
	if len(machines) != len(s.Groups) {
		f.Errorf("%d masters are on the machines %v", len(s.Groups), machines)
	}
}

// One more master is the remedy for a cluster that answers OOM, so that must not stand in its way.
func TestAddToFullCluster(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "10 20")
	f.run("create @10 --replicas 0")
	for i := range 40 {
		f.call(f.addr("10"), fmt.Sprint("SETRANGE ", i, " 100000 x"))
	}
	f.call(f.addr("10"), "CONFIG SET maxmemory 6500kb")
	full := func() bool {
		return slices.ContainsFunc(f.survey("10").Findings,
			func(found health.Finding) bool { return found.Code == health.OutOfMemory })
	}
	if !full() {
		t.Fatalf("a full master has the findings %+v", f.survey("10").Findings)
	}
	f.run("add --addr @10 @20")
	if !proc.Until(patience, func() bool { return !full() }) {
		t.Errorf("with two masters: %+v", f.survey("10").Findings)
	}
}

func TestOneMasterWithTwoReplicas(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "10 20")
	port := strconv.Itoa(f.ports.Port(0))
	late, err := net.Listen("tcp", f.addr("30")) // the node starts when create has missed it
	if err != nil {
		t.Fatal(err)
	}
	created := make(chan error, 1)
	go func() {
		_, err := f.try(t.Context(), "create --addr localhost:"+port+" @20 @30")
		late.Close()
		created <- err
	}()
	if nc, err := late.Accept(); err == nil {
		late.Close()
		nc.Close()
	}
	f.start("30")
	if err := <-created; err != nil {
		t.Fatal(err)
	}
	f.healthy("30", 3)
	check := f.write("10 20 30")
	f.refuse("create @10 @20 @30 --replicas 0", "with 1 master and not 3")
	f.refuse("drain --addr @10 "+port, "fits several nodes")

	f.kill("30") // and installed anew, before anybody has noticed
	f.start("30")
	f.run("replace --addr @10 127.0.0.3 @30", "Replacing 1 node", "is healthy")
	f.run("replace --addr @10 127.0.0.3 @30", "nothing to do")

	s := f.healthy("30", 3)
	master := s.Node(s.Groups[0].Leader).Addr
	f.refuse("remove --addr @10 "+master, "only master with slots")
	f.refuse("drain --addr @10 "+master, "no master would be left")
	f.start("40")
	f.run("replace --addr "+master+" "+master+" @40", "should be stopped", "is healthy")
	if s := f.healthy("40", 3); s.Groups[0].Leader != s.Observer {
		t.Error("the master's replacement is not the master")
	}
	f.run("replace --addr "+master+" "+master+" @40", "nothing to do")
	f.run("remove --addr "+master+" "+master, "out of the cluster already")
	f.stutter("add --addr @40 --replica-of @40 "+master, "already")
	f.stutter("remove --addr @20 --alone @40", "out of the cluster already")
	f.healthy("10", 3)
	check("10")

	f.kill("30")
	f.refuse("remove --addr @10 --alone @20", "would have no majority")
	f.kill("20")
	f.refuse("replace --addr @10 @20 @40", "redoubt-cluster recover")
}

// A lone node that listens on all addresses does not know which one is its own.
func TestGrowingASingleNode(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "20 30")
	f.start("11", "--bind", "0.0.0.0")
	f.run("create @11")
	f.call(f.addr("11"), "SET key value")
	f.run("add --addr @11 --replica-of @11 @20 @30", "to the group of "+f.addr("11"))
	if s := f.healthy("30", 3); s.Groups[0].Keys != 1 {
		t.Errorf("the group has %d keys", s.Groups[0].Keys)
	}
}

func TestNothingChangesAfterBadInput(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "10 20 30 31")
	f.start("40", "--requirepass", "other")
	f.start("41", "--requirepass", "", "--protected-mode", "no")
	f.start("42", "--masterauth", "other")
	f.start("50", "--cluster-announce-port", strconv.Itoa(f.ports.Port(1)))
	f.start("60")
	f.run("create @30 @31", "2 members share the machine 127.0.0.3")
	f.run("create @60", "no replica")
	f.call(f.addr("60"), "SET key value")

	f.run("create @10")
	for node, want := range map[string]string{
		"@40": "wants a password", "@41": "different passwords", "@42": "different passwords",
		"@50": "announces the address " + f.addr("51"), "@51": "nothing listens",
		"@30": "belongs to another cluster", "@60": "1 key", "@20": "named twice",
		"127.0.0.2": "is not HOST:PORT",
	} {
		f.refuse("add --wait 300ms --addr @10 @20 "+node, want)
		if node != "@30" && node != "@60" {
			f.refuse("create --wait 300ms @20 "+node, want)
		}
	}
	f.refuse("create @20 @30", "serves a cluster already")
	f.refuse("create @20 @60", "1 key")
	f.refuse("create @10 localhost:"+strconv.Itoa(f.ports.Port(0)), "the same node")
	f.refuse("add --addr @20 @10", "is in no cluster")
	f.refuse("add --addr @10 @20 --replica-of @30", "no node of the cluster has")
	f.refuse("remove --addr @10 @51", "no node of the cluster has")
	f.refuse("remove --addr @10 @30", "no node of the cluster has")
	f.refuse("rebalance --addr @10 --weights @10=-1", "is not NODE=WEIGHT")
	if !isBlank(f.survey("20")) || len(f.survey("10").Nodes) != 1 || len(f.survey("30").Nodes) != 2 {
		t.Error("a command that was refused has changed a node")
	}
}

func TestRealRedisIsRefused(t *testing.T) {
	redis, err := exec.LookPath("redis-server")
	if err != nil {
		t.Skip("missing programs: redis-server")
	}
	t.Parallel()
	f := newFleet(t, "10")
	f.server = redis
	f.start("20", "--cluster-enabled", "yes")
	f.refuse("create @10 @20", "not Redoubt")
}

func TestMovesThatDoNotEnd(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "10 20 30")
	f.run("create @10 @20 @30 --replicas 0", "3 masters and 0 replicas")
	// The group of the node that is asked takes no part in this migration.
	f.run("rebalance --addr @10 --weights "+f.addr("20")+"=2,"+f.addr("30")+"=0", "Moved 5461 slots")
	f.run("drain --addr @10 @30", "has no slots")

	f.call(f.addr("20"), "SETRANGE a 3000000 x")
	f.call(f.addr("10"), "CONFIG SET maxmemory 1mb")
	f.refuse("drain --addr @30 @20", "stay with "+f.addr("20")+": failed")

	f.call(f.addr("10"), "CONFIG SET maxmemory 0 cluster-slot-migration-bandwidth 1")
	f.refuse("drain --addr @30 @20 --wait 1s", "gave up waiting")
	f.refuse("drain --addr @30 @10 --wait 1s", "gave up waiting") // slots are on their way to it
	f.call(f.addr("10"), "CONFIG SET cluster-slot-migration-bandwidth 0")
	f.run("drain --addr @30 @20")
	if got := f.call(f.addr("10"), "STRLEN a"); got != "3000001" {
		t.Errorf("the key has %s bytes", got)
	}
}

func TestRemovingDeadNodes(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "10 20 30 40 50 60")
	f.run("create @10 @20 @30 @40 --masters 1")
	f.run("add --addr @10 @50 @60", "Moved 8192 slots")
	f.run("drain --addr @10 @50", "Moved 8192 slots")
	f.kill("50 60") // a group without slots, and without a majority
	f.run("rebalance --addr @10", "The slots are where they belong")
	f.run("remove --addr @10 @50", "with 1 replica", "which was down")
	f.kill("10") // the master
	f.run("remove --addr @20 @10", "Removing the node at", "which was down")
	f.run("remove --addr @20 @10", "out of the cluster already")
	// Not healthy: the dead group's witness has set its store aside.
	if s := f.survey("20"); len(s.Nodes) != 3 || !s.Settled {
		t.Errorf("%d nodes are left: %v", len(s.Nodes), s.Unsettled)
	}
}
