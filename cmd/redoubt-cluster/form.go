package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/cmd/form"
)

// up starts the nodes that are not running, forms the cluster if necessary, and waits until it is
// ok.
func up(ctx context.Context, s *settings) error {
	if err := os.MkdirAll(s.dir, 0o755); err != nil {
		return err
	}
	ran := 0
	for i := range s.count() {
		started, err := start(s, i)
		if err != nil {
			return err
		}
		if !started {
			ran++
		}
	}
	if ran > 0 && (!slices.Equal(s.extra, s.before.Arguments) ||
		s.offsetGiven && s.offset != s.before.Offset) {
		fmt.Printf("%s ran already: the new directives take effect after `down` and `up`\n",
			number(ran, "node"))
	}
	if err := s.saveDirectives(ran < s.count()); err != nil {
		return err
	}
	formed, err := isFormed(s)
	if err != nil {
		return err
	}
	if !formed {
		fmt.Printf("Forming a cluster of %s with %s each\n",
			number(s.masters, "master"), number(s.replicas, "replica"))
		if err := s.savePorts(); err != nil {
			return err
		}
		// A later up could not finish this step, nor tell that replicas are missing.
		err := uninterrupted(func() error { return formCluster(ctx, s) })
		if errors.Is(err, errInterrupted) {
			return fmt.Errorf("the cluster is formed, and its nodes run: %w", err)
		}
		if err != nil {
			return fmt.Errorf("forming the cluster: %w", err)
		}
	}
	if formed && s.sized && s.masters*(1+s.replicas) != s.count() {
		fmt.Printf("%s has a cluster of %d nodes already: `add` and `remove` change that\n",
			s.dir, s.count())
	}
	if err := waitOK(ctx, s); err != nil {
		return err
	}
	if s.password != "" && s.admitsWithoutPassword(ctx, s.addr(0)) {
		fmt.Println("\nClients get in WITHOUT the password: the nodes ran already, or the cluster " +
			"has users of its own. CONFIG SET requirepass on each node changes that.")
	}
	ask := s.access.redisCLI()
	fmt.Printf("\nThe cluster is ok: %s, data in %s\n", portList(s.ports), s.dir)
	s.printStandalone()
	fmt.Printf("  connect     redis-cli %s-c -p %d\n"+
		"  look        redis-cli %s--cluster check 127.0.0.1:%d\n"+
		"  stop        %s\n",
		ask, s.port(0), ask, s.port(0), s.downCommand())
	return nil
}

// isFormed reports whether the nodes have been made a cluster. It is an error if only some of them
// are in a cluster.
func isFormed(s *settings) (bool, error) {
	var alone, joined []int // ports
	slots := "0"
	for i := range s.count() {
		info, err := s.call(i, "CLUSTER", "INFO")
		if err != nil {
			return false, err
		}
		if infoField(info, "cluster_known_nodes") == "1" {
			alone, slots = append(alone, s.port(i)), infoField(info, "cluster_slots_assigned")
		} else {
			joined = append(joined, s.port(i))
		}
	}
	if len(alone) > 0 && len(joined) > 0 {
		return false, fmt.Errorf("the node on port %d is not in the cluster of the others: "+
			"redis-cli -p %d CLUSTER MEET 127.0.0.1 %d takes it in", alone[0], alone[0], joined[0])
	}
	return len(joined) > 0 || len(alone) == 1 && slots != "0", nil
}

// portList formats ports, as a range if they are consecutive.
func portList(ports []int) string {
	first, last := ports[0], ports[len(ports)-1]
	if len(ports) == 1 {
		return fmt.Sprintf("port %d", first)
	}
	if last-first == len(ports)-1 {
		return fmt.Sprintf("ports %d to %d", first, last)
	}
	return "ports " + strings.Trim(fmt.Sprint(ports), "[]")
}

// number formats a count and a noun: "1 node", "2 nodes".
func number(n int, thing string) string {
	if n != 1 {
		thing += "s"
	}
	return fmt.Sprint(n, " ", thing)
}

