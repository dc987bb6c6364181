package differential

import (
	"fmt"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/differential/gen"
	"github.com/redoubtdb/redoubt/jepsen/differential/reply"
	"github.com/redoubtdb/redoubt/jepsen/tier"
)

const (
	transactionSteps = 8000
	widestTurn       = 6 // requests that one client sends before another's turn
)

// compareTransactions lets two clients take turns, each with its own MULTI, WATCH and EXEC
// over the same keys.
func compareTransactions(t *testing.T, s *servers) { playTransactions(t, s, transactionSteps) }

func playTransactions(t *testing.T, s *servers, steps int) {
	for _, proto := range []int{2, 3} {
		t.Run(fmt.Sprintf("resp%d", proto), func(t *testing.T) {
			seed := s.seed*1000 + 100 + uint64(proto)
			g, log, all := gen.New(seed), &history{}, gen.All()
			clients := []*client{s.client(t, g, log, "A", proto), s.client(t, g, log, "B", proto)}
			observer := s.client(t, g, &history{}, "observer", proto)
			clients[0].say(t, gen.Step{Args: []string{"FLUSHALL"}})
			for len(log.lines) < tier.Scaled(steps) {
				clients[g.IntN(len(clients))].turn(t, all)
			}
			for _, c := range clients {
				c.say(t, gen.Step{Args: []string{"RESET"}})
			}
			observer.compareState(t)
			t.Logf("seed %d: %d requests, %d EXEC that ran, %d that did not, %d in error", seed,
				len(log.lines),
				clients[0].seen["EXEC *"]+clients[1].seen["EXEC *"],
				clients[0].seen["EXEC null"]+clients[1].seen["EXEC null"],
				clients[0].seen["EXEC -"]+clients[1].seen["EXEC -"])
		})
	}
}

// turn is one pipeline of one client.
func (c *client) turn(t *testing.T, all gen.Family) {
	t.Helper()
	switch g := c.g; {
	case !c.multi && g.Often(20):
		c.watch(t)
	case c.multi && g.Often(30), g.Often(2):
		c.exec(t)
	case !c.multi && g.Often(30):
		c.say(t, gen.Step{Args: []string{"MULTI"}})
	default:
		var pipeline []gen.Step
		for range 1 + g.IntN(widestTurn) {
			s := transactionStep(g, all)
			if c.servers.standalone && s.Args[0] == "WAIT" { // only ours has a replica to count
				s = step("PING")
			}
			// In a transaction, Redis 7.4's SCAN … TYPE misses the keys of other slots.
			if s.Args[0] == "SCAN" && strings.Contains(strings.ToUpper(fmt.Sprint(s.Args)), " TYPE") {
				s = step("DBSIZE")
			}
			pipeline = append(pipeline, s)
		}
		c.say(t, pipeline...)
	}
}

// transactionStep is a data command, mostly, and a few that the frontend runs.
func transactionStep(g *gen.Gen, all gen.Family) gen.Step {
	scripts := gen.Scripts()
	switch {
	case g.Often(80):
		return all.Next(g)
	case g.Often(25):
		return scripts.Next(g)
	case g.Often(70):
		return gen.Step{Args: strings.Fields(g.OneOf(
			"PING", "ECHO hello", "PING hello", "SELECT 0", "SELECT 1", "CLIENT GETNAME",
			"CLIENT SETNAME someone", "UNWATCH",
			"CLUSTER KEYSLOT a", "SCRIPT EXISTS 11f6ad8ec52a2984abaafd7c3b516503785c2072",
			"COMMAND GETKEYS GET a", "WAIT 0 0",
			"READONLY", "READWRITE", "ASKING", "MULTI", "DISCARD",
		))}
	}
	return gen.Step{Args: strings.Fields(g.OneOf(
		"multi x", "discard x", "unwatch x", "watch", "EXEC x", "MSET a 1 b 2", "GET other{u}",
		"SET other{u} 1",
		"DEL other{u} "+gen.KeyName(0), "SAVE", "BGREWRITEAOF x", "CONFIG GET", "OBJECT HELP x",
		"WATCH "+gen.KeyName(0)+" other{u}",
	))}
}

// watch watches some keys.
func (c *client) watch(t *testing.T) {
	t.Helper()
	keys := c.g.Keys(1, 2)
	watching := !c.multi
	c.say(t, gen.Step{Args: append([]string{"WATCH"}, keys...)})
	if watching {
		c.watching = true
	}
}

// exec ends the transaction. Two differences are deliberate.
//
// Redis stops queueing once a watched key was touched, so that it does not notice that the
// rest of the queue crosses slots. Redoubt compares when EXEC comes, and notices first.
//
// Redoubt caches the scripts of a queue before it knows whether that will run.
func (c *client) exec(t *testing.T) {
	t.Helper()
	watching := c.watching
	if c.multi {
		c.watching = false
	}
	gaveUp := false
	c.say(t, gen.Step{Args: []string{"EXEC"}, Compare: func(want, got reply.Value) bool {
		gaveUp = want.Null
		crosses := watching && (want.Null || strings.HasPrefix(want.Text, "EXECABORT ")) &&
			strings.HasPrefix(got.Text, "CROSSSLOT ")
		return crosses || reply.Exact(want, got)
	}})
	if gaveUp {
		c.say(t, gen.Step{Args: []string{"SCRIPT", "FLUSH"}})
	}
}
