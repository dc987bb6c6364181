package proc

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// formByHand starts nodes from redis.conf files in one directory and forms a cluster of
// them with single CLUSTER commands, as the talk does.
func formByHand(t *testing.T, server string) {
	c := nodes(t, server, 4)
	for i := range c.Len() {
		// What Debian's redis.conf has, among others; the command line wins where both speak.
		text := fmt.Sprintf("# node %d\n\nport 1\nprotected-mode yes\ntimeout 0\n"+
			"tcp-keepalive 300\nloglevel notice\nsave \"\"\nmaxmemory-policy noeviction\n"+
			"appendonly no\ndbfilename dump%d.rdb\n"+
			"client-output-buffer-limit pubsub 32mb 8mb 60\n"+
			"cluster-require-full-coverage no\n"+
			"proc-title-template \"{title} {listen-addr}\"\n", i, i)
		if err := c.Configure(i, text); err != nil {
			t.Fatal(err)
		}
	}
	startAll(t, c)
	cli(t, c, at(c, 0, "CONFIG", "GET", "cluster-require-full-coverage"), "no")
	contains(t, "a lone node", cli(t, c, at(c, 0, "CLUSTER", "INFO")),
		"cluster_state:fail", "cluster_known_nodes:1")
	cli(t, c, at(c, 0, "CLUSTER", "MEET", "127.0.0.1", strconv.Itoa(c.Port(1))), "OK")
	eventually(t, "both know each other", func() bool {
		return known(c, 0) == "2" && known(c, 1) == "2"
	})

	words := []string{"CLUSTER", "ADDSLOTS"}
	for slot := range 8192 {
		words = append(words, strconv.Itoa(slot))
	}
	cli(t, c, at(c, 0, words...), "OK")
	cli(t, c, at(c, 1, "CLUSTER", "ADDSLOTSRANGE", "8192", "16383"), "OK")
	contains(t, "a slot twice", cli(t, c, at(c, 1, "CLUSTER", "ADDSLOTS", "5")),
		"ERR Slot 5 is already busy")
	for _, i := range []int{2, 3} {
		cli(t, c, at(c, i, "CLUSTER", "MEET", "127.0.0.1", strconv.Itoa(c.Port(0))), "OK")
	}
	eventually(t, "all know each other", func() bool {
		return known(c, 1) == "4" && known(c, 2) == "4" && known(c, 3) == "4"
	})
	for _, i := range []int{2, 3} {
		cli(t, c, at(c, i, "CLUSTER", "REPLICATE", id(t, c, i-2)), "OK")
	}
	eventually(t, "the cluster is whole", func() bool { return c.Unsettled() == "" })
	cli(t, c, []string{"--cluster", "check", c.Addr(3)}, agreed, covered,
		"slots:[0-8191] (8192 slots) master\n   1 additional replica(s)")
	eventually(t, "CLUSTER SLOTS lists the replicas", func() bool {
		return strings.Contains(c.Call(1, "CLUSTER", "SLOTS").Value.String(), id(t, c, 2))
	})
	cli(t, c, append([]string{"-c"}, at(c, 0, "SET", "a", "1")...), "OK")
	cli(t, c, append([]string{"-c"}, at(c, 2, "GET", "a")...), "1")
	if _, err := os.Stat(c.ConfigFile(3)); err != nil {
		t.Errorf("the cluster config file is not in the working directory: %v", err)
	}
}

// restartInTurn relies on what restart scripts do: when redis-cli returns from SHUTDOWN, the node
// has let go of its ports.
func restartInTurn(t *testing.T, server string) {
	c := nodes(t, server, 3)
	c.nodes[1].args = append(c.nodes[1].args, "--event-loop", "no")
	startAll(t, c)
	if err := c.Form(0); err != nil {
		t.Fatal(err)
	}
	for i := range c.Len() {
		cli(t, c, at(c, i, "SHUTDOWN"))
		contains(t, "the log, when SHUTDOWN has returned", c.LogTail(i), "msg=stopped")
		eventually(t, "the process is gone", func() bool { return !c.Running(i) })
		if err := c.Start(i); err != nil {
			t.Fatal(err)
		}
	}
}

