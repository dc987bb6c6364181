package server

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	oracle "github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/slotmap"
)

// joining is waiters at a level at which commands may join a blocking one.
func joining(t *testing.T, test func(f *fixture, c, other *client)) {
	t.Helper()
	waiters(t, func(f *fixture, c, other *client) {
		f.topology.change(t, slotmap.RaiseLevel(slotmap.LevelThird, f.topology.Map().Version))
		c.do(slices.Repeat([]string{"RPUSH l a", "BLPOP l 0"}, 10)...) // earns the room
		f.shard.taken()
		test(f, c, other)
	})
}

// A pipeline does not take a request for each of these commands.
func TestRequestsOfPipelines(t *testing.T) {
	for lines, most := range map[string]int{
		"SET k v|WAIT 0 0":                 1,
		"SET k v|WAITAOF 0 0 0":            1,
		"RPUSH l a|BLPOP l 0":              4,
		"WATCH k|MULTI|INCR k|EXEC":        1,
		"WATCH k|GET k|MULTI|INCR k|EXEC":  1,
		"RPUSH l a|BLMOVE l l LEFT LEFT 0": 4,
	} {
		joining(t, func(f *fixture, c, _ *client) {
			got := c.do(slices.Repeat(strings.Split(lines, "|"), 30)...)
			if batches, _ := f.shard.taken(); len(batches) > most || strings.Contains(got, "-ERR") {
				t.Errorf("%s: %d requests: %q", lines, len(batches), got)
			}
		})
	}
}

// Members of an older release cannot read a joined command.
func TestJoiningNeedsItsLevel(t *testing.T) {
	waiters(t, func(f *fixture, c, _ *client) {
		c.do(slices.Repeat([]string{"RPUSH l a", "BLPOP l 0"}, 10)...)
		if batches, _ := f.shard.taken(); len(batches) != 20 {
			t.Error(batches)
		}
	})
}

// What stands behind a command that waits neither runs nor counts meanwhile.
func TestCommandsBehindAWait(t *testing.T) {
	for _, last := range []struct{ sent, later, reply string }{
		{"*2\r\n$4\r\nINCR\r\n$1", "\r\nn\r\n", ":3|"},
		{"*x\r\n", "", "-ERR Protocol error: invalid multibulk length|<closed>"},
	} {
		joining(t, func(_ *fixture, c, other *client) {
			other.want(":1|", "RPUSH l a")
			c.send("BLPOP l 0\r\nINCR n\r\nBLPOP l 0\r\nINCR n\r\n" + last.sent)
			if got := c.take(); got != "*2|$1|l|$1|a|:1|" {
				t.Fatal(got)
			}
			got := other.do("GET n", "INFO commandstats", "CLIENT LIST ID 1")
			for _, want := range []string{"$1|1|", "cmdstat_incr:calls=1,", "cmd=blpop"} {
				if !strings.Contains(got, want) {
					t.Errorf("%q lacks %q", got, want)
				}
			}
			c.send(last.later)
			other.want(":1|", "RPUSH l b")
			if got := c.take(); got != "*2|$1|l|$1|b|:2|"+last.reply {
				t.Error(got)
			}
		})
	}
}

// A long pipeline of commands that all wait must not be logged anew with each of them.
func TestSkippedCommandsAreFew(t *testing.T) {
	joining(t, func(f *fixture, c, _ *client) {
		const n = 100
		c.do(slices.Repeat([]string{"BLPOP l 0.001"}, n)...)
		time.Sleep(time.Second)
		batches, _ := f.shard.taken()
		if ops := len(slices.Concat(batches...)); len(batches) != n || ops > 2*n {
			t.Errorf("%d requests with %d ops", len(batches), ops)
		}
	})
}

// A WATCH behind a write is in force once it is answered.
func TestHeldWatchSeesOtherClients(t *testing.T) {
	for _, lines := range []string{"WATCH k", "WATCH k|GET k", "WATCH k|GET k|MULTI|INCR k"} {
		joining(t, func(_ *fixture, c, other *client) {
			c.do(strings.Split("SET k 1|"+lines, "|")...)
			other.want(":2|", "INCR k")
			if got := c.do("MULTI", "INCR k", "EXEC"); !strings.HasSuffix(got, "|*-1|") {
				t.Errorf("%s: %q", lines, got)
			}
		})
	}
}

