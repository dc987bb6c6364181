package proc

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/redoubtdb/redoubt/resp/client"
)

// TestRecover loses majorities for good, and brings the cluster back as an operator would.
func TestRecover(t *testing.T) {
	program := toolBinary(t)
	server := serverBinary(t)
	for _, tt := range []struct {
		name string
		run  func(operator)
	}{
		{"TAKEOVER", takeOver},
		{"one group, with bad input and interruptions", recoverOneGroup},
		{"one of two", recoverOneOfTwo},
		{"two of three", recoverTwoOfThree},
		{"three of six", recoverThreeOfSix},
		{"two machines of three", recoverTwoMachines},
		{"all members of a group", recoverWithoutMembers},
		{"empty disks", recoverEmptyDisks},
		{"a cluster of up", recoverLocal},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel() // each waits for silent nodes most of the time
			tt.run(operator{t, program, server})
		})
	}
}

// operator runs redoubt-cluster.
type operator struct {
	t               *testing.T
	program, server string
}

// run wants the program to succeed or to fail, and to print each of the texts.
func (o operator) run(succeeds bool, args []string, wanted ...string) string {
	o.t.Helper()
	out, err := exec.Command(o.program, args...).CombinedOutput()
	if (err == nil) != succeeds {
		o.t.Fatalf("redoubt-cluster %v: %v\n%s", args, err, out)
	}
	o.t.Logf("redoubt-cluster %v\n%s", args, out)
	contains(o.t, fmt.Sprint(args), string(out), wanted...)
	return string(out)
}

func recoverAt(c *Cluster, i int, more ...string) []string {
	return append([]string{"recover", "--addr", c.Addr(i)}, more...)
}

// withoutQuestions is the command line that gives up the lost nodes.
func withoutQuestions(c *Cluster, i int, lost []string) []string {
	return recoverAt(c, i, "--lost", strings.Join(lost, ","), "--yes")
}

// prompt is a run of the program that waits for an answer.
type prompt struct {
	t    *testing.T
	cmd  *exec.Cmd
	in   io.WriteCloser
	out  *bufio.Reader
	text string // printed so far
}

// ask runs the program up to its first question.
func (o operator) ask(args []string, wanted ...string) *prompt {
	o.t.Helper()
	q := &prompt{t: o.t, cmd: exec.CommandContext(o.t.Context(), o.program, args...)}
	q.in, _ = q.cmd.StdinPipe()
	out, _ := q.cmd.StdoutPipe()
	q.cmd.Stderr, q.out = q.cmd.Stdout, bufio.NewReader(out)
	if err := q.cmd.Start(); err != nil {
		o.t.Fatal(err)
	}
	q.await(wanted...)
	return q
}

// await reads up to the next question.
func (q *prompt) await(wanted ...string) {
	q.t.Helper()
	for asked := false; !asked; asked = strings.HasSuffix(q.text, "Type yes:") {
		more, err := q.out.ReadString(':')
		if q.text += more; err != nil {
			q.t.Fatalf("redoubt-cluster %v asks nothing:\n%s", q.cmd.Args[1:], q.text)
		}
	}
	contains(q.t, "the question", q.text, wanted...)
}

// answer types a line, and waits for the end.
func (q *prompt) answer(line string, succeeds bool, wanted ...string) {
	q.t.Helper()
	_, _ = io.WriteString(q.in, line+"\n")
	_ = q.in.Close()
	q.wait(succeeds, wanted...)
}

func (q *prompt) signal(s syscall.Signal, wanted ...string) {
	q.t.Helper()
	if err := q.cmd.Process.Signal(s); err != nil {
		q.t.Fatal(err)
	}
	q.wait(false, wanted...)
}

func (q *prompt) wait(succeeds bool, wanted ...string) {
	q.t.Helper()
	rest, _ := io.ReadAll(q.out)
	q.t.Logf("%v\n%s%s", q.cmd.Args[1:], q.text, rest)
	if err := q.cmd.Wait(); (err == nil) != succeeds {
		q.t.Fatalf("the program has ended with %v", err)
	}
	contains(q.t, "after the question", string(rest), wanted...)
}