// passwords guards clients and the bus: nodes that have another secret, or none, are refused, and
// whoever sends CLUSTER MEET is told.
func passwords(t *testing.T, server string) {
	c := nodes(t, server, 5)
	for i, secret := range []string{"secret", "secret", "secret", "other", ""} {
		c.nodes[i].args = append(c.nodes[i].args, "--requirepass", "secret")
		if secret != "" {
			c.nodes[i].args = append(c.nodes[i].args, "--masterauth", secret)
		}
	}
	c.nodes[4].args = nil // a stranger's node: it asks nobody for a password
	startAll(t, c)
	auth := []string{"-a", "secret", "--no-auth-warning"}
	with := func(args ...string) []string { return append(append([]string{}, auth...), args...) }
	contains(t, "without a password", cli(t, c, at(c, 0, "CLUSTER", "INFO")),
		"NOAUTH Authentication required.")
	create := with("--cluster", "create", c.Addr(0), c.Addr(1), c.Addr(2), "--cluster-yes")
	cli(t, c, create, agreed, covered)
	cli(t, c, with(append([]string{"-c"}, at(c, 0, "SET", "a", "1")...)...), "OK")
	meet := func(from, to int, reason string) {
		t.Helper()
		words := at(c, from, "CLUSTER", "MEET", "127.0.0.1", strconv.Itoa(c.Port(to)))
		cli(t, c, with(words...), reason, hintToOperators)
	}
	for stranger, reasons := range map[int][2]string{
		3: {"another password", "another password"}, 4: {"the peer has none", "this node has none"},
	} {
		meet(0, stranger, reasons[0])
		meet(stranger, 0, reasons[1])
	}
	for _, i := range []int{0, 3, 4} {
		contains(t, "the log of a node that refuses, or is refused", c.LogTail(i),
			"authentication failed", hintToOperators)
	}
	for i, want := range []string{"3", "3", "3", "1", "1"} {
		contains(t, "who knows whom", cli(t, c, with(at(c, i, "CLUSTER", "INFO")...)),
			"cluster_known_nodes:"+want)
	}
	cli(t, c, with(append([]string{"-c"}, at(c, 1, "GET", "a")...)...), "1")
}

// stockConfig starts a node with Debian's redis.conf, of which only the places of files are
// changed, has it write the file anew, and starts it with that.
func stockConfig(t *testing.T, server string) {
	stock, err := os.ReadFile("/etc/redis/redis.conf")
	if err != nil {
		t.Skipf("Debian's redis.conf: %v", err)
	}
	c := nodes(t, server, 1)
	places := fmt.Sprintf("\ndir %s\nlogfile \"\"\npidfile redoubt.pid\n", c.Dir)
	if err := c.Configure(0, string(stock)+places); err != nil {
		t.Fatal(err)
	}
	startAll(t, c)
	eventually(t, "the node serves", func() bool { return Serve(c.Addr(0)) })
	cli(t, c, at(c, 0, "-n", "15", "SET", "a", "1"), "OK")
	cli(t, c, at(c, 0, "CONFIG", "SET", "maxmemory", "100mb"), "OK")
	cli(t, c, at(c, 0, "CONFIG", "REWRITE"), "OK")
	if err := c.Signal(0, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	startAll(t, c)
	cli(t, c, at(c, 0, "-n", "15", "GET", "a"), "1")
	cli(t, c, at(c, 0, "CONFIG", "GET", "maxmemory"), "104857600")
	log, err := os.ReadFile(c.Log(0))
	if err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(string(log), "level=WARN msg=\"directive"); n != 2 {
		t.Errorf("%d warnings of two starts, want those about daemonize:\n%s", n, log)
	}
}