// downCommand returns the command line that stops this cluster.
func (s *settings) downCommand() string {
	if here, err := filepath.Abs(defaultDir); err == nil && here == s.dir && s.base == defaultPort {
		if os.Getenv("MAKELEVEL") != "" { // `make up` has called this program
			return "make down"
		}
		return os.Args[0] + " down"
	}
	return fmt.Sprintf("%s down -port %d -dir %s", os.Args[0], s.base, s.dir)
}

// formCluster makes the nodes a cluster.
func formCluster(ctx context.Context, s *settings) error {
	p := form.Plan{
		Nodes: s.count(), Masters: s.masters, Call: s.call,
		Address: func(i int) []string { return []string{"127.0.0.1", strconv.Itoa(s.port(i))} },
		Await:   func(_ int, f func() error) error { return poll(ctx, f) },
	}
	return p.Make()
}

// allKnow returns an error unless every node knows every node.
func allKnow(s *settings) error {
	for i := range s.count() {
		if err := form.Knows(s.call, i, s.count()); err != nil {
			return fmt.Errorf("port %d: %w", s.port(i), err)
		}
	}
	return nil
}

// waitOK waits until every node sees the cluster ok, every replica has its master, every group has
// the votes it needs to lose a node, and no node that has come back is still marked as failed.
func waitOK(ctx context.Context, s *settings) error {
	return poll(ctx, func() error {
		for i := range s.count() {
			group, err := s.call(i, "INFO", "raft")
			if err != nil {
				return err
			}
			// Check this before cluster_state: if both are bad, raft_pending gives the reason.
			if pending := infoField(group, "raft_pending"); pending != "" {
				return fmt.Errorf("the group of the node on port %d is not complete: %s", s.port(i),
					pending)
			}
			info, err := s.call(i, "CLUSTER", "INFO")
			if err != nil {
				return err
			}
			if state := infoField(info, "cluster_state"); state != "ok" {
				return fmt.Errorf("the node on port %d sees the cluster in state %q", s.port(i),
					state)
			}
			role, err := s.call(i, "INFO", "replication")
			if err != nil {
				return err
			}
			if strings.Contains(role, "role:slave") &&
				infoField(role, "master_link_status") != "up" {
				return fmt.Errorf("the replica on port %d has no link to its master", s.port(i))
			}
		}
		return noneFailed(s)
	})
}

// noneFailed returns an error if one of the nodes is marked as failed.
func noneFailed(s *settings) error {
	all, err := members(s)
	for _, m := range all {
		if m.failed && m.own {
			return fmt.Errorf("the node on port %d is marked as failed", m.port)
		}
	}
	return err
}

// poll repeats f until it succeeds or ctx ends, and then returns its last error. It gives up at
// once on a wrong password.
func poll(ctx context.Context, f func() error) error {
	for {
		err := f()
		if err == nil || errors.Is(err, errPassword) {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("gave up waiting: %w", err)
		case <-time.After(pollInterval):
		}
	}
}

// down stops all nodes.
func down(ctx context.Context, s *settings) error {
	var errs []error
	running := 0
	for i := range s.count() {
		if pid, err := pidOf(s, i); err == nil && isNode(s, i, pid) {
			running++
		}
		errs = append(errs, stop(ctx, s, i))
	}
	err := errors.Join(errs...)
	switch {
	case running == 0:
		fmt.Printf("No node on %s was running with its data in %s%s\n", portList(s.ports), s.dir,
			s.others())
	case err == nil:
		fmt.Printf("Stopped %s; their data stay in %s\n", number(running, "node"), s.dir)
	}
	return err
}

// others returns a hint about other clusters in the same directory, or "".
func (s *settings) others() (text string) {
	files, _ := filepath.Glob(filepath.Join(s.dir, portsPrefix+"*"))
	for _, file := range files {
		if file != s.portsFile() {
			base := strings.TrimPrefix(filepath.Base(file), portsPrefix)
			text += fmt.Sprintf("; %s has another cluster, for which you give -port %s", s.dir,
				base)
		}
	}
	return text
}

// status prints CLUSTER NODES as the first node that answers sees it.
func status(_ context.Context, s *settings) error {
	nodes, err := s.callAny("CLUSTER", "NODES")
	fmt.Print(nodes)
	return err
}