// trio is the nodes of a group with one replica.
type trio struct{ master, replica, witness int }

// trios returns the groups of a settled cluster.
func trios(t *testing.T, c *Cluster) (all []trio) {
	t.Helper()
	field := func(i int, name string) string { return c.Info(i, name, "INFO", "raft") }
	for master := range c.Len() {
		if c.Role(master) != "master" {
			continue
		}
		g := trio{master, -1, -1}
		for i := range c.Len() {
			if i != master && field(i, "raft_group") == field(master, "raft_group") {
				g.replica = i
			}
			if strings.HasPrefix(field(master, "raft_witness"), id(t, c, i)) {
				g.witness = i
			}
		}
		if g.replica < 0 || g.witness < 0 {
			t.Fatalf("a group is not complete: %+v", g)
		}
		all = append(all, g)
	}
	return all
}

// written has clients write, and stops them. It returns when all members have the writes, so that
// no choice of lost nodes may lose one.
func written(t *testing.T, c *Cluster) *Load {
	t.Helper()
	l := StartLoad(c, 2, clientTimeout)
	await(t, l, 300)
	l.Stop()
	eventually(t, "the members of each group have the same keys", func() bool {
		digests := map[string]string{}
		for i := range c.Len() {
			group := c.Info(i, "raft_group", "INFO", "raft")
			digest := c.Call(i, "DEBUG", "DIGEST").Value.String()
			if other, ok := digests[group]; ok && other != digest {
				return false
			}
			digests[group] = digest
		}
		return true
	})
	return l
}

// lose kills nodes at one moment, and returns their ids.
func lose(t *testing.T, c *Cluster, nodes ...int) (ids []string) {
	t.Helper()
	for _, i := range nodes {
		ids = append(ids, id(t, c, i))
	}
	if err := c.Pause(nodes...); err != nil {
		t.Fatal(err)
	}
	for _, i := range nodes {
		sendSignal(t, c, i, syscall.SIGKILL)
	}
	return ids
}

// ownKey returns a key that a master has just written.
func ownKey(t *testing.T, c *Cluster, master int) string {
	t.Helper()
	for n := range 1000 {
		if key := fmt.Sprint("own:", n); c.Call(master, "SET", key, "1").Outcome == client.Done {
			return key
		}
	}
	t.Fatalf("node %d takes no write", master)
	return ""
}

func startAgain(t *testing.T, c *Cluster, nodes ...int) {
	t.Helper()
	for _, i := range nodes {
		if err := c.Start(i); err != nil {
			t.Fatal(err)
		}
	}
}

// A master and its witness are lost. Its replica takes over, and both return together.
func takeOver(o operator) {
	t, c := o.t, clusterOf(o.t, o.server, 6, 1)
	l, g := written(t, c), trios(t, c)[0]
	lose(t, c, g.master, g.witness)
	eventually(t, "TAKEOVER is accepted", func() bool {
		return c.Call(g.replica, "CLUSTER", "FAILOVER", "TAKEOVER").Err == nil
	})
	key := ownKey(t, c, g.replica)
	startAgain(t, c, g.master, g.witness)
	eventually(t, "the old master is a replica", func() bool { return c.Role(g.master) == "slave" })
	settle(t, c)
	cli(t, c, append([]string{"-c"}, at(c, g.master, "GET", key)...), "1")
	audit(t, l)
	if v := verdicts(c); v != "" {
		t.Error(v)
	}
}

