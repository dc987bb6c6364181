package differential

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/differential/gen"
	"github.com/redoubtdb/redoubt/jepsen/differential/reply"
	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/jepsen/tier"
)

// What was added since Redis 7.0 is compared with Valkey 9 and Redis 8. Short programs begin
// without keys. After each request its reply, its notifications and its keys are compared, so the
// request that differs is the last one shown.

const (
	newerPrograms = 40 // of each family
	newerSteps    = 40 // of each program
)

func TestAgainstNewerServers(t *testing.T) {
	for server, families := range map[redis.Newer][]gen.Family{
		redis.Valkey9: gen.ValkeyFamilies(),
		redis.Redis8:  gen.Redis8Families(),
	} {
		t.Run(string(server), func(t *testing.T) {
			events := []string{"--notify-keyspace-events", "EAnm"}
			s := startServers(t, server.StartCluster(t, events...), events...)
			for _, f := range families {
				t.Run(f.Name, func(t *testing.T) { compareNewerFamily(t, s, f) })
			}
			t.Run("payloads", func(t *testing.T) { compareNewerPayloads(t, s) })
			t.Run("texts", func(t *testing.T) { compareNewerTexts(t, s, server) })
			t.Run("waitaof", func(t *testing.T) { compareWaitAOF(t, server) })
		})
	}
}

// Redoubt has each command and subcommand that both newer servers list.
func TestCommandsOfBothNewerServers(t *testing.T) {
	exceptions := map[string]string{
		"cluster|syncslots": "internal: their nodes move slots with it, ours over the bus",
	}
	lacking := map[string]int{} // by name: how many of the two have it
	for _, server := range []redis.Newer{redis.Valkey9, redis.Redis8} {
		s := startServers(t, server.StartCluster(t))
		c := s.client(t, gen.New(s.seed), &history{}, "client", 2)
		theirs, ours := c.ask(t, "COMMAND", "LIST")
		for _, name := range theirs.Strings() {
			if !slices.Contains(ours.Strings(), name) {
				lacking[name]++
			}
		}
	}
	for name, servers := range lacking {
		if servers == 2 && exceptions[name] == "" {
			t.Errorf("both have %s, and Redoubt does not", name)
		}
	}
	for name := range exceptions {
		if lacking[name] != 2 {
			t.Errorf("%s needs no exception", name)
		}
	}
}

func compareNewerFamily(t *testing.T, s *servers, f gen.Family) {
	listener := s.client(t, gen.New(s.seed), &history{}, "listener", 2)
	listener.say(t, step("PSUBSCRIBE", "*"))
	clients := []*client{
		s.client(t, gen.New(s.seed), &history{}, "resp2", 2),
		s.client(t, gen.New(s.seed), &history{}, "resp3", 3),
	}
	for i := range uint64(tier.Scaled(newerPrograms)) {
		c, g := clients[i%2], gen.NewShort(s.seed*seedsApart+i)
		c.say(t, step("FLUSHALL"))
		var sent strings.Builder
		for range newerSteps {
			next := f.Next(g)
			fmt.Fprintf(&sent, "  %.80q\n", next.Args)
			if difference := c.tryWithEffects(t, listener, next); difference != "" {
				t.Fatalf("program %d:\n%s%s", i, &sent, difference)
			}
		}
		c.restoreTheirs(t, g.Key())
		c.events(t, listener)
	}
}

// compareWaitAOF compares WAITAOF on servers that sync in the background.
func compareWaitAOF(t *testing.T, server redis.Newer) {
	everysec := []string{"--appendonly", "yes", "--appendfsync", "everysec"}
	s := startServers(t, server.StartCluster(t, everysec...), everysec...)
	c := s.client(t, gen.New(s.seed), &history{}, "client", 2)
	c.say(t, step("SET", "k", "v"), step("WAITAOF", "1", "0", "0"), step("GET", "k"))
	c.say(t, step("WAITAOF", "1", "1", "100"))
	theirs, ours := c.ask(t, "COMMAND", "INFO", "waitaof")
	if !reply.Exact(theirs, ours) {
		t.Errorf("COMMAND INFO is %q, want %q", ours.Raw, theirs.Raw)
	}
}

// restoreTheirs has both servers restore what the newer one dumps, as its MIGRATE would.
func (c *client) restoreTheirs(t *testing.T, key string) {
	t.Helper()
	if payload, _ := c.ask(t, "DUMP", key); !payload.Null {
		c.say(t, step("RESTORE", key, "0", payload.Text, "REPLACE"))
		c.say(t, gen.ReadBackNewer(key)...)
	}
}