// joinedCommands are made to meet blocking commands and WATCH in every order.
func joinedCommands() []string {
	return strings.Split("INCR n|INCR n|GET n|DEL n|RPUSH {n}l a|RPUSH {n}l a b|LLEN {n}l|GET x|"+
		"BLPOP {n}l 0.001|BLPOP {n}l 0.001|BLMOVE {n}l {n}m LEFT LEFT 0.001|BLPOP {n}m x|INCR x|"+
		"XREAD BLOCK 1 STREAMS {n}s $|LRANGE {n}l 0 -1|WATCH n|WATCH n|WATCH x|WATCH n {n}l|UNWATCH|"+
		"MULTI|DISCARD|EXEC|MULTI\r\nINCR n\r\nEXEC|MULTI\r\nINCR n\r\nEXEC|MULTI\r\nGET n\r\nEXEC|"+
		"SELECT 1|SELECT 0|PING|NOSUCH|WAIT 0 0|CLIENT REPLY SKIP|SUNIONSTORE {n}u {n}t", "|")
}

// A pipeline has the replies that its commands have one by one.
func TestRandomJoinedPipelines(t *testing.T) {
	commands := joinedCommands()
	joining(t, func(_ *fixture, c, other *client) {
		converse := func(lines ...string) (replies string) {
			other.do("FLUSHALL")
			for _, line := range lines {
				c.send(line + "\r\n")
				time.Sleep(time.Second)
				replies += c.take()
			}
			c.do("PING", "RESET")
			return replies
		}
		for seed := range uint64(30) {
			random, lines := rand.New(rand.NewPCG(seed, 0)), make([]string, 30)
			for i := range lines {
				lines[i] = commands[random.IntN(len(commands))]
			}
			if whole, alone := converse(strings.Join(lines, "\r\n")), converse(lines...); whole != alone {
				t.Fatalf("seed %d: %q\none at a time:\n%s\nin one piece:\n%s", seed, lines, alone, whole)
			}
		}
	})
}

// Whatever becomes of the requests, each command has one reply, and each INCR that is answered with
// a number has run once and in its order.
func TestRandomJoinedOutcomes(t *testing.T) {
	commands := strings.Split("INCR n|INCR n|RPUSH {n}l a|RPUSH {x}l a|BLPOP {n}l 0.002|GET n|"+
		"BLPOP {x}l 0.002|WATCH n|WATCH n,GET n,MULTI,SET {n}k v,EXEC", "|")
	for seed := range uint64(3) {
		joining(t, func(f *fixture, c, _ *client) {
			f.addPartner()
			o := &outcomes{chance: rand.New(rand.NewPCG(seed, 0)), apply: f.shard.apply}
			f.shard.do, o.before = o.do, f.slotsThatGo(o)
			var lines []string
			for range 100 {
				lines = append(lines, strings.Split(commands[o.roll(len(commands))], ",")...)
			}
			c.send(strings.Join(lines, "\r\n") + "\r\n")
			time.Sleep(time.Minute)
			checkCounter(t, seed, lines, c.raw())
			o.late.Wait()
		})
	}
}

func checkCounter(t *testing.T, seed uint64, lines []string, replies string) {
	t.Helper()
	read, last, unknown := oracle.NewReader(strings.NewReader(replies)), 0, 0
	for i, line := range lines {
		v, _, err := read.ReadValue()
		switch n, _ := strconv.Atoi(v.String()); {
		case err != nil:
			t.Fatalf("seed %d: %d replies to %d commands", seed, i, len(lines))
		case line != "INCR n":
		case strings.HasPrefix(v.String(), "INDETERMINATE"):
			unknown++
		case v.Type() == oracle.Error:
		case n <= last || n > last+1+unknown:
			t.Fatalf("seed %d: reply %d is %q, after %d", seed, i, v, last)
		default:
			last, unknown = n, unknown-(n-last-1)
		}
	}
	if v, _, err := read.ReadValue(); err == nil {
		t.Fatalf("seed %d: a reply too many: %q", seed, v)
	}
}
