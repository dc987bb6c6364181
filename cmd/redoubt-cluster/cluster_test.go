package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/cmd/form"
	"github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/resp/client"
)

// TestWithACluster has what needs real nodes and cannot be set up from the command line.
func TestWithACluster(t *testing.T) {
	server, err := proc.Build(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	ports, err := proc.New(server, t.TempDir(), 2)
	if err != nil {
		t.Fatal(err)
	}
	defer ports.Close()
	flags := []string{"-server", server, "-dir", t.TempDir(), "-port", strconv.Itoa(ports.Port(0)),
		"-standalone-offset", "3000"} // proc keeps those ports free
	do := func(t *testing.T, words ...string) {
		t.Helper()
		if err := run(t.Context(), slices.Concat(words, flags)); err != nil {
			t.Fatal(err)
		}
	}
	defer do(t, "down")
	err = underInterrupts(func() error {
		return run(t.Context(), slices.Concat([]string{"up", "-masters", "2", "-replicas", "0"}, flags))
	})
	if !errors.Is(err, errInterrupted) {
		t.Fatalf("Ctrl-C did not wait until the cluster was formed: %v", err)
	}
	do(t, "up", "-masters", "2", "-replicas", "0")

	t.Run("the node to be removed, or another one, does not run", func(t *testing.T) {
		s, err := parse("remove", append(flags, strconv.Itoa(ports.Port(1))))
		if err != nil {
			t.Fatal(err)
		}
		if err := stop(t.Context(), s, 1); err != nil {
			t.Fatal(err)
		}
		defer do(t, "up", "-masters", "2", "-replicas", "0")
		for _, port := range s.ports {
			s.node = strconv.Itoa(port)
			err := remove(t.Context(), s)
			if err == nil || !strings.Contains(err.Error(), "with up") {
				t.Errorf("port %d: got %v", port, err)
			}
		}
	})
	t.Run("a node runs, and still reads its files", func(t *testing.T) {
		s, err := parse("up", flags)
		if err != nil {
			t.Fatal(err)
		}
		if err := stop(t.Context(), s, 1); err != nil {
			t.Fatal(err)
		}
		goOn := startHeldUp(t, s, 1)
		if !proc.Until(s.wait, func() bool { _, err = pidOf(s, 1); return err == nil }) {
			t.Errorf("down would not find the process: %v", err)
		}
		time.AfterFunc(2*time.Second, goOn) // long enough for the node to be marked as failed
		do(t, "up")
		all, err := members(s)
		if err != nil || slices.ContainsFunc(all, func(m member) bool { return m.failed }) {
			t.Errorf("after up: %+v, %v", all, err)
		}
	})
	t.Run("an old pid file names another node", func(t *testing.T) {
		s, err := parse("up", flags)
		if err != nil {
			t.Fatal(err)
		}
		other, err := pidOf(s, 0)
		if err := errors.Join(err, stop(t.Context(), s, 1)); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(s.file(1, ".pid"), fmt.Append(nil, other), 0o644); err != nil {
			t.Fatal(err)
		}
		do(t, "up")
	})
	t.Run("slots are on their way to an empty master", func(t *testing.T) {
		s, err := parse("drain", append(flags, strconv.Itoa(ports.Port(1))))
		if err != nil {
			t.Fatal(err)
		}
		call := func(node int, command string) {
			if _, err := s.call(node, strings.Fields(command)...); err != nil {
				t.Fatalf("%s: %v", command, err)
			}
		}
		do(t, "drain", s.node)
		call(0, "SETRANGE b 3000000 x")
		call(1, "CONFIG SET cluster-slot-migration-bandwidth 1kb")
		call(1, "CLUSTER MIGRATION IMPORT 3300 3300")
		if err := drain(s, s.node); err == nil {
			t.Error("the master counts as drained")
		}
		call(1, "CONFIG SET cluster-slot-migration-bandwidth 0")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := poll(ctx, func() error { return rebalance(ctx, s) }); err != nil {
			t.Fatal(err)
		}
		call(0, "FLUSHALL")
		call(1, "FLUSHALL")
	})
	t.Run("the time of -wait has passed when the slots have moved", func(t *testing.T) {
		s, err := parse("remove", append(flags, strconv.Itoa(ports.Port(1))))
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 0)
		defer cancel()
		if err := remove(ctx, s); err != nil {
			t.Error(err)
		}
	})
}

