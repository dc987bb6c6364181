package main

// The standalone port beside the cluster port, and twemproxy beside the redis-servers behind it.
//
// The ways to the same keys are measured in turn: the cluster port, a master's standalone port and
// a replica's, with three masters that have a replica each; the first two with one master that has
// two replicas; and three redis-servers without replicas, directly and through twemproxy, if
// nutcracker is installed. Every other round has the reverse order, so -rounds should be even.
//
// redis-benchmark runs with threads and three slots in a cluster, and with neither elsewhere. So
// the load here is our own closed one, and the same for every way. A client has a connection to
// each address and one request or pipeline under way, which it splits by address as a cluster
// client does. The 100,000 keys have 1,000 hash tags. The keys of a pipeline are random, or all of
// one tag and so of one master.
//
// The load takes its share of the processors on both sides, which moves ratios of rates towards 1.
// The second table has the servers' processor time alone.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/resp/client"
)

const (
	wayTime    = 800 * time.Millisecond // of each sample at scale 1
	keysPerTag = 100
)

// pattern is what the clients of one column send.
type pattern struct {
	id, title         string
	write             bool
	clients, pipeline int
	oneTag            bool // the keys of a pipeline have one hash tag, and so one master
}

func patterns() []pattern {
	return []pattern{
		{"set50", "SET 50 conn.", true, 50, 1, false},
		{"get50", "GET 50 conn.", false, 50, 1, false},
		{"set1", "SET 1 conn.", true, 1, 1, false},
		{"get1", "GET 1 conn.", false, 1, 1, false},
		{"set50p16tag", "SET 50 conn., pipeline 16, one tag", true, 50, 16, true},
		{"get50p16tag", "GET 50 conn., pipeline 16, one tag", false, 50, 16, true},
		{"set50p16", "SET 50 conn., pipeline 16", true, 50, 16, false},
		{"get50p16", "GET 50 conn., pipeline 16", false, 50, 16, false},
	}
}

func patternIDs(all []pattern) (ids []string) {
	for _, p := range all {
		ids = append(ids, p.id)
	}
	return ids
}

// way is how clients reach the keys: at one address, or each key at its master's.
type way struct {
	name  string
	addrs []string
}

