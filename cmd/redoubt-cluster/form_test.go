package main

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

func TestPortList(t *testing.T) {
	for want, ports := range map[string][]int{
		"port 7000":            {7000},
		"ports 7000 to 7002":   {7000, 7001, 7002},
		"ports 7000 7001 7006": {7000, 7001, 7006}, // as after `add` and `remove`
	} {
		if got := portList(ports); got != want {
			t.Errorf("%v: %s", ports, got)
		}
	}
}

func TestWhatStopsTheCluster(t *testing.T) {
	t.Setenv("MAKELEVEL", "1")
	dir := t.TempDir()
	for want, args := range map[string][]string{
		"make down":                    {},
		" down -port 7100 -dir " + dir: {"-port", "7100", "-dir", dir},
	} {
		s, err := parse("up", args)
		if err != nil {
			t.Fatal(err)
		}
		if got := s.downCommand(); !strings.HasSuffix(got, want) {
			t.Errorf("%q: %s", args, got)
		}
	}
}

// Only `up` is told how many nodes there are; the other commands must find all of them.
func TestPortsAreRemembered(t *testing.T) {
	dir := t.TempDir()
	s, err := parse("up", []string{"-masters", "5", "-dir", dir})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.savePorts(); err != nil {
		t.Fatal(err)
	}
	if s, err = parse("down", []string{"-dir", dir}); err != nil || s.count() != 10 {
		t.Errorf("%d nodes, %v", s.count(), err)
	}
	s, err = parse("down", []string{"-dir", dir, "-port", "6379"})
	if err != nil || !strings.Contains(s.others(), "-port 7000") {
		t.Errorf("of a directory with another cluster: %q, %v", s.others(), err)
	}
}

// What the nodes were started with holds until something else is given, but for the password, which
// stands in no file.
func TestDirectivesAreRemembered(t *testing.T) {
	t.Setenv("REDISCLI_AUTH", "")
	dir := t.TempDir()
	up := func(wanted string, args ...string) {
		t.Helper()
		s, err := parse("up", append([]string{"-dir", dir}, args...))
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(s.extra, " "); got != wanted {
			t.Errorf("up %q starts nodes with %q, not %q", args, got, wanted)
		}
		if err := s.saveDirectives(true); err != nil {
			t.Fatal(err)
		}
	}
	up("")
	up("--maxmemory 1gb", "--", "--maxmemory", "1gb")
	up("--maxmemory 1gb")
	up("--save ", "--", "--save", "")
	up("--save ")
	up("", "--")
	up("")
	up("--maxmemory 2gb", "--", "--requirepass", "secret", "--maxmemory", "2gb")
	if _, err := parse("up", []string{"-dir", dir}); err == nil ||
		!strings.Contains(err.Error(), "has a password") {
		t.Errorf("without the password: %v", err)
	}
	up("--maxmemory 2gb", "-a", "secret")
	if text, err := os.ReadFile(filepath.Join(dir, "directives-7000")); err != nil ||
		strings.Contains(string(text), "secret") {
		t.Errorf("the file says %s, %v", text, err)
	}
}

// A new cluster gets standalone ports. One that an earlier release has formed does when it is asked
// to, and from then on.
func TestStandalonePortsAreRemembered(t *testing.T) {
	t.Setenv("REDISCLI_AUTH", "")
	port := func(dir string, args ...string) int {
		t.Helper()
		s, err := parse("up", append([]string{"-dir", dir}, args...))
		if err == nil {
			err = errors.Join(s.savePorts(), s.saveDirectives(true))
		}
		if err != nil {
			t.Fatal(err)
		}
		return s.standalonePorts(1)["standalone-port"]
	}
	fresh, old := t.TempDir(), t.TempDir()
	if err := os.WriteFile(filepath.Join(old, "ports-7000"), []byte("7000 7001"), 0o644); err != nil {
		t.Fatal(err)
	}
	got := []int{
		port(fresh), port(fresh), port(old), port(old), port(old, "-standalone-offset", "50"), port(old),
	}
	if want := []int{7101, 7101, 0, 0, 7051, 7051}; !slices.Equal(got, want) {
		t.Errorf("the standalone ports are %v, not %v", got, want)
	}
}

func TestTLSIsRemembered(t *testing.T) {
	s := &settings{dir: t.TempDir(), tls: true}
	if err := errors.Join(s.saveDirectives(true), s.loadDirectives(false)); err != nil {
		t.Fatal(err)
	}
	s.tls = false
	if err := s.loadDirectives(false); err == nil || !strings.Contains(err.Error(), "speaks TLS") {
		t.Errorf("without TLS: %v", err)
	}
}

func TestReplacement(t *testing.T) {
	all := []member{{id: "a"}, {id: "b"}, {id: "c"}, {id: "b1", master: "b"}, {id: "b2", master: "b"},
		{id: "c1", master: "c"}, {id: "c2", master: "c", failed: true}}
	for master, want := range map[string]string{"a": "b1", "b": "", "c": ""} {
		if m, ok := replacement(all, master); m.id != want || ok != (want != "") {
			t.Errorf("master %s gets %q", master, m.id)
		}
	}
	if m, ok := replacement(all[:4], "a"); ok {
		t.Errorf("%s has to leave its master without a replica", m.id)
	}
}