// underInterrupts presses Ctrl-C again and again while f runs.
func underInterrupts(f func() error) error {
	received := make(chan os.Signal, 1)
	signal.Notify(received, os.Interrupt) // or it would end the test
	defer signal.Stop(received)
	result := make(chan error, 1)
	go func() { result <- f() }()
	for {
		select {
		case err := <-result:
			return err
		case <-time.After(time.Millisecond):
			_ = syscall.Kill(os.Getpid(), syscall.SIGINT)
			<-received
		}
	}
}

// startHeldUp starts node i with a named pipe in place of its config file, so that it waits there
// as if it loaded many keys. goOn puts the file back, and sends its content through the pipe.
func startHeldUp(t *testing.T, s *settings, i int) (goOn func()) {
	path, aside := s.file(i, ".conf"), s.file(i, ".aside")
	content, err := os.ReadFile(path)
	if err := errors.Join(err, os.Rename(path, aside), syscall.Mkfifo(path, 0o600)); err != nil {
		t.Fatal(err)
	}
	node := exec.Command(s.server, "--bind", "127.0.0.1", "--port", strconv.Itoa(s.port(i)),
		"--dir", s.dir, "--pidfile", s.file(i, ".pid"), "--cluster-config-file", path)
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

func must(t *testing.T, c *client.Conn, words ...string) resp.Value {
	t.Helper()
	v, err := c.Ask(words...)
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// Three machines use the same port, and the program knows only the node on the first.
func TestMachinesWithTheSamePort(t *testing.T) {
	server, err := proc.Build(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	ports, err := proc.New(server, t.TempDir(), 1)
	if err != nil {
		t.Fatal(err)
	}
	defer ports.Close()
	port := strconv.Itoa(ports.Port(0))
	flags := []string{"-dir", t.TempDir(), "-port", port, "-masters", "1", "-replicas", "0"}
	hosts := []string{"127.0.0.1", "127.0.0.2", "127.0.0.3"}
	var nodes []*client.Conn
	for _, host := range hosts {
		if l, err := net.Listen("tcp", host+":0"); err != nil {
			t.Skipf("this system has one loopback address: %v", err)
		} else {
			l.Close()
		}
		cmd := exec.CommandContext(t.Context(), server, "--bind", host, "--port", port, "--dir",
			t.TempDir(), "--protected-mode", "no")
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Wait() })
		var c *client.Conn
		if !proc.Until(time.Minute, func() bool {
			c, err = new(access).dial(t.Context(), host+":"+port)
			return err == nil
		}) {
			t.Fatal(err)
		}
		defer c.Close()
		nodes = append(nodes, c)
	}
	plan := form.Plan{Nodes: 3, Masters: 3,
		Call:    func(i int, words ...string) (string, error) { return nodes[i].Text(words...) },
		Address: func(i int) []string { return []string{hosts[i], port} },
		Await:   func(_ int, f func() error) error { return poll(t.Context(), f) },
	}
	if err := plan.Make(); err != nil {
		t.Fatal(err)
	}
	fails := func(want string, words ...string) {
		t.Helper()
		if err := run(t.Context(), slices.Concat(words, flags)); err == nil || !strings.Contains(err.Error(), want) {
			t.Fatalf("%q: %v, want %q", words, err, want)
		}
	}
	fails("fits several nodes", "drain", port)
	fails("is not one of", "remove", must(t, nodes[2], "CLUSTER", "MYID").String())

	// The first node's group takes no part in a migration between the other two.
	weights := fmt.Sprintf("%s:%s=2,%s:%[2]s=0", hosts[1], port, hosts[2])
	if err := run(t.Context(), slices.Concat([]string{"rebalance", "-weights", weights}, flags)); err != nil {
		t.Fatal(err)
	}

	must(t, nodes[1], "SETRANGE", "a", "3000000", "x")
	must(t, nodes[0], "CONFIG", "SET", "cluster-slot-migration-bandwidth", "1")
	must(t, nodes[2], "CONFIG", "SET", "cluster-slot-migration-bandwidth", "1")
	fails("gave up waiting", "drain", hosts[1]+":"+port, "-wait", "1s")
}