// Bad input, no answer and signals change nothing. A plan that a killed program has left goes.
func recoverOneGroup(o operator) {
	t, c := o.t, clusterOf(o.t, o.server, 6, 1)
	l, g := written(t, c), trios(t, c)[0]
	o.run(true, recoverAt(c, g.replica), "nothing to recover")
	lost := lose(t, c, g.master, g.witness)
	const unchanged = "nothing has changed"
	with := func(ids ...string) []string { return withoutQuestions(c, g.replica, ids) }
	o.run(false, with(lost[0], lost[1], strings.Repeat("f", 40)), "no node", unchanged)
	o.run(false, with(lost[0], lost[1], id(t, c, g.replica)), "is not lost", unchanged)
	o.run(false, with(lost[0]), "add --lost "+lost[1], unchanged)
	o.run(false, recoverAt(c, g.replica, "--yes"), "add --lost", unchanged)
	o.run(false, recoverAt(c, g.master), "name a node that runs", unchanged)
	o.run(false, []string{"recover", "--addr", "nowhere"}, "is not HOST:PORT")
	o.run(false, recoverAt(c, g.replica, "-user", "nobody", "-a", "wrong"), "WRONGPASS", unchanged)

	untouched := func() {
		t.Helper()
		if err := c.Call(g.replica, "CLUSTER", "RECOVER", "CANCEL").Err; err == nil {
			t.Fatal("a plan was left behind")
		}
		if known(c, g.replica) != "6" || c.Role(g.replica) != "slave" {
			t.Fatalf("the cluster has changed:\n%s", c.Call(g.replica, "CLUSTER", "NODES").Value)
		}
	}
	args := recoverAt(c, g.replica)
	o.run(false, args, "may be lost", "Type yes", "cancelled; "+unchanged) // without input
	untouched()
	o.ask(args).signal(syscall.SIGINT, unchanged)
	untouched()
	o.ask(args).signal(syscall.SIGKILL)
	o.run(true, with(lost...), "Committed", "No slots need a backup", "has no replica")
	if n := known(c, g.replica); n != "4" {
		t.Errorf("%s nodes are left", n)
	}
	ownKey(t, c, g.replica)
	audit(t, l)
	o.run(true, args, "nothing to recover")
}

// Each write waits for both nodes, so the clients may write all the time.
func recoverOneOfTwo(o operator) {
	t, c := o.t, oneGroup(o.t, o.server, 2)
	l, master := StartLoad(c, 2, clientTimeout), c.master(-1)
	await(t, l, 200)
	o.run(true, withoutQuestions(c, 1-master, lose(t, c, master)), "a new cluster")
	await(t, l, 200)
	audit(t, l)
}

// Two masters without replicas are lost. The third gets their slots, and a backup their keys.
func recoverTwoOfThree(o operator) {
	t, c := o.t, clusterOf(o.t, o.server, 3, 0)
	l := written(t, c)
	backup := backUp(t, c, 1, 2)
	out := o.run(true, withoutQuestions(c, 0, lose(t, c, 1, 2)), "Slots 5461-16383 need a backup")
	o.restore(out, backup)
	audit(t, l)
}

// backUp returns RDB files of masters.
func backUp(t *testing.T, c *Cluster, masters ...int) (files []string) {
	t.Helper()
	for _, i := range masters {
		file := filepath.Join(t.TempDir(), "dump.rdb")
		cli(t, c, at(c, i, "--rdb", file))
		files = append(files, file)
	}
	return files
}

// restore runs the import that recover has printed.
func (o operator) restore(printed string, files []string) {
	o.t.Helper()
	_, line, _ := strings.Cut(printed, "redoubt-cluster import FILE... ")
	line, _, _ = strings.Cut(line, "\n")
	o.run(true, slices.Concat([]string{"import"}, files, strings.Fields(line)))
}

// metaVoterNodes returns the nodes that vote in the metadata group.
func metaVoterNodes(t *testing.T, c *Cluster) (voters []int) {
	t.Helper()
	meta, _, _ := strings.Cut(cli(t, c, at(c, 0, "CLUSTER", "GROUPS")), "\ndata ")
	for i := range c.Len() {
		_, rest, _ := strings.Cut(meta, c.Addr(i)+" ")
		if line, _, _ := strings.Cut(rest, "\n"); strings.Contains(line, "vote=yes") {
			voters = append(voters, i)
		}
	}
	if len(voters) != 5 {
		t.Fatalf("the metadata group is not complete:\n%s", meta)
	}
	return voters
}

