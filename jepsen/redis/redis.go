// Package redis starts real redis-servers for tests that compare with them.
//
// A test is skipped without redis-server, and with another version than Version.
// `make test` says so at its end, and CI then fails.
package redis

import (
	"bytes"
	"context"
	"net"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/ports"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/client"
)

// Version is Debian's, the oldest that loads Redoubt's files. Replies are compared with Redis7.
const Version = "7.0.15"

const (
	startTimeout = 20 * time.Second
	pollPause    = 5 * time.Millisecond
	portAttempts = 10 // somebody else may take a port that was free
)

// Server is a running redis-server.
type Server struct {
	Addr string // host:port of clients
	Port int

	cmd  *exec.Cmd
	out  bytes.Buffer  // what it printed; to be read when it has ended
	done chan struct{} // closed when it has
}

// Start runs redis-server with a command line as it takes it: a config file perhaps, then options.
// Only its directory and port are added, before the options. It ends with the test.
func Start(t testing.TB, args ...string) *Server {
	t.Helper()
	return start(t, installed(t), args)
}

func start(t testing.TB, program string, args []string) *Server {
	t.Helper()
	s, printed := try(t, program, args)
	if s == nil {
		t.Fatalf("redis-server %q refuses to start:\n%s", args, printed)
	}
	return s
}

// StartAlone runs a server that is in no cluster, and so has databases.
func StartAlone(t testing.TB, args ...string) *Server {
	t.Helper()
	return Start(t, alone(args)...)
}

func alone(args []string) []string {
	return append([]string{"--bind", "127.0.0.1", "--save", "",
		"--enable-debug-command", "yes", "--slowlog-log-slower-than", "-1"}, args...)
}

// StartCluster runs a node of a cluster that has all slots to itself, and one database. Its slow
// log is off, since what is slow depends on the machine.
func StartCluster(t testing.TB, args ...string) *Server {
	t.Helper()
	return startCluster(t, installed(t), args)
}

func startCluster(t testing.TB, program string, args []string) *Server {
	t.Helper()
	s := start(t, program, append([]string{
		"--bind", "127.0.0.1", "--save", "", "--cluster-enabled", "yes", "--enable-debug-command",
		"yes",
		"--slowlog-log-slower-than", "-1", "--databases", "1",
	}, args...))
	conn, err := client.Open(context.Background(), dial, s.Addr, startTimeout)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.Do("CLUSTER", "ADDSLOTSRANGE", "0", "16383")
	for end := time.Now().Add(startTimeout); conn.Do("DEL", "any").Err != nil; time.Sleep(pollPause) {
		if time.Now().After(end) {
			t.Fatalf("redis-server does not serve: %v", conn.Do("DEL", "any").Err)
		}
	}
	return s
}

func dial(ctx context.Context, addr string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", addr)
}

// Try is Start that returns nil and what was printed if the server refuses to start.
func Try(t testing.TB, args ...string) (s *Server, printed string) {
	t.Helper()
	return try(t, installed(t), args)
}

// installed returns the name of the program, once it is known to be of Version.
func installed(t testing.TB) string {
	t.Helper()
	const program = "redis-server"
	out, err := exec.Command(program, "--version").Output()
	if err != nil || !strings.Contains(string(out), "v="+Version+" ") {
		tier.Missing(t, program+" "+Version)
	}
	return program
}

func try(t testing.TB, program string, args []string) (s *Server, printed string) {
	t.Helper()
	for range portAttempts {
		s, printed = launch(t, program, args)
		if s != nil || !strings.Contains(printed, "Address already in use") {
			break
		}
	}
	return s, printed
}

func launch(t testing.TB, program string, args []string) (s *Server, printed string) {
	t.Helper()
	dir := t.TempDir()
	row := claim(t)
	s = &Server{Port: row.Numbers[0], done: make(chan struct{})}
	s.Addr = net.JoinHostPort("127.0.0.1", strconv.Itoa(s.Port))
	s.cmd = exec.Command(program, Place(args, dir, s.Port)...)
	s.cmd.Dir, s.cmd.Stdout, s.cmd.Stderr = dir, &s.out, &s.out
	if err := s.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		_ = s.cmd.Wait()
		row.Release()
		close(s.done)
	}()
	t.Cleanup(s.Stop)
	for end := time.Now().Add(startTimeout); time.Now().Before(end); time.Sleep(pollPause) {
		if answers(s.Addr) {
			return s, ""
		}
		select {
		case <-s.done:
			return nil, s.out.String()
		default:
		}
	}
	t.Fatalf("redis-server %q neither answers nor ends", args)
	return nil, ""
}

// answers reports whether a PING gets any reply. That a connection is accepted says too little: a
// node of a cluster listens for clients first, and ends if it then finds the port of its bus taken.
func answers(addr string) bool {
	c, err := net.Dial("tcp", addr)
	if err != nil {
		return false
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(startTimeout))
	if _, err := c.Write([]byte("PING\r\n")); err != nil {
		return false
	}
	_, err = c.Read(make([]byte, 1))
	return err == nil
}

// Stop kills it before the test ends.
func (s *Server) Stop() {
	_ = s.cmd.Process.Kill()
	<-s.done
}

// Place puts a directory and a port before the options of a command line.
func Place(args []string, dir string, port int) []string {
	place := []string{"--dir", dir, "--port", strconv.Itoa(port)}
	if len(args) > 0 && !strings.HasPrefix(args[0], "-") {
		return append(append([]string{args[0]}, place...), args[1:]...)
	}
	return append(place, args...)
}

// FreePort returns a port that, with its bus port, is the test's until it ends.
func FreePort(t testing.TB) int {
	t.Helper()
	row := claim(t)
	t.Cleanup(row.Release)
	return row.Numbers[0]
}

func claim(t testing.TB) *ports.Row {
	t.Helper()
	row, err := ports.Claim(1)
	if err != nil {
		t.Fatal(err)
	}
	return row
}
