package main

// Requests a second and what they cost. The modes here differ in their shapes, their workloads, and
// the figures that they print of the same samples.

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// workload is one column of a table.
type workload struct {
	id, title string // -only names the id
	test      string // arguments of redis-benchmark: one of its tests, or a command
	clients   int
	pipeline  int
	requests  int // at scale 1
	// drive takes the place of redis-benchmark, or does more than run it.
	drive func(*bench, context.Context, *servers, workload) (sample, error)
}

// workloads take two to three seconds each where redis-server serves 70,000 writes a second.
func workloads() []workload {
	return []workload{
		{"set50", "SET 50 conn.", "-t set", 50, 1, 120_000, nil},
		{"set200", "SET 200 conn.", "-t set", 200, 1, 120_000, nil},
		{"set1", "SET 1 conn.", "-t set", 1, 1, 6_000, nil},
		{"set50p16", "SET 50 conn., pipeline 16", "-t set", 50, 16, 600_000, nil},
		{"get1", "GET 1 conn.", "-t get", 1, 1, 50_000, nil},
		{"get50", "GET 50 conn.", "-t get", 50, 1, 200_000, nil},
		{"get50p16", "GET 50 conn., pipeline 16", "-t get", 50, 16, 1_600_000, nil},
	}
}

func ids(all []workload) (ids []string) {
	for _, w := range all {
		ids = append(ids, w.id)
	}
	return ids
}

// wanted returns the workloads that -only names, or all if it is not given.
func (b *bench) wanted(all []workload) []workload {
	return slices.DeleteFunc(all, func(w workload) bool { return !b.wants(w.id) })
}

// sample is one run of one workload.
type sample struct {
	requests int
	rate     float64 // requests a second
	p99      float64 // milliseconds, as the clients saw it
	// CPU seconds for a million requests: of all nodes, of the first, of the others in the mean.
	cpu, masterCPU, replicaCPU float64
}

// results are the figures of all samples.
type results struct{ rate, masterCPU, replicaCPU *comparison }

func (b *bench) throughput(ctx context.Context) error {
	r, err := b.inRounds(ctx, groupOfThree(), b.fillForBenchmark, workloads())
	if err != nil {
		return err
	}
	return b.printTable(r.rate.table())
}

func (b *bench) cpu(ctx context.Context) error {
	r, err := b.inRounds(ctx, groupOfThree(), b.fillForBenchmark, workloads())
	if err != nil {
		return err
	}
	return cmp.Or(b.printTable(r.masterCPU.table()), b.printTable(r.replicaCPU.table()))
}

// inRounds starts and prepares all systems, and runs every workload against them in turn.
func (b *bench) inRounds(
	ctx context.Context, s shape, prepare func(context.Context, *servers) error, all []workload,
) (results, error) {
	const cost = "CPU s per million requests, "
	r := results{
		compare("requests/s", thousands), compare(cost+"master", twoDigits),
		compare(cost+"replica", twoDigits),
	}
	var started []*servers
	for _, sys := range b.systems {
		v, err := b.start(ctx, sys, s)
		if err != nil {
			return r, err
		}
		defer v.remove()
		if err := prepare(ctx, v); err != nil {
			return r, fmt.Errorf("%v: %w", v, err)
		}
		started = append(started, v)
	}
	all = b.wanted(all)
	for round := range b.rounds {
		for _, w := range all {
			for _, v := range started {
				got, err := b.sample(ctx, v, w)
				if err != nil {
					return r, fmt.Errorf("%v: %w; the first node's log ends with:\n%s", v, err, v.LogTail(0))
				}
				r.rate.add(v.name, w.title, got.rate)
				r.masterCPU.add(v.name, w.title, got.masterCPU)
				r.replicaCPU.add(v.name, w.title, got.replicaCPU)
				b.note("round %d  %-26s %-15s %10s/s  %7.2f CPU s per million  p99 %.2f ms",
					round+1, w.title, v.name, thousands(got.rate), got.cpu, got.p99)
			}
		}
	}
	return r, nil
}