// threeToLose returns a node of each group, such that the metadata group and some data group lose
// their majorities, and the remaining member of a group that keeps its own.
func threeToLose(t *testing.T, c *Cluster) (lost []int, healthy int) {
	t.Helper()
	groups, voters := trios(t, c), metaVoterNodes(t, c)
	for choice := range 1 << len(groups) {
		var lost, left []int
		for i, g := range groups {
			members, gone := []int{g.master, g.replica}, choice>>i&1
			lost, left = append(lost, members[gone]), append(left, members[1-gone])
		}
		stays := func(i int) bool { return slices.Contains(left, i) }
		keeps := slices.IndexFunc(groups, func(g trio) bool { return stays(g.witness) })
		loses := slices.ContainsFunc(groups, func(g trio) bool { return !stays(g.witness) })
		gone := slices.DeleteFunc(slices.Clone(voters), stays)
		if 2*len(gone) >= len(voters) && keeps >= 0 && loses {
			return lost, left[keeps]
		}
	}
	t.Fatalf("no such nodes among the groups %v and the voters %v", groups, voters)
	return nil, 0
}

// A healthy group serves while the plan waits. Afterwards a lost node exits, and rejoins empty.
func recoverThreeOfSix(o operator) {
	t, c := o.t, clusterOf(o.t, o.server, 6, 1)
	l := written(t, c)
	nodes, healthy := threeToLose(t, c)
	lost := lose(t, c, nodes...)
	eventually(t, "the healthy group has a master", func() bool {
		leads := c.Info(healthy, "raft_state", "INFO", "raft") == "leader"
		return leads && c.Role(healthy) == "master"
	})
	key := ownKey(t, c, healthy)
	o.ask(recoverAt(c, healthy)).answer("no", false, "nothing has changed")
	o.ask(recoverAt(c, healthy)).signal(syscall.SIGKILL)
	q := o.ask(recoverAt(c, healthy), lost[0], lost[1], lost[2], "nothing is lost", "may be lost")
	cli(t, c, at(c, healthy, "INCR", key), "2")
	q.answer("yes", true, "Committed", "No slots need a backup")
	cli(t, c, at(c, healthy, "INCR", key), "3")
	audit(t, l)

	back := nodes[0]
	for range 2 { // first by a peer's word, then by its own note
		ends(t, "a lost node", c.server, c.Dir, listening(c, back, "--cluster-config-file",
			filepath.Base(c.ConfigFile(back))), "named lost by recovery", "aside to rejoin")
	}
	if err := os.Rename(c.DataDir(back), c.DataDir(back)+".lost"); err != nil {
		t.Fatal(err)
	}
	startAgain(t, c, back)
	eventually(t, "the node is a replica again", func() bool {
		c.Call(back, "CLUSTER", "MEET", "127.0.0.1", strconv.Itoa(c.Port(healthy)))
		return known(c, healthy) == "4" &&
			c.Call(back, "CLUSTER", "REPLICATE", id(t, c, healthy)).Err == nil
	})
	settle(t, c)
	if v := verdicts(c); v != "" {
		t.Error(v)
	}
	audit(t, l)
}

