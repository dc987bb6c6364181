package proc

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/tier"
)

// onMachines runs a test in a process that has a network of its own, so that nodes have real
// addresses and no connection comes from a loopback address. Where the system does not allow that
// the test is skipped.
func onMachines(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	tier.Need(t, "redis-cli", "ip")
	code, inside := EnterNetwork("-test.run", "^"+t.Name()+"$", "-test.count", "1", "-test.v")
	switch {
	case inside && OwnNetwork():
		test(t)
	case inside:
		t.Skip("no network namespaces here")
	case code != 0:
		t.Errorf("the test has failed in its own network, with code %d", code)
	}
}

// everywhere starts a node on each of three machines, with arguments of its own, that listens to
// all addresses.
func everywhere(t *testing.T, server string, args ...[]string) (*Cluster, *Machines) {
	t.Helper()
	m, err := NewMachines(len(args), 1)
	if err != nil {
		t.Fatal(err)
	}
	c, err := NewOn(m, server, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	c.Everywhere = true
	closeWithTest(t, c, m)
	for i, own := range args {
		c.nodes[i].args = own
		if err := c.Start(i); err != nil {
			t.Fatal(err)
		}
	}
	return c, m
}

// closeWithTest ends the nodes and their machines with the test, and shows the logs if it fails.
func closeWithTest(t *testing.T, c *Cluster, m *Machines) {
	t.Cleanup(func() {
		for i := range c.Len() {
			if t.Failed() {
				t.Logf("node %d at %s, the end of its log:\n%s", i, c.Addr(i), c.LogTail(i))
			}
		}
		c.Close()
		check(t, m.Close())
	})
}

// create is redis-cli --cluster create over all nodes.
func create(c *Cluster, args ...string) (string, error) {
	args = append(args, "--cluster", "create")
	return c.CLI(append(append(args, c.Addrs()...), "--cluster-yes")...)
}

// redis-cli --cluster create over real addresses: one secret is enough, and where the secrets
// differ or lack it ends with a word about what to set.
func TestCreateOnRealAddresses(t *testing.T) { onMachines(t, createOnRealAddresses) }

func createOnRealAddresses(t *testing.T) {
	server := serverBinary(t)
	auth := []string{"-a", "secret", "--no-auth-warning"}
	same := []string{"--requirepass", "secret"}
	both := []string{"--requirepass", "secret", "--masterauth", "bus"}
	open := []string{"--protected-mode", "no"}
	for _, c := range []struct {
		name string
		args [3][]string
		cli  []string
		want string // of redis-cli
		log  string // of node 0
	}{
		{"requirepass alone", [3][]string{same, same, same}, auth, covered, "member of the cluster"},
		{"requirepass and masterauth", [3][]string{both, both, both}, auth, covered, ""},
		{"one masterauth differs", [3][]string{same, same, both}, auth, hintToOperators, hintToOperators},
		{"no password", [3][]string{}, nil, "protected mode", ""},
		{"open to everybody", [3][]string{open, open, open}, nil, covered, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			nodes, _ := everywhere(t, server, c.args[:]...)
			out, err := create(nodes, c.cli...)
			if (err == nil) != (c.want == covered) {
				t.Errorf("redis-cli ended with %v", err)
			}
			contains(t, "redis-cli --cluster create", out, c.want)
			logs := nodes.LogTail(0) + nodes.LogTail(1) + nodes.LogTail(2)
			if !strings.Contains(logs, c.log) {
				t.Errorf("no log has %q", c.log)
			}
		})
	}
}

// hintToOperators is what refused nodes and their clients are told.
const hintToOperators = "set the same requirepass on all nodes"

// Nodes that listen everywhere restart one after the other on machines with new addresses; the last
// one goes on running while its machine gets one.
func TestNewRealAddresses(t *testing.T) { onMachines(t, newRealAddresses) }

func newRealAddresses(t *testing.T) {
	auth := []string{"-a", "secret", "--no-auth-warning"}
	same := []string{"--requirepass", "secret"}
	c, m := everywhere(t, serverBinary(t), same, same, same)
	if out, err := create(c, auth...); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	on := func(i int, words ...string) string {
		host, port, _ := strings.Cut(c.Addr(i), ":")
		out, _ := c.CLI(append(append(auth, "-c", "-h", host, "-p", port), words...)...)
		return out
	}
	for i := range c.Len() {
		var err error
		if i == c.Len()-1 {
			err = c.Move(m, i, byte(100+i))
		} else {
			err = errors.Join(c.Signal(i, syscall.SIGTERM), c.Move(m, i, byte(100+i)), c.Start(i))
		}
		if err != nil {
			t.Fatal(err)
		}
		eventually(t, fmt.Sprintf("node %d is found again", i), func() bool {
			for j := range c.Len() {
				nodes := on(j, "CLUSTER", "NODES")
				if !strings.Contains(nodes, c.Addr(i)) || strings.Contains(nodes, "fail") {
					return false
				}
			}
			return on((i+1)%3, "SET", "a", fmt.Sprint(i)) == "OK"
		})
	}
}