// groups runs the workloads once against what two cores can bear: up to eight groups without
// replicas, and four with one each.
func (b *bench) groups(ctx context.Context) error {
	if b.only == nil {
		b.only = []string{"set200", "get50"}
	}
	all, titles := b.wanted(workloads()), []string{"cluster"}
	for _, w := range all {
		titles = append(titles, w.title+", requests/s", "CPU s per million")
	}
	measure := func(v *servers) error {
		if err := b.fillForBenchmark(ctx, v); err != nil {
			return err
		}
		cells := []string{v.String()}
		for _, w := range all {
			got, err := b.sample(ctx, v, w)
			if err != nil {
				return err
			}
			cells = append(cells, thousands(got.rate), twoDigits(got.cpu))
		}
		b.add(cells...)
		return nil
	}
	for replicas, counts := range [][]int{{1, 2, 4, 8}, {1, 2, 4}} {
		for _, masters := range counts {
			s := shape{masters: masters, replicas: replicas, cluster: true}
			if err := b.each(ctx, s, measure); err != nil {
				return err
			}
		}
	}
	return b.print(nil, titles...)
}

// sample runs one workload, and reads before and after it what processor time the nodes have taken.
func (b *bench) sample(ctx context.Context, v *servers, w workload) (sample, error) {
	if w.drive == nil {
		w.drive = (*bench).benchmark
	}
	first, all := v.cpuSeconds()
	s, err := w.drive(b, ctx, v, w)
	if err != nil {
		return s, fmt.Errorf("%s: %w", w.title, err)
	}
	for i := range v.Len() {
		if !v.Running(i) {
			return s, fmt.Errorf("%s: node %d of %s has ended", w.title, i, v.name)
		}
	}
	firstAfter, allAfter := v.cpuSeconds()
	millions := float64(s.requests) / 1e6
	s.cpu, s.masterCPU = (allAfter-all)/millions, (firstAfter-first)/millions
	s.replicaCPU = (s.cpu - s.masterCPU) / float64(v.Len()-1)
	return s, nil
}

// cpuSeconds is the processor time that the first node, and all nodes, have taken.
func (v *servers) cpuSeconds() (first, all float64) {
	for i := range v.Len() {
		if all += cpuSecondsOf(v.Pid(i)); i == 0 {
			first = all
		}
	}
	if v.proxy != nil {
		all += cpuSecondsOf(v.proxy.Process.Pid)
	}
	return first, all
}

func cpuSecondsOf(pid int) float64 {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	return parseStat(string(text))
}

// parseStat adds up the seconds of a process and of the children that it has waited for, from
// /proc/PID/stat. It returns NaN where that file is missing or different: rates need no Linux.
func parseStat(text string) float64 {
	const (
		first, number = 11, 4 // utime, stime, cutime, cstime, counted from behind the name
		ticksASecond  = 100
	)
	// The name may have blanks and parentheses in it.
	words := strings.Fields(text[strings.LastIndexByte(text, ')')+1:])
	if len(words) < first+number {
		return math.NaN()
	}
	var ticks float64
	for _, word := range words[first : first+number] {
		ticks += parseNumber(word)
	}
	return ticks / ticksASecond
}

// parseNumber returns NaN for a text that is not a number.
func parseNumber(text string) float64 {
	n, err := strconv.ParseFloat(text, 64)
	if err != nil {
		return math.NaN()
	}
	return n
}

func (l latencies) sample() sample {
	return sample{requests: len(l.all), rate: l.rate(), p99: percentile(l.all, 0.99).Seconds() * 1000}
}

// fillFactor is how many writes to random keys a fill takes for each key; five leave fewer than one
// key in a hundred out.
const fillFactor = 5

