package differential

import (
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/differential/gen"
	"github.com/redoubtdb/redoubt/jepsen/differential/reply"
	"github.com/redoubtdb/redoubt/jepsen/tier"
)

// Short programs. In a long program nearly all keys exist nearly all the time, and what a request
// has left behind is often overwritten before it is read. A short one begins without keys, has few
// of them, and ends with a comparison of all that there is. So it tests how keys are created,
// emptied and deleted.
//
// A program follows from its seed alone, and needs nothing of the one before it. One that fails is
// shrunk, and printed with the command that repeats it.

const (
	shortPrograms      = 2500
	shortProgramsAlone = 500
	seedsApart         = 1_000_000 // the first programs of two values of REDOUBT_SEED
	mostRounds         = 10        // of a program
	widestRound        = 8         // requests
	failuresShown      = 3
)

// A program is some rounds of one client.
type program struct {
	seed   uint64
	proto  int
	family string
	rounds []round
}

// A round is a pipeline, or a transaction in one.
type round struct {
	steps []gen.Step
	multi bool
}

// newProgram draws a program. Consecutive seeds go through all families in both protocols. Some
// requests come from the other families, for keys of the wrong type. Some keys get an expiry, which
// shows whether a command has changed a key or made a new one.
func newProgram(seed uint64) program {
	all := gen.All()
	families := append(gen.Families(), all, gen.Scripts())
	g, family := gen.NewShort(seed), families[seed/2%uint64(len(families))]
	p := program{seed: seed, proto: 2 + int(seed%2), family: family.Name}
	for range 1 + g.IntN(mostRounds) {
		r := round{multi: g.Often(15)}
		for range 1 + g.IntN(widestRound) {
			from := family
			if g.Often(20) {
				from = all
			}
			r.steps = append(r.steps, miscounted(g, from.Next(g)))
		}
		if g.Often(30) {
			r.steps = append(r.steps, g.Expire())
		}
		p.rounds = append(p.rounds, r)
	}
	return p
}

// miscounted is gen.Miscounted, but leaves alone what can be compared only as it was made.
func miscounted(g *gen.Gen, s gen.Step) gen.Step {
	switch strings.ToUpper(s.Args[0]) {
	case "SPOP", // without a count it chooses at random
		"SCAN", "HSCAN", "SSCAN", "ZSCAN", // without COUNT they may return a part
		"PFCOUNT",           // of one key it writes in Redis (docs/divergence.md)
		"ZRANK", "ZREVRANK", // they take one more argument since Redis 7.2 (docs/divergence.md)
		"SORT", "SORT_RO", // one more may be a pattern of another slot (docs/divergence.md)
		"EVAL", "EVAL_RO": // their arguments may be one of these
		return s
	}
	return g.Miscounted(s)
}

// pipelines returns the requests of each round. It keeps clear of two faults of Redis' SORT, of
// which docs/divergence.md tells. SORT takes an earlier command's errno for its own, and then
// stores nothing: a scan from "+0" resets errno. And it changes the encoding of a sorted set, on
// which the text of ZSCAN's scores depends: no ZSCAN is sent behind it.
func (p program) pipelines() (all [][]gen.Step) {
	sorted := false
	for _, r := range p.rounds {
		var pipeline []gen.Step
		for _, s := range r.steps {
			if slices.Contains(s.Args, "SORT") || slices.Contains(s.Args, "SORT_RO") {
				pipeline, sorted = append(pipeline, step("SSCAN", "none"+gen.KeyTag, "+0")), true
			}
			if !sorted || !slices.Contains(s.Args, "ZSCAN") {
				pipeline = append(pipeline, s)
			}
		}
		if r.multi {
			pipeline = transaction(pipeline...)
		}
		all = append(all, pipeline)
	}
	return all
}

// String lists the requests, with an empty line between two pipelines.
func (p program) String() string {
	var out strings.Builder
	for _, pipeline := range p.pipelines() {
		for _, s := range pipeline {
			fmt.Fprintf(&out, "  %.400q\n", s.Args)
		}
		out.WriteString("\n")
	}
	return out.String()
}

func compareShort(t *testing.T, s *servers) { playShort(t, s, shortPrograms, "0") }

// compareOnceFailed plays what is left of programs that have failed, after shrinking.
func compareOnceFailed(t *testing.T, s *servers) {
	c := s.client(t, gen.New(s.seed), &history{}, "client", 2)
	for _, text := range []string{
		"ZADD k{t} 9 3; ZRANGEBYSCORE k{t} inf -1e400; SORT k{t} STORE to{t}",
		"ZADD k{t} 431e15 11 10 10; ZSCAN k{t} 0; SORT_RO k{t}; ZSCAN k{t} 0",
	} {
		p := program{proto: 3, rounds: make([]round, 1)}
		for request := range strings.SplitSeq(text, ";") {
			p.rounds[0].steps = append(p.rounds[0].steps, step(strings.Fields(request)...))
		}
		if difference := c.play(t, p, []string{"0"}); difference != "" {
			t.Errorf("%s: %s", text, difference)
		}
	}
}

func compareShortAlone(t *testing.T, s *servers) {
	playShort(t, s, shortProgramsAlone, gen.Databases()...)
}

