package main

import (
	"bytes"
	"io"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/jepsen/tier"
)

func buildServer(t *testing.T, dir string) string {
	t.Helper()
	server, err := proc.Build(dir)
	if err != nil {
		t.Fatal(err)
	}
	return server
}

// TestLatencyOfRealServers runs a whole mode against real nodes, as small as it gets: three nodes
// of Redoubt that are formed, filled, driven by redis-benchmark, and loaded while snapshots go on.
func TestLatencyOfRealServers(t *testing.T) {
	tier.Need(t, "redis-benchmark")
	dir := t.TempDir()
	server := buildServer(t, dir)
	// The node time-out is long, for the tests of other packages may keep the processors from these
	// nodes.
	args := []string{"-what", "latency", "-n", "0.001", "-dir", dir, "-redoubt", server, "-redis",
		"none", "--", "--cluster-node-timeout", "5000"}
	var out bytes.Buffer
	if err := run(t.Context(), args, &out, io.Discard); err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	if len(lines) != 6 || !strings.Contains(lines[0], "2,000 keys") {
		t.Fatalf("the table is\n%s", &out)
	}
	for i, begin := range []string{"| Redoubt, SET |", "| Redoubt, SET, snapshot going on |",
		"| Redoubt, GET |", "| Redoubt, GET, snapshot going on |"} {
		if !strings.HasPrefix(lines[2+i], begin) ||
			strings.Count(lines[2+i], "|") != strings.Count(lines[0], "|") {
			t.Errorf("row %d is %q", i, lines[2+i])
		}
	}
	if left, err := filepath.Glob(filepath.Join(dir, "redoubt-bench-*")); err != nil ||
		len(left) != 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

// TestStandaloneOfRealServers measures both shapes of Redoubt over all their ports.
func TestStandaloneOfRealServers(t *testing.T) {
	dir := t.TempDir()
	args := []string{"-what", "standalone", "-only", "set50,get50p16", "-rounds", "1", "-n", "0.001",
		"-dir", dir, "-redoubt", buildServer(t, dir), "-redis", "none",
		"--", "--cluster-node-timeout", "5000"}
	var out bytes.Buffer
	if err := run(t.Context(), args, &out, io.Discard); err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]int{
		"| SET 50 conn. |": 4, "| GET 50 conn., pipeline 16 |": 4, "| 0 |": 0,
		"a master's standalone port / cluster port":  4,
		"a replica's standalone port / cluster port": 2,
	} {
		if n := strings.Count(out.String(), text); n != want {
			t.Errorf("%q is there %d times, not %d, in\n%s", text, n, want, &out)
		}
	}
}

// TestCrossOfRealServers measures each kind of work inside one master and across three.
func TestCrossOfRealServers(t *testing.T) {
	args := []string{"-what", "cross", "-rounds", "1", "-n", "0.001", "-dir", t.TempDir(),
		"-redoubt", tier.Server(t, proc.Build), "--", "--cluster-node-timeout", "5000"}
	var out bytes.Buffer
	if err := run(t.Context(), args, &out, io.Discard); err != nil {
		t.Fatal(err)
	}
	wants := map[string]int{"| three masters / one master |": 2, "| 0 |": 0}
	for _, c := range crossings() {
		wants["| "+c.title+" |"] = 2
	}
	for text, want := range wants {
		if n := strings.Count(out.String(), text); n != want {
			t.Errorf("%q is there %d times, not %d, in\n%s", text, n, want, &out)
		}
	}
}

// TestMetricsOfRealServers measures with scrapes and without.
func TestMetricsOfRealServers(t *testing.T) {
	args := []string{"-what", "metrics", "-only", "get50", "-rounds", "1", "-n", "0.001",
		"-dir", t.TempDir(), "-redoubt", tier.Server(t, proc.Build),
		"--", "--cluster-node-timeout", "5000"}
	var out bytes.Buffer
	if err := run(t.Context(), args, &out, io.Discard); err != nil {
		t.Fatal(err)
	}
	if strings.Count(out.String(), "scraped each second / without http-port") != 2 ||
		strings.Contains(out.String(), "| 0 |") {
		t.Errorf("the tables are\n%s", &out)
	}
}

// TestClusterOfRealServers measures beside Valkey, which gets no WAITAOF from a lone connection.
func TestClusterOfRealServers(t *testing.T) {
	args := []string{"-what", "cluster", "-only", "set1,set50p16,get50", "-rounds", "1",
		"-n", "0.001", "-dir", t.TempDir(), "-redoubt", tier.Server(t, proc.Build),
		"-valkey", redis.Valkey9.Path(t, "valkey-server"), "--", "--cluster-node-timeout", "5000"}
	var out bytes.Buffer
	if err := run(t.Context(), args, &out, io.Discard); err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]int{
		"| Redoubt / Valkey with WAITAOF | Redoubt / Valkey |": 2, "| - |": 10, "| 0 |": 0,
	} {
		if n := strings.Count(out.String(), text); n != want {
			t.Errorf("%q is there %d times, not %d, in\n%s", text, n, want, &out)
		}
	}
}

// TestSweepOfRealServers runs every case in every way, with the shortest batches: none may fail.
func TestSweepOfRealServers(t *testing.T) {
	tier.Need(t, "redis-server")
	tier.Need(t, "redis-cli")
	dir := t.TempDir()
	tool := exec.Command("go", "build", "-o", dir, "../redoubt-cluster")
	if out, err := tool.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	args := []string{"-what", "sweep", "-rounds", "1", "-n", "0.001", "-dir", dir,
		"-redoubt", buildServer(t, dir), "-valkey", redis.Valkey9.Path(t, "valkey-server"),
		"-redis8", redis.Redis8.Path(t, "redis-server"), "--", "--cluster-node-timeout", "5000"}
	var out bytes.Buffer
	if err := run(t.Context(), args, &out, io.Discard); err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(out.String()) {
		if strings.Contains(line, "failed: ") {
			t.Error(line)
		}
	}
	if n := strings.Count(out.String(), "| rival |"); n != len(sweepWays())+1 {
		t.Errorf("there are %d tables of cases", n)
	}
}
