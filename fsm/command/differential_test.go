package command_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/jepsen/differential/gen"
	"github.com/redoubtdb/redoubt/jepsen/differential/reply"
	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp"
)

// How long the random sequences are, and how much of the history of a difference
// is printed.
const (
	defaultSteps = 4000
	defaultSeed  = 1
	stepsShown   = 12
)

// TestAgainstRedis compares with two real servers, which are started once for all: one that is a
// cluster, and one alone, which has databases.
func TestAgainstRedis(t *testing.T) {
	cluster, server := redis.Redis7.StartCluster(t), redis.Redis7.StartAlone(t)
	t.Run("descriptions", func(t *testing.T) { compareDescriptions(t, cluster) })
	t.Run("key positions", func(t *testing.T) { compareKeyPositions(t, cluster) })
	t.Run("events", func(t *testing.T) { compareEvents(t, server) })
	t.Run("alone", func(t *testing.T) {
		runFamily(t, server, 2, true, gen.All(), tier.Seed(defaultSeed))
	})
	t.Run("scenarios", func(t *testing.T) { compareScenarios(t, cluster, server) })
	for _, proto := range []int{2, 3} {
		for i, f := range append(gen.Families(), gen.All()) {
			t.Run(fmt.Sprintf("resp%d/%s", proto, f.Name), func(t *testing.T) {
				seed := tier.Seed(defaultSeed)*1000 + uint64(10*i+proto)
				runFamily(t, cluster, proto, false, f, seed)
			})
		}
	}
}

// compareKeyPositions asks COMMAND GETKEYS about random requests.
func compareKeyPositions(t *testing.T, server *redis.Server) {
	conn, ours := dial(t, server, 2), newExecutor(t, 2, wallClock)
	g, all := gen.New(tier.Seed(defaultSeed)), gen.All()
	for range tier.Scaled(defaultSteps) {
		args := all.Next(g).Args
		raw := make([][]byte, len(args))
		for i, a := range args {
			raw[i] = []byte(a)
		}
		spec, problem := ours.table.Resolve(raw)
		if problem != "" || len(args) < 2 {
			continue // COMMAND GETKEYS itself refuses these
		}
		want := string(conn.do(t, append([]string{"COMMAND", "GETKEYS"}, args...)...))
		if got := keysReply(spec, raw); got != want {
			t.Fatalf("%q\nredis %q\nours  %q", args, want, got)
		}
	}
}

// keysReply is COMMAND GETKEYS' reply.
func keysReply(spec *command.Spec, args [][]byte) string {
	var w resp.Writer
	keys, err := spec.KeyPositions(args)
	switch {
	case !spec.HasKeys():
		w.Error("ERR The command has no key arguments")
	case err != nil:
		w.Error("ERR " + err.Error())
	default:
		w.Array(len(keys))
		for _, at := range keys {
			w.Bulk(args[at])
		}
	}
	return string(w.Bytes())
}

// runFamily sends the same random requests to Redis and to us.
func runFamily(
	t *testing.T, server *redis.Server, proto int, alone bool, f gen.Family, seed uint64,
) {
	t.Logf("seed %d", seed)
	p := &pair{redis: dial(t, server, proto), ours: newExecutor(t, proto, wallClock),
		seen: map[string]int{}}
	p.ours.alone = alone
	p.redis.do(t, "FLUSHALL")
	g := gen.New(seed)
	for range tier.Scaled(defaultSteps) {
		p.step(t, f.Next(g))
	}
	p.compareState(t)
	for _, database := range []string{"0", "1", "2"} {
		if alone {
			p.step(t, gen.Step{Args: []string{"SELECT", database}})
			p.compareState(t)
		}
	}
	switch f.Name {
	case "geo", "hyperloglog", "all": // distances differ in the last digit; PFCOUNT writes in Redis
	case "zset": // our digests have the scores of Redis 7.0, with which the tests of import compare
	default:
		p.step(t, gen.Step{Args: []string{"DEBUG", "DIGEST"}})
	}
	t.Logf("%d kinds of replies", len(p.seen))
}

func wallClock() int64 { return time.Now().UnixMilli() }

