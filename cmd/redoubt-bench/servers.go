package main

// Nothing stays behind. Servers are process groups of their own, killed as groups, since
// redis-server writes snapshots in a child; on Linux they die with this program even if it is
// killed. Ports are taken from below those of outgoing connections: a client that looks for a
// killed server would otherwise take its port now and then.

import (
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
	"time"

	"github.com/redoubtdb/redoubt/cmd/form"
	"github.com/redoubtdb/redoubt/jepsen/proc"
)

// system is a program to be compared with others.
type system struct{ name, path string }

const (
	redisName   = "redis-server"
	valkeyName  = "Valkey"
	redis8Name  = "Redis 8"
	redoubtName = "Redoubt"
	otherName   = "the other build"
)

// rival reports whether it is redis-server or one of its successors.
func (s system) rival() bool { return s.name != redoubtName && s.name != otherName }

// shape is how many masters there are, how many replicas each has, and how they are started.
type shape struct {
	masters, replicas int
	empty             int  // so many masters, the last ones, have no slots
	cluster           bool // the nodes speak CLUSTER; those of Redoubt always do
	standalone        bool // they open their standalone ports
	http              bool // they open http-port

	certificate string // a file with the key too, if they are to open tls-port

	redisArgs, redoubtArgs []string // further ones for each node
}

// groupOfThree is what is measured where nothing else is said.
func groupOfThree() shape { return shape{masters: 1, replicas: 2} }

// threeMasters is the smallest cluster that survives the loss of any node.
func threeMasters() shape { return shape{masters: 3, replicas: 1, cluster: true} }

// slots returns the first slot of a master, and the one behind its last.
func (s shape) slots(master int) (first, end int) { return form.Share(master, s.masters-s.empty) }

// servers are the nodes of one system: masters first, then their replicas in turn.
type servers struct {
	*proc.Cluster
	shape
	name  string
	redis bool
	keys  int       // that requests are drawn from
	proxy *exec.Cmd // nil, or a process before them, whose processor time counts as theirs
}

func (v *servers) String() string {
	return fmt.Sprintf("%s (masters: %d, replicas: %d)", v.name, v.masters, v.masters*v.replicas)
}

// each measures the systems one after the other, so that none finds the memory and the disk taken.
func (b *bench) each(ctx context.Context, s shape, measure func(*servers) error) error {
	for _, sys := range b.systems {
		if err := b.with(ctx, sys, s, measure); err != nil {
			return err
		}
	}
	return nil
}

// with starts fresh nodes of a system, measures them, and removes them.
func (b *bench) with(ctx context.Context, sys system, s shape, measure func(*servers) error) error {
	v, err := b.start(ctx, sys, s)
	if err != nil {
		return err
	}
	defer v.remove()
	if err := measure(v); err != nil {
		return fmt.Errorf("%v: %w", v, err)
	}
	return nil
}

// start starts nodes that sync every write, and waits until all of them serve.
func (b *bench) start(ctx context.Context, sys system, s shape) (*servers, error) {
	v := &servers{shape: s, name: sys.name, redis: sys.rival(), keys: usualKeys}
	args := s.redisArgs
	switch {
	case !v.redis:
		v.cluster, args = true, slices.Concat(s.redoubtArgs, b.extra)
	case !s.cluster:
		args = append([]string{"--cluster-enabled", "no"}, args...)
	case sys.name == redisName:
		v.name = "Redis Cluster"
	}
	dir, err := os.MkdirTemp(b.dir, "redoubt-bench-")
	if err != nil {
		return nil, err
	}
	args = append([]string{"--appendfsync", "always"}, args...)
	if v.Cluster, err = proc.New(sys.path, dir, s.masters*(1+s.replicas), args...); err != nil {
		return nil, errors.Join(err, os.Remove(dir))
	}
	v.Grouped, v.Standalone, v.HTTP = true, s.standalone, s.http
	if err := v.launch(ctx); err != nil {
		v.remove()
		return nil, fmt.Errorf("starting %v: %w", v, err)
	}
	return v, nil
}

// remove ends the nodes and gives their disk space back.
func (v *servers) remove() {
	v.Close()
	_ = os.RemoveAll(v.Dir)
}

func (v *servers) launch(ctx context.Context) error {
	for i := range v.Len() {
		if err := v.configure(i, "yes"); err != nil {
			return err
		}
		if err := v.Launch(i); err != nil {
			return err
		}
		if err := v.await(ctx, i, func() error { return v.Call(i, "PING").Err }); err != nil {
			return err
		}
	}
	if v.cluster {
		plan := form.Plan{
			Nodes: v.Len(), Masters: v.masters, Empty: v.empty, Call: v.ask,
			Address: func(i int) []string { return strings.Split(v.Addr(i), ":") },
			Await:   func(i int, f func() error) error { return v.await(ctx, i, f) },
		}
		if err := plan.Make(); err != nil {
			return err
		}
	}
	return v.settle(ctx)
}

