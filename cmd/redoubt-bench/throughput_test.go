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
	summary := func(rate, p99 string) string {
		return "throughput summary: " + rate + " requests per second\n" +
			"  avg  min  p50  p95  p99  max\n  1.0  0.1  0.9  2.0  " + p99 + "  9.0\n"
	}
	report := func(rate string) string {
		return "SET: rps=5.0 (overall: " + rate + ") avg_msec=2.0 (overall: 2.0)\r"
	}
	const threads = "multi-thread: yes\n"
	good := summary("64766.84", "3.25")
	for name, text := range map[string]string{
		"one test":           report("0.0") + report("7.0") + good,
		"another one before": summary("1.00", "0") + good,
		"with threads":       report("0.0") + report("64766.84") + threads + summary("6e4", "3.25"),
		"a short run":        report("7.0") + threads + good,
	} {
		if got, err := parseBenchmark(text); got != (sample{rate: 64766.84, p99: 3.25}) || err != nil {
			t.Errorf("%s: %v, %v", name, got, err)
		}
	}
	for _, text := range []string{"", report("7.0"), summary("fast", "0"), summary("0.00", "0"),
		summary("inf", "0"), summary("nan", "0"), summary("2.00", "long")} {
		if got, err := parseBenchmark(text); err == nil {
			t.Errorf("%q passes for %v", text, got)
		}
	}
}

func TestWorkloadArgs(t *testing.T) {
	w := workload{test: "-t set", clients: 50, pipeline: 16}
	for masters, end := range map[int]string{1: "100000 -t set", 4: "25000 --cluster -t set"} {
		want := "-h 127.0.0.1 -p 7000 -c 50 -P 16 -n 1000 -d 32 -r " + end
		if got := strings.Join(w.args(7000, masters, usualKeys, 1000), " "); got != want {
			t.Errorf("%d masters: %q, want %q", masters, got, want)
		}
	}
}