func (b *bench) standalone(ctx context.Context) error {
	for _, sys := range b.systems {
		var err error
		if sys.name == redisName {
			err = b.twemproxy(ctx, sys)
		} else if err = b.standalonePorts(ctx, sys, threeMasters()); err == nil {
			err = b.standalonePorts(ctx, sys, groupOfThree())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (b *bench) standalonePorts(ctx context.Context, sys system, s shape) error {
	s.standalone = true
	return b.with(ctx, sys, s, func(v *servers) error {
		ways := []way{
			{"cluster port", v.Addrs()[:v.masters]},
			{"a master's standalone port", []string{v.StandaloneAddr(0)}},
		}
		if v.masters > 1 {
			ways = append(ways, way{"a replica's standalone port", []string{v.StandaloneAddr(v.masters)}})
		}
		return b.compareWays(ctx, v, ways)
	})
}

// twemproxy measures it if it is installed. Debian has it in /usr/sbin, which few PATHs include.
func (b *bench) twemproxy(ctx context.Context, sys system) error {
	path, err := exec.LookPath("nutcracker")
	if err != nil {
		if path, err = exec.LookPath("/usr/sbin/nutcracker"); err != nil {
			b.note("twemproxy is left out: nutcracker is not installed")
			return nil
		}
	}
	return b.with(ctx, sys, shape{masters: 3}, func(v *servers) error {
		if err := v.startTwemproxy(path); err != nil {
			return fmt.Errorf("starting twemproxy: %w", err)
		}
		defer func() { _, _ = v.proxy.Process.Kill(), v.proxy.Wait() }()
		return b.compareWays(ctx, v, []way{
			{"directly", v.Addrs()}, {"twemproxy", []string{v.StandaloneAddr(0)}},
		})
	})
}

// startTwemproxy uses two ports that are kept free for the first node, which does not open them.
func (v *servers) startTwemproxy(path string) error {
	text := fmt.Sprintf("bench:\n  listen: %s\n  redis: true\n  hash: murmur\n  hash_tag: \"{}\"\n"+
		"  distribution: modula\n  preconnect: true\n  servers:\n", v.StandaloneAddr(0))
	for _, addr := range v.Addrs() {
		text += fmt.Sprintf("    - %s:1\n", addr)
	}
	conf := filepath.Join(v.Dir, "twemproxy.yml")
	host, statsPort, err := net.SplitHostPort(v.SentinelAddr(0))
	if err := cmp.Or(err, os.WriteFile(conf, []byte(text), 0o644)); err != nil {
		return err
	}
	v.proxy = proc.Command(path, "-c", conf, "-a", host, "-s", statsPort, "-o", v.Log(0),
		"-p", filepath.Join(v.Dir, "twemproxy.pid"))
	return v.proxy.Start()
}

// compareWays runs each pattern over the ways in turn, and prints their ratios to the first. Writes
// leave work, such as snapshots, to the next sample, so every other round has the reverse order.
func (b *bench) compareWays(ctx context.Context, v *servers, ways []way) error {
	keys := v.taggedKeys(b.scaled(usualKeys/keysPerTag, 10))
	for _, w := range ways {
		// The standalone port serves once the cluster's level has risen.
		if err := v.await(ctx, 0, func() error { return keys.fill(ctx, w) }); err != nil {
			return fmt.Errorf("%s: %w", w.name, err)
		}
	}
	all := slices.DeleteFunc(patterns(), func(p pattern) bool {
		return !b.wants(p.id) || p.oneTag && v.masters == 1 && b.only == nil
	})
	rate := compare(v.String()+", requests/s", thousands)
	cpu := compare("CPU s per million requests, all servers", twoDigits)
	for round := range b.rounds {
		for _, p := range all {
			for _, w := range ways {
				drive := func(b *bench, ctx context.Context, _ *servers, _ workload) (sample, error) {
					return keys.run(ctx, w, p, b.lasting(wayTime))
				}
				got, err := b.sample(ctx, v, workload{title: p.title + ", " + w.name, drive: drive})
				if err != nil {
					return err
				}
				rate.add(w.name, p.title, got.rate)
				cpu.add(w.name, p.title, got.cpu)
				b.note("round %d  %-35s %-28s %10s/s  %7.2f CPU s per million  p99 %.2f ms",
					round+1, p.title, w.name, thousands(got.rate), got.cpu, got.p99)
			}
		}
		slices.Reverse(ways)
	}
	return cmp.Or(b.printTable(transposed(rate.table())), b.printTable(transposed(cpu.table())))
}

// taggedKeys are keysPerTag keys for each of its hash tags.
type taggedKeys []hashTag

type hashTag struct {
	name     string
	master   int
	set, get request
}

func (t hashTag) request(write bool) request {
	if write {
		return t.set
	}
	return t.get
}

func (s shape) taggedKeys(tags int) (keys taggedKeys) {
	for i := range tags {
		tag := fmt.Sprintf("{%04x}", i)
		t := hashTag{name: tag, set: numbered(set(tag))}
		t.get = numbered(client.AppendCommand(nil, "GET", tag+keyName(0)))
		for _, end := s.slots(0); slotOf(tag) >= end; _, end = s.slots(t.master) {
			t.master++
		}
		keys = append(keys, t)
	}
	return keys
}

// of returns the keys of one master.
func (keys taggedKeys) of(master int) taggedKeys {
	return slices.DeleteFunc(slices.Clone(keys), func(t hashTag) bool { return t.master != master })
}

// fill writes every key.
func (keys taggedKeys) fill(ctx context.Context, w way) error {
	return together(ctx, fillConns, func(ctx context.Context, i int) error {
		c, err := w.connect(ctx)
		for ; err == nil && i < len(keys); i += fillConns {
			for n := range keysPerTag {
				c.add(keys[i].master, keys[i].set, n)
			}
			err = c.exchange()
		}
		return err
	})
}

// run is a closed load on random keys. A refusal is an error.
func (keys taggedKeys) run(ctx context.Context, w way, p pattern, d time.Duration) (sample, error) {
	connect := func(ctx context.Context, _ int) (func() error, error) {
		c, err := w.connect(ctx)
		return func() error {
			var tag hashTag
			for i := range p.pipeline {
				if i == 0 || !p.oneTag {
					tag = keys[rand.IntN(len(keys))]
				}
				c.add(tag.master, tag.request(p.write), rand.IntN(keysPerTag))
			}
			if err := c.exchange(); err != nil {
				return errors.New(err.Error()) // no refusal: further replies have not been read
			}
			return nil
		}, err
	}
	return p.during(ctx, connect, d)
}

// during lets the pattern's clients send one pipeline after the other for some time.
func (p pattern) during(ctx context.Context, connect connector, d time.Duration) (sample, error) {
	seen, err := load{clients: p.clients, connect: connect}.during(ctx, waiting(d))
	s := seen.sample()
	s.requests, s.rate = s.requests*p.pipeline, s.rate*float64(p.pipeline)
	return s, err
}

// splitter is a client with a connection to each address of a way. Like a cluster client, it
// splits a pipeline by address, and sends all parts before it reads.
type splitter []part

type part struct {
	*wire
	requests []byte
	count    int
}

func (w way) connect(ctx context.Context) (c splitter, err error) {
	c = make(splitter, len(w.addrs))
	for i, addr := range w.addrs {
		if c[i].wire, err = openWire(ctx, addr, ""); err != nil {
			return nil, err
		}
	}
	return c, nil
}

func (c splitter) add(master int, r request, n int) {
	p := &c[master%len(c)]
	p.requests, p.count = r(p.requests, n), p.count+1
}

// exchange sends what was added, and reads the replies.
func (c splitter) exchange() (err error) {
	for _, p := range c {
		if err == nil && p.count > 0 {
			err = p.exchange(p.requests, 0)
		}
	}
	for i := range c {
		p := &c[i]
		for p.requests = p.requests[:0]; err == nil && p.count > 0; p.count-- {
			err = p.skip()
		}
	}
	return err
}