// A port that was mistyped must not name a node by its id: remove deletes what it finds.
func TestNodeByPortOrID(t *testing.T) {
	all := []member{{id: "70aa17cbccdb", port: 7001}, {id: "7000ffaa1234", port: 7002},
		{id: "abcdef01", addr: "a:7003", port: 7003}, {id: "abcdef02", addr: "b:7003", port: 7003}}
	for name, want := range map[string]int{
		"7001": 7001, "70aa17": 7001, "7000ffaa": 7002, "7": 0, "700": 0, "7000": 0, "70aa18": 0,
		"7003": 0, "abcdef": 0, "b:7003": 7003, "abcdef01": 7003,
	} {
		m, err := find(all, name)
		if m.port != want || (err == nil) != (want != 0) {
			t.Errorf("%s: port %d, %v", name, m.port, err)
		}
	}
}

func TestNodeBeforeOrBehindFlags(t *testing.T) {
	for _, args := range []string{"7001 -port 7100", "-port 7100 7001"} {
		s, err := parse("drain", strings.Fields(args))
		if err != nil || s.node != "7001" || s.base != 7100 {
			t.Errorf("%s: %+v, %v", args, s, err)
		}
	}
}

func TestWrongPasswordEndsTheWaiting(t *testing.T) {
	calls := 0
	err := poll(t.Context(), func() error { calls++; return fmt.Errorf("node 0: %w", errPassword) })
	if !errors.Is(err, errPassword) || calls != 1 {
		t.Errorf("%v after %d calls", err, calls)
	}
}

func TestHelpIsNoError(t *testing.T) {
	for _, args := range [][]string{{"-h"}, {"--help"}, {"help"}, {"up", "-h"}, {"remove", "-h"}} {
		if err := run(t.Context(), args); err != nil {
			t.Errorf("%v: %v", args, err)
		}
	}
}

func TestBadFlags(t *testing.T) {
	for _, c := range []struct {
		args []string
		text string
	}{
		{nil, "a command is needed"},
		{[]string{"sideways"}, "unknown command"},
		{[]string{"sideways", "-h"}, "unknown command"},
		{[]string{"up", "-masters", "0"}, "at least one master"},
		{[]string{"up", "-port", "60000"}, "do not exist"},
		{[]string{"up", "-tls"}, "-tls needs -cert"},
		{[]string{"up", "-tls", "-cacert", "/nonexistent"}, "no such file"},
		{[]string{"import"}, "import needs an RDB file"},
		{[]string{"import", "a.rdb", "--keep", "--replace"}, "exclude each other"},
		{[]string{"import", "a.rdb", "--slots", "9-16384"}, "9-16384"},
		{[]string{"import", "a.rdb", "--slots", ""}, "no slots"},
		{[]string{"import", "a.rdb", "--addr", "192.0.2.11"}, "is not HOST:PORT"},
		{[]string{"import", "a.rdb", "--addr", "2001:db8::11"}, "is not HOST:PORT"},
		{[]string{"import", "/nonexistent", "--addr", "::1:1,[::1]:1"}, "no such file"},
		{[]string{"import", "/nonexistent", "--addr", "127.0.0.1:1"}, "no such file"},
		{[]string{"drain"}, "drain needs a node"},
		{[]string{"remove", "-port", "7100"}, "remove needs a node"},
		{[]string{"drain", "7001", "7002"}, `no use for "7002"`},
		{[]string{"rebalance", "7001"}, `no use for "7001"`},
		{[]string{"up", "--maxmemory", "1gb"}, "stand behind --"},
		{[]string{"down", "-nonsense"}, "flag provided but not defined"},
		{[]string{"add", "-port", "19990", "-dir", t.TempDir()}, "redoubt-cluster up starts them"},
		{[]string{"up", "-server", "/nonexistent/redoubt-server", "-port", "19990", "-dir",
			t.TempDir(), "-standalone-offset", "0"}, "starting /nonexistent"},
		{[]string{"up", "-standalone-offset", "5"}, "from the number of nodes"},
	} {
		if err := run(t.Context(), c.args); err == nil || !strings.Contains(err.Error(), c.text) {
			t.Errorf("%v: %v, wanted an error with %q", c.args, err, c.text)
		}
	}
}

// Who holds a port and says nothing must not be waited for.
func TestPortInUse(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	port := l.Addr().(*net.TCPAddr).Port
	if port+10006 > 65535 {
		t.Skip("the bus port does not exist")
	}
	began := time.Now()
	err = run(t.Context(), []string{"up", "-port", strconv.Itoa(port), "-dir", t.TempDir()})
	if err == nil || !strings.Contains(err.Error(), "is in use") ||
		time.Since(began) > 5*time.Second {
		t.Errorf("%v after %v", err, time.Since(began))
	}
}