// compareNewerPayloads restores values of all types and a library.
func compareNewerPayloads(t *testing.T, s *servers) {
	c := s.client(t, gen.New(s.seed), &history{}, "client", 2)
	for _, size := range []int{3, 600} { // in a compact encoding, and not
		for _, fill := range [][]string{
			{"APPEND k %d"}, {"RPUSH k e%d"}, {"SADD k %d"}, {"SADD k e%d"}, {"HSET k f%d v"},
			{"ZADD k %d e%[1]d"}, {"XADD k 1-%d f v"},
			{"HSET k f%d v", "HSETEX k EXAT 4%09d FIELDS 1 a v"},
		} {
			pipeline := []gen.Step{step("DEL", "k")}
			for i := range size {
				pipeline = append(pipeline, step(strings.Fields(fmt.Sprintf(fill[i%len(fill)], i))...))
			}
			c.say(t, pipeline...)
			c.restoreTheirs(t, "k")
			for _, kind := range []string{"list", "set", "zset"} {
				read, _ := gen.ReadBack(kind, "k")
				c.say(t, read)
			}
		}
	}
	const code = "#!lua name=l\nredis.register_function('f', function() return 7 end)"
	c.say(t, step("FUNCTION", "LOAD", code))
	payload, _ := c.ask(t, "FUNCTION", "DUMP")
	c.say(t, step("FUNCTION", "RESTORE", payload.Text, "FLUSH"), step("FCALL", "f", "0"))
}

// tryWithEffects is try that also compares the request's hits, misses, notifications and keys.
func (c *client) tryWithEffects(t *testing.T, listener *client, s gen.Step) (difference string) {
	t.Helper()
	c.say(t, step("CONFIG", "RESETSTAT"))
	difference = c.try(t, s)
	want, got := c.lookups(t)
	if difference == "" && !slices.Equal(want[:2], got[:2]) && !c.countsUnlikeValkey(t, s) {
		difference = fmt.Sprintf("hits and misses\nredis %d\nours  %d", want[:2], got[:2])
	}
	if want, got := c.events(t, listener); difference == "" && !slices.Equal(want, got) {
		difference = fmt.Sprintf("notifications\nredis %q\nours  %q", want, got)
	}
	for _, arg := range s.Args {
		if difference == "" && strings.HasSuffix(arg, gen.KeyTag) {
			difference = c.try(t, gen.ReadBackNewer(arg)...)
		}
	}
	c.events(t, listener) // the misses of these reads
	return difference
}

// countsUnlikeValkey reports whether the request is a SET with IFEQ and the other server is Redis,
// which counts a hit for it. Valkey and Redoubt count none.
func (c *client) countsUnlikeValkey(t *testing.T, s gen.Step) bool {
	t.Helper()
	theirs, _ := c.ask(t, "INFO", "server")
	isIfeq := func(arg string) bool { return strings.EqualFold(arg, "IFEQ") }
	return s.Args[0] == "SET" && slices.ContainsFunc(s.Args, isIfeq) &&
		!strings.Contains(theirs.Text, "valkey_version:")
}

// events returns what the listener has got from each server since the last call.
func (c *client) events(t *testing.T, listener *client) (redis, ours []string) {
	t.Helper()
	c.say(t, step("GET", "end")) // a miss: a message might overtake notifications
	read := func(w *wire) (events []string) {
		_ = w.send(c.g, nil) // renews the deadline
		for {
			v, err := reply.Read(w.r)
			if err != nil || len(v.Elems) != 4 {
				t.Fatalf("message %q: %v", v.Raw, err)
			}
			event, key := strings.TrimPrefix(v.Elems[2].Text, "__keyevent@0__:"), v.Elems[3].Text
			if key == "end" {
				return events
			}
			events = append(events, event+" "+key)
		}
	}
	return read(listener.redis), read(listener.ours)
}

// compareNewerTexts sends the requests of testdata/<server>.txt.
func compareNewerTexts(t *testing.T, s *servers, server redis.Newer) {
	text, err := os.ReadFile(filepath.Join("testdata", string(server)+".txt"))
	if err != nil {
		t.Fatal(err)
	}
	for _, proto := range []int{2, 3} {
		c := s.client(t, gen.New(s.seed), &history{}, "client", proto)
		c.say(t, step("FLUSHALL"))
		for line := range strings.Lines(string(text)) {
			line, onlyForm := strings.CutPrefix(line, "~")
			next := step(strings.Fields(line)...)
			if len(next.Args) == 0 || line[0] == '#' {
				continue
			}
			if onlyForm {
				next.Compare = func(want, got reply.Value) bool { return form(want) == form(got) }
			}
			if difference := c.try(t, next); difference != "" {
				t.Error(difference)
			}
		}
	}
}
