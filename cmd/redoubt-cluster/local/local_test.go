package local

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/urfave/cli/v3"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
)

// open reads a command line as add does.
func open(t *testing.T, args ...string) (*Cluster, error) {
	c := New(new(access.Access))
	add := &cli.Command{Name: "add", Flags: c.Flags(),
		Action: func(_ context.Context, cmd *cli.Command) error {
			_, err := c.OpenToStart(cmd)
			return err
		}}
	root := &cli.Command{Commands: []*cli.Command{add}}
	return c, root.Run(t.Context(), append([]string{"program", "add"}, args...))
}

func TestMain(m *testing.M) {
	os.Unsetenv(access.AddrVariable)
	m.Run()
}

// A command for the local cluster must never reach the one that the environment names.
func TestWhichClusterIsMeant(t *testing.T) {
	t.Setenv(access.AddrVariable, "192.0.2.1:7000")
	for line, want := range map[string]string{
		"":                        "192.0.2.1:7000",
		"--addr 192.0.2.2:7000":   "192.0.2.2:7000",
		"-port 8000":              "127.0.0.1:8000",
		"-dir " + t.TempDir():     "127.0.0.1:7000",
		"-port 8000 --addr a:1":   "give only one",
		"--addr a:1 -- --hz 10":   "local cluster only",
		"-port 8000 -replicas -1": "negative",
	} {
		c, err := open(t, strings.Fields(line)...)
		if err != nil && !strings.Contains(err.Error(), want) || err == nil &&
			(c.access.Addrs[0] != want || c.Meant() != strings.HasPrefix(want, host)) {
			t.Errorf("%q: %v, %v; want %s", line, c.access.Addrs, err, want)
		}
	}
}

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
		c, err := open(t, args...)
		if err != nil {
			t.Fatal(err)
		}
		if got := c.commandLine("down"); !strings.HasSuffix(got, want) {
			t.Errorf("%q: %s", args, got)
		}
	}
}

// Only `up` is told how many nodes there are; the other commands must find all of them.
func TestPortsAreRemembered(t *testing.T) {
	dir := t.TempDir()
	c, err := open(t, "-masters", "5", "-dir", dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.savePorts(); err != nil {
		t.Fatal(err)
	}
	if c, err = open(t, "-dir", dir); err != nil || len(c.ports) != 10 {
		t.Errorf("%d nodes, %v", len(c.ports), err)
	}
	c, err = open(t, "-dir", dir, "-port", "6379")
	if err != nil || !strings.Contains(c.Others(), "-port 7000") {
		t.Errorf("of a directory with another cluster: %q, %v", c.Others(), err)
	}
}

// What the nodes were started with holds until something else is given, but for the password, which
// stands in no file.
func TestDirectivesAreRemembered(t *testing.T) {
	t.Setenv("REDISCLI_AUTH", "")
	dir := t.TempDir()
	up := func(wanted string, args ...string) {
		t.Helper()
		c, err := open(t, append([]string{"-dir", dir}, args...)...)
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(c.extra, " "); got != wanted {
			t.Errorf("up %q starts nodes with %q, not %q", args, got, wanted)
		}
		if err := c.saveDirectives(true); err != nil {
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
	if _, err := open(t, "-dir", dir); err == nil ||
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
		c, err := open(t, append([]string{"-dir", dir}, args...)...)
		if err == nil {
			err = errors.Join(c.savePorts(), c.saveDirectives(true))
		}
		if err != nil {
			t.Fatal(err)
		}
		args = c.portArgs(7001)
		if i := slices.Index(args, "--standalone-port"); i >= 0 {
			port, _ := strconv.Atoi(args[i+1])
			return port
		}
		return 0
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
	c := &Cluster{dir: t.TempDir(), access: &access.Access{TLS: true, Cert: "node.crt"}}
	if err := errors.Join(c.saveDirectives(true), c.loadDirectives(false)); err != nil {
		t.Fatal(err)
	}
	c.access.TLS = false
	if err := c.loadDirectives(false); err == nil || !strings.Contains(err.Error(), "speaks TLS") {
		t.Errorf("without TLS: %v", err)
	}
}