// One group has only its witness left, and no node is spare. The program waits for a new one.
func recoverTwoMachines(o operator) {
	t, c, fresh := o.t, clusterOf(o.t, o.server, 6, 1), nodes(o.t, o.server, 1)
	l, groups := written(t, c), trios(t, c)
	g := groups[0]
	awaitWitness(t, c, g)
	gone := []int{g.master, g.replica}
	for _, other := range groups[1:] {
		if other.replica == g.witness {
			gone = append(gone, other.master)
		} else {
			gone = append(gone, other.replica)
		}
	}
	lost := lose(t, c, gone...)
	q := o.ask(recoverAt(c, g.witness), lost[0], "left for later", "a second plan follows")
	_, _ = io.WriteString(q.in, "yes\n")
	q.await("no node is spare")
	startAgain(t, fresh, 0)
	port := strconv.Itoa(c.Port(g.witness))
	cli(t, fresh, at(fresh, 0, "CLUSTER", "MEET", "127.0.0.1", port), "OK")
	q.answer("yes\nyes\nyes", true, "No slots need a backup", "The master at "+fresh.Addr(0))
	audit(t, l)
}

func awaitWitness(t *testing.T, c *Cluster, g trio) {
	t.Helper()
	eventually(t, "the witness has the last writes", func() bool {
		groups := c.Call(g.master, "CLUSTER", "GROUPS").Value.String()
		return strings.Contains(groups, c.Addr(g.witness)+" witness vote=yes lag=0 ")
	})
}

// A replica of another master takes the place of a group's lost members.
func recoverWithoutMembers(o operator) {
	t, c := o.t, clusterOf(o.t, o.server, 6, 1, "--raft-snapshot-entries", "20",
		"--raft-trailing-entries", "5")
	l, g := written(t, c), trios(t, c)[0]
	backup := backUp(t, c, g.master)
	awaitWitness(t, c, g)
	out := o.run(true, withoutQuestions(c, g.witness, lose(t, c, g.master, g.replica)),
		"No member is left", "Each group has a master")
	if strings.Contains(out, "import FILE") { // unless the witness has had the whole log
		o.restore(out, backup)
	}
	audit(t, l)
}

// Two nodes of three answer, but have lost their data. Nobody is forgotten.
func recoverEmptyDisks(o operator) {
	t, c := o.t, oneGroup(o.t, o.server, 3)
	l := written(t, c)
	lose(t, c, 0, 1)
	for i := range 2 {
		if err := os.RemoveAll(c.DataDir(i)); err != nil {
			t.Fatal(err)
		}
	}
	startAgain(t, c, 0, 1)
	o.run(true, recoverAt(c, 0, "--yes"), "Committed")
	settle(t, c)
	if n := known(c, 2); n != "3" {
		t.Errorf("%s nodes are left", n)
	}
	audit(t, l)
}

// A master without replicas is lost, and no node is spare. Afterwards up, status and down go on
// without it. The cluster has a password.
func recoverLocal(o operator) {
	t := o.t
	c := nodes(t, o.server, 4) // for its ports and its directory
	local := func(command string) []string {
		port := strconv.Itoa(c.Port(0))
		return []string{command, "-server", o.server, "-port", port, "-dir", c.Dir, "-a", "secret"}
	}
	t.Cleanup(func() { _ = exec.Command(o.program, local("down")...).Run() })
	on := func(i int, words ...string) []string {
		return append([]string{"-c", "--no-auth-warning", "-a", "secret"}, at(c, i, words...)...)
	}
	o.run(true, append(local("up"), "-masters", "4", "-replicas", "0", "-standalone-offset", "0"))
	cli(t, c, on(3, "SET", "a", "value"), "OK") // slot 15495, of the last master
	kill(t, filepath.Join(c.Dir, fmt.Sprintf("node-%d.pid", c.Port(0))))
	o.run(false, recoverAt(c, 3, "-a", "wrong"), "it wants a password", "nothing has changed")
	o.run(true, append(withoutQuestions(c, 3, c.Addrs()[:1]), "-a", "secret"),
		"Moved the files", "Slots 0-4095 need a backup")
	o.run(true, local("up"), "The cluster is ok")
	o.run(false, local("status"), "DEGRADED", c.Addr(3)) // no master has a replica
	o.run(true, local("down"), "Stopped 3 nodes")
	o.run(true, local("up"), "The cluster is ok")
	cli(t, c, on(1, "GET", "a"), "value")
}