// pair is the real server and our executor, which must answer alike.
type pair struct {
	redis   *redisConn
	ours    *executor
	history [][]string
	seen    map[string]int // by command and first byte of the reply
}

// step sends one request to both and compares the replies.
func (p *pair) step(t *testing.T, s gen.Step) {
	t.Helper()
	p.history = append(p.history, s.Args)
	want, err := reply.Parse(p.redis.do(t, s.Args...))
	if err != nil {
		t.Fatal(err)
	}
	raw := p.ours.do(s.Args...)
	got, err := reply.Parse(raw)
	if err != nil {
		t.Fatalf("%q: our reply %q: %v", s.Args, raw, err)
	}
	p.seen[strings.ToUpper(s.Args[0])+string(want.Kind)]++
	if !s.Equal(want, got) {
		t.Fatalf("request %d %q\nredis %q\nours  %q\nlast requests of the same keys:\n%s",
			len(p.history), s.Args, want.Raw, got.Raw, p.related(s.Args))
	}
}

// related lists the last requests that name one of the same keys.
func (p *pair) related(args []string) string {
	var lines []string
	for _, past := range slices.Backward(p.history) {
		if slices.ContainsFunc(past[1:], func(a string) bool {
			return strings.HasSuffix(a, gen.KeyTag) && slices.Contains(args, a)
		}) {
			lines = append(lines, fmt.Sprintf("  %q", past))
		}
		if len(lines) == stepsShown {
			break
		}
	}
	slices.Reverse(lines)
	return strings.Join(lines, "\n")
}

// compareState reads everything back.
func (p *pair) compareState(t *testing.T) {
	t.Helper()
	p.step(t, gen.Step{Args: []string{"DBSIZE"}})
	for _, key := range gen.KeyNames() {
		p.step(t, gen.Step{Args: []string{"TYPE", key}})
		p.step(t, gen.Step{Args: []string{"PEXPIRETIME", key}, Compare: reply.Near(gen.TTLSlackMs)})
		kind, err := reply.Parse(p.ours.do("TYPE", key))
		if err != nil {
			t.Fatal(err)
		}
		if read, ok := gen.ReadBack(kind.Text, key); ok {
			p.step(t, read)
			p.exchange(t, key)
			p.step(t, gen.Restored(read))
		}
	}
}

// exchange gives each side the other one's payload of a key.
func (p *pair) exchange(t *testing.T, key string) {
	t.Helper()
	dump := func(raw []byte) string {
		v, err := reply.Parse(slices.Clone(raw))
		if err != nil {
			t.Fatal(err)
		}
		return v.Text
	}
	ours, theirs := dump(p.ours.do("DUMP", key)), dump(p.redis.do(t, "DUMP", key))
	for _, r := range [][]byte{p.redis.do(t, "RESTORE", key, "0", ours, "REPLACE"),
		p.ours.do("RESTORE", key, "0", theirs, "REPLACE")} {
		if string(r) != "+OK\r\n" {
			t.Fatalf("%s: the other one's payload is answered %q", key, r)
		}
	}
}

// Newer servers pack values of two lengths differently from Redis 7.0.
func TestRestoreStreamsOfNewerServers(t *testing.T) {
	for _, newer := range []redis.Newer{redis.Redis8, redis.Valkey9} {
		theirs := dial(t, newer.Start(t, "--stream-node-max-bytes", "0"), 2)
		for _, n := range []int{16_377, 16_378, 16_378, 16_379, 2_097_146, 1} {
			theirs.do(t, "XADD", "s", "*", "f", strings.Repeat("x", n))
		}
		_, payload, _ := strings.Cut(string(theirs.do(t, "DUMP", "s")), "\r\n")
		ours := newExecutor(t, 2, wallClock)
		got := ours.do("RESTORE", "s", "0", strings.TrimSuffix(payload, "\r\n"))
		if string(got) != "+OK\r\n" {
			t.Fatalf("%s: %s", newer, got)
		}
		for _, read := range [][]string{{"XRANGE", "s", "-", "+"}, {"XREVRANGE", "s", "+", "-"}} {
			if !slices.Equal(ours.do(read...), theirs.do(t, read...)) {
				t.Errorf("%s: %s differs", newer, read[0])
			}
		}
	}
}