var onlyProgram = flag.Uint64("program", 0, "play only the short program with this seed")

// playShort plays programs on the same connections, and compares these databases after each.
func playShort(t *testing.T, s *servers, usual int, databases ...string) {
	first, n := s.seed*seedsApart, uint64(tier.Scaled(usual))
	if *onlyProgram != 0 {
		first, n = *onlyProgram, 1
	}
	c := s.client(t, gen.New(first), &history{}, "client", 2)
	// Redis ends a wait at its next tick, and on few keys many blocking commands wait.
	s.answer(t, c.g, s.redis, "CONFIG SET hz 500\r\n")
	defer s.answer(t, c.g, s.redis, "CONFIG SET hz 10\r\n")
	programs, requests, failures := uint64(0), 0, 0
	for ; programs < n && failures < failuresShown; programs++ {
		p := newProgram(first + programs)
		difference := c.play(t, p, databases)
		requests += len(c.log.lines)
		if difference == "" {
			continue
		}
		failures++
		p = p.shrunk(func(smaller program) bool {
			d := c.play(t, smaller, databases)
			if d != "" {
				difference = d
			}
			return d != ""
		})
		t.Errorf("seed %d, RESP%d, %s: %.4000s\nshrunk to:\n%v%s", p.seed, p.proto, p.family,
			difference, p, p.repeat(t))
	}
	t.Logf("seeds from %d: %d programs, %d requests, %d kinds of replies", first, programs, requests,
		len(c.seen))
}

// repeat returns the command that plays only this program.
func (p program) repeat(t *testing.T) string {
	return fmt.Sprintf("to repeat: go test ./jepsen/differential -run '%s' -program %d",
		tier.Pattern(t.Name()), p.seed)
}

// play empties both servers, and returns the first difference of the program or of what it leaves.
func (c *client) play(t *testing.T, p program, databases []string) (difference string) {
	t.Helper()
	ended := false
	defer func() {
		if !ended { // a server has not answered, which ends the test
			t.Logf("seed %d:\n%v%s", p.seed, p, p.repeat(t))
		}
	}()
	c.g, c.log, c.multi, c.first = gen.New(p.seed), &history{}, false, ""
	c.say(t, step("RESET"), step("FLUSHALL"), step("SCRIPT", "FLUSH"),
		gen.Step{Args: []string{"HELLO", strconv.Itoa(p.proto)}, Compare: reply.Alike})
	for _, pipeline := range p.pipelines() {
		if difference == "" {
			difference = c.try(t, pipeline...)
		}
	}
	for _, database := range databases {
		if difference == "" {
			difference = c.tryState(t, database)
		}
	}
	ended = true
	return difference
}

// tryState returns the first difference in the keys of a database, their expiry and their values.
func (c *client) tryState(t *testing.T, database string) (difference string) {
	t.Helper()
	keys := gen.Step{Args: []string{"KEYS", "*"}, Compare: reply.Unordered}
	if difference = c.try(t, step("SELECT", database), step("DBSIZE"), keys); difference != "" {
		return difference
	}
	var reads []gen.Step
	for _, key := range slices.Sorted(slices.Values(c.answer.Strings())) {
		key = strings.ReplaceAll(key, noTag, gen.KeyTag) // as ReadBack knows it
		reads = append(reads, step("TYPE", key), step("OBJECT", "ENCODING", key),
			gen.Step{Args: []string{"PEXPIRETIME", key}, Compare: reply.Near(gen.TTLSlackMs)})
		for _, kind := range gen.Kinds() {
			read, _ := gen.ReadBack(kind, key)
			reads = append(reads, read) // of another type: WRONGTYPE from both
		}
	}
	return c.try(t, reads...)
}

// shrunk returns a part of the program that still fails, and from which no request can be left out.
func (p program) shrunk(fails func(program) bool) program {
	for i := len(p.rounds) - 1; i >= 0; i-- {
		for j := len(p.rounds[i].steps) - 1; j >= 0; j-- {
			if smaller := p.without(i, j); fails(smaller) {
				return smaller.shrunk(fails)
			}
		}
	}
	return p
}

// without returns a copy that lacks step j of round i, and the round if that was its only step.
func (p program) without(i, j int) program {
	p.rounds = slices.Clone(p.rounds)
	p.rounds[i].steps = slices.Delete(slices.Clone(p.rounds[i].steps), j, j+1)
	if len(p.rounds[i].steps) == 0 {
		p.rounds = slices.Delete(p.rounds, i, i+1)
	}
	return p
}

func TestProgramsShrink(t *testing.T) {
	p := program{rounds: []round{
		{steps: []gen.Step{step("a"), step("SET"), step("b")}},
		{steps: []gen.Step{step("c")}},
		{steps: []gen.Step{step("GET"), step("d")}, multi: true},
	}}
	got := p.shrunk(func(p program) bool {
		return strings.Contains(p.String(), "SET") && strings.Contains(p.String(), "GET")
	})
	want := program{rounds: []round{
		{steps: []gen.Step{step("SET")}}, {steps: []gen.Step{step("GET")}, multi: true},
	}}
	if got.String() != want.String() {
		t.Errorf("got\n%vwant\n%v", got, want)
	}
}