// tlsAddr is where a node with a certificate speaks TLS: on a port that is kept free for it.
func (v *servers) tlsAddr(i int) string { return v.SentinelAddr(i) }

// configure writes the redis.conf of a node. A master of redis-server waits for no further replicas
// before it sends its data to one, as it would for five seconds.
func (v *servers) configure(i int, appendOnly string) error {
	var text string
	if v.certificate != "" {
		_, port, _ := strings.Cut(v.tlsAddr(i), ":")
		text = fmt.Sprintf("tls-port %s\ntls-auth-clients no\ntls-cert-file %[2]q\n"+
			"tls-key-file %[2]q\ntls-ca-cert-file %[2]q\n", port, v.certificate)
	}
	if !v.redis {
		return v.Configure(i, text)
	}
	dir := filepath.Join(v.Dir, strconv.Itoa(i))
	text += fmt.Sprintf("dir %q\nsave \"\"\nappendonly %s\nrepl-diskless-sync-delay 0\n", dir,
		appendOnly)
	if i >= v.masters && !v.cluster {
		text += fmt.Sprintf("replicaof 127.0.0.1 %d\n", v.Port(0))
	}
	return cmp.Or(os.MkdirAll(dir, 0o755), v.Configure(i, text))
}

// settle waits until every node serves and every replica has its master.
func (v *servers) settle(ctx context.Context) error {
	for i := range v.Len() {
		if err := v.await(ctx, i, func() error { return v.ready(i) }); err != nil {
			return err
		}
	}
	return nil
}

// ready makes sure that a node's group has all its members, and that it has heard of the whole
// cluster.
func (v *servers) ready(i int) error {
	name, value := "master_link_status", "up"
	if v.leads(i) {
		name, value = "connected_slaves", strconv.Itoa(v.replicas)
	}
	if err := v.expect(i, name, value, "INFO", "replication"); err != nil || !v.cluster {
		return err
	}
	// A node that is to become a replica looks like a master to those that have not heard of it.
	if n := countMasters(v.Call(i, "CLUSTER", "NODES").Value.String()); n != v.masters {
		return fmt.Errorf("it sees %d masters that have not failed", n)
	}
	return cmp.Or(form.Knows(v.ask, i, v.Len()),
		v.expect(i, "cluster_state", "ok", "CLUSTER", "INFO"),
		v.expect(i, "raft_pending", "", "INFO", "raft")) // redis-server has no such field
}

// countMasters counts the nodes in CLUSTER NODES that have no flag such as "fail" behind "master".
func countMasters(nodes string) int { return strings.Count(nodes, "master - ") }

func (v *servers) leads(i int) bool { return v.Info(i, "role", "INFO", "replication") == "master" }

// firstGroup finds the node that serves the first master's slots now, and one of its replicas.
func (v *servers) firstGroup() (master, replica int, err error) {
	for i := 0; i < v.Len(); i += v.masters {
		switch {
		case !v.leads(i):
		case i == 0:
			return 0, v.masters, nil
		default:
			return i, 0, nil
		}
	}
	return 0, 0, errors.New("no node leads")
}

// leadFirst makes sure that the first node is master again, which it may have ceased to be on a
// machine that was busy for too long.
func (v *servers) leadFirst(ctx context.Context) error {
	if err := v.settle(ctx); err != nil || v.leads(0) {
		return err
	}
	if _, err := v.ask(0, "CLUSTER", "FAILOVER"); err != nil {
		return err
	}
	return v.settle(ctx)
}

const (
	startTimeout = time.Minute
	pollInterval = 20 * time.Millisecond
)

// await repeats f, which is about node i, until it succeeds. It gives up when ctx ends, after
// startTimeout, or when the node has ended.
func (v *servers) await(ctx context.Context, i int, f func() error) error {
	return v.awaitWithin(ctx, i, startTimeout, pollInterval, f)
}

func (v *servers) awaitWithin(
	ctx context.Context, i int, limit, interval time.Duration, f func() error,
) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		err := f()
		switch {
		case err == nil:
			return nil
		case !v.Running(i):
			return v.explain(i, errors.New("the process has ended"))
		case pause(ctx, interval) != nil:
			return v.explain(i, fmt.Errorf("gave up waiting: %w", err))
		}
	}
}

// explain adds the end of a node's log to an error.
func (v *servers) explain(i int, err error) error {
	return fmt.Errorf("node %d: %w; its log ends with:\n%s", i, err, v.LogTail(i))
}

// ask makes one command on a connection of its own; an error reply is an error.
func (v *servers) ask(i int, words ...string) (string, error) {
	r := v.Call(i, words...)
	if r.Err != nil {
		return "", fmt.Errorf("%s on node %d: %w", strings.Join(words, " "), i, r.Err)
	}
	return r.Value.String(), nil
}

// expect asks for a field of a report and fails unless it has the given value.
func (v *servers) expect(i int, name, value string, words ...string) error {
	if is := v.Info(i, name, words...); is != value {
		return fmt.Errorf("%s of node %d is %q, not %q", name, i, is, value)
	}
	return nil
}
