package main

import (
	"math"
	"strings"
	"testing"
)

func TestParseStat(t *testing.T) {
	const rest = " S 1 42 42 0 -1 4194560 1000 200 0 0 150 50 7 3 20 0 9 0 12345 1000000 250"
	for _, name := range []string{"42 (redis-server)", "42 (a) 1 2 (b c)"} {
		if got := parseStat(name + rest); got != 2.1 {
			t.Errorf("%s: %v s", name, got)
		}
	}
	for _, text := range []string{"", "42 (redis-server) S 1 2 3",
		strings.Replace("42 (a)"+rest, " 50 ", " x ", 1)} {
		if got := parseStat(text); !math.IsNaN(got) {
			t.Errorf("%q: %v s", text, got)
		}
	}
}

func TestParseBenchmark(t *testing.T) {
	const header = `"test","rps","avg_latency_ms","p99_latency_ms"` + "\n"
	const row = `"SET","64766.84","0.4","3.25"` + "\n"
	for name, text := range map[string]string{
		"one test":            header + row,
		"another one before":  header + `"LPUSH (needed)","1.00","0","0"` + "\n" + row,
		"of a cluster":        "Cluster has 3 master nodes:\n\nMaster 0: a h:1\n\n" + header + row,
		"columns in an order": `"test","p99_latency_ms","rps"` + "\n" + `"SET","3.25","64766.84"`,
	} {
		if got, err := parseBenchmark(text); got != (sample{rate: 64766.84, p99: 3.25}) || err != nil {
			t.Errorf("%s: %v, %v", name, got, err)
		}
	}
	for _, text := range []string{"", header, `"test","SET`, `"test","x"` + "\n" + `"SET","1"`,
		header + `"SET","fast","0","0"`, header + `"SET","0.00","0","0"`,
		header + `"SET","inf","0","0"`, header + `"SET","nan","0","0"`,
		header + `"SET","2.00","0","long"`, header + `"SET","2.00"`} {
		if got, err := parseBenchmark(text); err == nil {
			t.Errorf("%q passes for %v", text, got)
		}
	}
}

func TestWorkloadArgs(t *testing.T) {
	w := workload{test: "-t set", clients: 50, pipeline: 16}
	for masters, end := range map[int]string{1: "100000 -t set", 4: "25000 --cluster -t set"} {
		want := "-h 127.0.0.1 -p 7000 --csv -c 50 -P 16 -n 1000 -d 32 -r " + end
		if got := strings.Join(w.args(7000, masters, usualKeys, 1000), " "); got != want {
			t.Errorf("%d masters: %q, want %q", masters, got, want)
		}
	}
}