// fillForBenchmark writes the keys that redis-benchmark asks for. In a cluster it picks their slots
// itself, so they are filled by it too.
func (b *bench) fillForBenchmark(ctx context.Context, v *servers) error {
	if v.masters == 1 {
		return v.fill(ctx, v.keys)
	}
	w := workload{test: "-t set", clients: loadConns, pipeline: 16}
	return v.refill(ctx, func() error {
		_, err := b.runBenchmark(ctx, w.args(v.Port(0), v.masters, v.keys, fillFactor*v.keys))
		return err
	})
}

// benchmark has redis-benchmark run a workload.
func (b *bench) benchmark(ctx context.Context, v *servers, w workload) (sample, error) {
	requests := b.scaled(w.requests, w.clients*w.pipeline) // each client sends once at least
	s, err := b.runBenchmark(ctx, w.args(v.Port(0), v.masters, v.keys, requests))
	s.requests = requests
	return s, err
}

// args is the command line of redis-benchmark. In a cluster it uses one slot of each master, and so
// many keys in each; it refuses to take one master for a cluster.
func (w workload) args(port, masters, keys, requests int) []string {
	line := fmt.Sprintf("-h 127.0.0.1 -p %d -c %d -P %d -n %d -d %d -r %d ", port, w.clients,
		w.pipeline, requests, valueBytes, keys/masters)
	if masters > 1 {
		line += "--cluster "
	}
	return strings.Fields(line + w.test)
}

// benchmarkTimeout bounds one run of redis-benchmark at scale 1, which takes seconds on a machine
// that has nothing else to do.
const benchmarkTimeout = 10 * time.Minute

func (b *bench) runBenchmark(ctx context.Context, args []string) (sample, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(float64(benchmarkTimeout)*max(1, b.scale)))
	defer cancel()
	cmd := exec.CommandContext(ctx, "redis-benchmark", args...)
	var complaints bytes.Buffer
	cmd.Stderr = &complaints
	out, err := cmd.Output()
	if err != nil || complaints.Len() > 0 { // it goes on after error replies, and exits with 0
		return sample{}, fmt.Errorf("redis-benchmark (%v): %s", cmp.Or(ctx.Err(), err), &complaints)
	}
	return parseBenchmark(string(out))
}

// What redis-benchmark prints: the rate so far, four times a second; then the rate and p99.
var (
	progressPattern = regexp.MustCompile(`rps=\S+ \(overall: (\S+)\)`)
	ratePattern     = regexp.MustCompile(`throughput summary: (\S+)`)
	p99Pattern      = regexp.MustCompile(`p95 +p99 +max\s+(?:\S+ +){4}(\S+)`)
)

// parseBenchmark reads the last test of redis-benchmark's output: those before prepare for it.
//
// With threads, which it always has in a cluster, it notices the end only when the next progress
// report is due. That rounds its time up to a quarter of a second, and makes different servers seem
// equally fast. So then the last report counts, unless the run was too short to have one.
func parseBenchmark(text string) (sample, error) {
	s := sample{rate: lastNumber(ratePattern, text), p99: lastNumber(p99Pattern, text)}
	soFar, reports := lastNumber(progressPattern, text), strings.Count(text, "rps=")
	if strings.Contains(text, "multi-thread: yes") && reports > 1 && soFar > 0 { // one comes at once
		s.rate = soFar
	}
	if s.rate > 0 && !math.IsInf(s.rate, 0) && s.p99 >= 0 {
		return s, nil
	}
	return sample{}, fmt.Errorf("redis-benchmark tells no rate and latency: %q", text)
}

// lastNumber returns the number that a pattern's last match has captured, NaN if there is none.
func lastNumber(pattern *regexp.Regexp, text string) float64 {
	all := pattern.FindAllStringSubmatch(text, -1)
	if all == nil {
		return math.NaN()
	}
	return parseNumber(all[len(all)-1][1])
}
