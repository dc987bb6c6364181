package data

import (
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidwall/resp"

	specs "github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/jepsen/differential/gen"
	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/client"
)

const (
	// programRounds is the length of a program. A round is a few commands and a comparison.
	programRounds = 300
	// maxExtraPrograms bounds those that are played because some write has not succeeded yet.
	maxExtraPrograms = 30
)

// TestGroupOfThreeStaysEqual sends random programs over all commands, scripts and functions to a
// group of three. After every few commands all members must have the same digest at the same entry.
// In the middle of each program a replica is killed, and starts from its snapshot. Each command
// that the node lists as a write has to succeed.
func TestGroupOfThreeStaysEqual(t *testing.T) {
	programs, seed := tier.Scaled(3), tier.Seed(1)
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		p := newProgrammer(t, c, seed)
		defer p.conn.Close()
		defer p.waiters.Wait()
		n := 0
		for ; n < programs || len(p.missing) > 0 && n < programs+maxExtraPrograms; n++ {
			for round := range programRounds {
				p.round()
				switch replica := 1 + n%2; round {
				case programRounds / 2:
					saveSnapshot(t, c, replica)
				case programRounds/2 + 5: // it has entries behind its snapshot
					restartFromSnapshot(t, c, replica)
				}
				p.compare()
			}
		}
		t.Logf("seed %d: %d programs, %d commands", seed, n, p.sent)
		if len(p.missing) > 0 {
			t.Errorf("these writes have never succeeded: %v", slices.Sorted(maps.Keys(p.missing)))
		}
		simtest.StatesCompared(t, c)
	}, "--databases", "16", "--cluster-allow-cross-slot", "yes")
}

// programmer is the client that sends the programs, to host 0.
type programmer struct {
	t         *testing.T
	c         *sim.Cluster
	conn      *client.Conn
	g         *gen.Gen
	table     *specs.Table
	families  []gen.Family
	templates []string        // for what the families lack: newer commands, short times to live
	missing   map[string]bool // writes that have not succeeded yet
	last      [][]string      // the commands since the last comparison
	sent      int
	waiters   sync.WaitGroup // other clients, whose commands may block
}

func newProgrammer(t *testing.T, c *sim.Cluster, seed uint64) *programmer {
	conn, err := client.Open(t.Context(), c.Dial, c.Addr(0), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	table, err := specs.NewTable(specs.Specs())
	if err != nil {
		t.Fatal(err)
	}
	p := &programmer{t: t, c: c, conn: conn, g: gen.New(seed), table: table,
		families: append(gen.Families(), gen.Scripts(), gen.Libraries(), gen.Calls()),
		missing:  map[string]bool{"eval": true, "evalsha": true, "fcall": true, "exec": true}}
	for _, name := range conn.Do("COMMAND", "LIST", "FILTERBY", "ACLCAT", "write").Value.Array() {
		p.missing[name.String()] = true
	}
	if !p.missing["set"] {
		t.Fatal("the node lists no writes")
	}
	delete(p.missing, "swapdb")  // a cluster always refuses it
	delete(p.missing, "migrate") // it needs a server outside, which only jepsen/proc has
	text, err := os.ReadFile("../../../fsm/testdata/commands.txt")
	if err != nil {
		t.Fatal(err)
	}
	p.templates = slices.DeleteFunc(strings.Split(string(text), "\n"), func(line string) bool {
		return line == "" || line[0] == '#'
	})
	return p
}

// luckyScript writes what depends on the time, on chance, and on the order of a table.
const luckyScript = `local t = {} for i = 1, 9 do t['f' .. math.random(99)] = i end
local fields = {} for f in pairs(t) do fields[#fields + 1] = f end
return redis.call('SADD', KEYS[1], redis.call('TIME')[2], table.concat(fields),
  redis.call('RANDOMKEY') or 'none')`

// round sends a few commands, now and then as a transaction.
func (p *programmer) round() {
	g := p.g
	family := p.families[g.IntN(len(p.families))]
	var commands [][]string
	for range 1 + g.IntN(8) {
		commands = append(commands, family.Next(g).Args)
		commands = append(commands, p.fromTemplate()...)
	}
	switch g.IntN(12) {
	case 0:
		commands = slices.Concat([][]string{{"MULTI"}}, commands, [][]string{{"EXEC"}})
	case 1:
		sha := p.conn.Do("SCRIPT", "LOAD", luckyScript).Value.String()
		commands = append(commands, []string{"EVALSHA", sha, "1", g.Key()})
	case 2:
		payload := p.conn.Do("DUMP", g.Key()).Value.String()
		commands = append(commands,
			[]string{g.OneOf("RESTORE", "RESTORE-ASKING"), g.Key(), "0", payload, "REPLACE"})
	case 3:
		payload := p.conn.Do("FUNCTION", "DUMP").Value.String()
		commands = append(commands, []string{"FUNCTION", "RESTORE", payload, "REPLACE"})
	}
	p.last, p.sent = commands, p.sent+len(commands)
	for i, r := range p.conn.Pipeline(commands...) {
		if client.Broken(r) {
			p.t.Fatalf("%q: %v", commands[i], r.Err)
		}
		if r.Err == nil && succeeded(r.Value) {
			words := commands[i][:min(2, len(commands[i]))]
			delete(p.missing, strings.ToLower(words[0]))
			delete(p.missing, strings.ToLower(strings.Join(words, "|")))
		}
	}
	time.Sleep(time.Duration(g.IntN(10)) * time.Millisecond) // keys and fields expire
}

// setups give a key what the commands of a group need, which chance alone seldom does.
var setups = map[string]string{
	"string": "SET K 2", "generic": "SET K 1 EX N", "list": "RPUSH K 1 2 a E",
	"set": "SADD K 1 2 a E", "sorted-set": "ZADD K 3 1 3 2 3 a N E", "geo": "GEOADD K 2 3 1 2 3 a",
	"hash": "HSETEX K EX N FIELDS 3 1 E 2 E a 1",
	"stream": "XADD K 0-1 E E; XADD K 0-2 E E; XGROUP CREATE K g 0; " +
		"XREADGROUP GROUP g c STREAMS K >; XADD K 0-3 E E",
}

// fromTemplate returns the command of a random template, most often behind a setup of its key.
// Another client sends it if it may block.
func (p *programmer) fromTemplate() (commands [][]string) {
	template := p.templates[p.g.IntN(len(p.templates))]
	name, _, _ := strings.Cut(template, " ")
	spec, key := p.table.Lookup([]byte(name)), ""
	if spec != nil && setups[spec.Group] != "" && p.g.Often(60) {
		key = p.g.Key()
		for line := range strings.SplitSeq("DEL K; "+setups[spec.Group], ";") {
			commands = append(commands, p.fill(line, key))
		}
	}
	words := p.fill(template, key)
	blocks := spec != nil && spec.Flags.Has(specs.Blocking)
	if at := slices.Index(words, "0"); blocks && spec.Group != "stream" && key != "" && at > 0 {
		words[at] = "0.01" // the time-out: older waiters may take all elements
	} else if blocks && (spec.Group != "stream" || slices.Contains(words, "BLOCK")) {
		p.waiters.Go(func() { p.c.Call(0, words...) })
		return commands
	}
	return append(commands, words)
}

// fill makes a command of a template. Its first two keys are the given one, unless that is empty.
func (p *programmer) fill(template, key string) (words []string) {
	g, keys := p.g, 0
	for word := range strings.FieldsSeq(template) {
		switch word {
		case "K":
			word = g.OneOf(g.Key(), g.Key(), "elsewhere")
			if keys++; key != "" && (keys <= 2 || g.Often(50)) {
				word = key
			}
		case "E":
			word = g.OneOf("1", "2", "a", g.Value())
		case "N", "-N":
			word = strings.TrimSuffix(word, "N") + strconv.Itoa(1+g.IntN(9))
		case "T":
			word = strconv.Itoa(1 + g.IntN(500))
		case "D":
			word = g.OneOf("0", "0", "1")
		case "M":
			words, word = append(words, g.Some(100, 200, g.Integer)...), "last"
		}
		words = append(words, word)
	}
	return words
}

// succeeded reports whether a reply says that its command has done something.
func succeeded(v resp.Value) bool {
	if elements := v.Array(); len(elements) > 0 {
		return slices.ContainsFunc(elements, succeeded)
	}
	return !slices.Contains([]string{"", "[]", "0", "-1", "-2", "QUEUED"}, v.String())
}

// compare has all three members compute their digests after the same entry.
func (p *programmer) compare() {
	results, err := p.c.Node(0).Verify(p.t.Context())
	if err != nil || len(results) != 3 {
		p.t.Fatalf("digests %+v: %v", results, err)
	}
	for _, r := range results {
		if r.Err != "" || r.Index != results[0].Index || r.Digest != results[0].Digest {
			p.t.Fatalf("digests %+v after %d commands, the last of them %q", results, p.sent,
				p.last)
		}
	}
}

// saveSnapshot has host i write a snapshot of its present state.
func saveSnapshot(t *testing.T, c *sim.Cluster, i int) {
	t.Helper()
	before := simtest.SnapshotIndex(c, i)
	simtest.Do(t, c, i, "BGSAVE")
	if !sim.Until(time.Minute, func() bool { return simtest.SnapshotIndex(c, i) > before }) {
		t.Fatalf("host %d writes no snapshot", i)
	}
}

// restartFromSnapshot kills the node of host i, and starts it again.
func restartFromSnapshot(t *testing.T, c *sim.Cluster, i int) {
	t.Helper()
	saved := simtest.SnapshotIndex(c, i)
	c.Kill(i)
	if err := c.Start(i); err != nil {
		t.Fatal(err)
	}
	if err := c.Settle(time.Minute); err != nil {
		t.Fatal(err)
	}
	if got := simtest.SnapshotIndex(c, i); got < saved {
		t.Fatalf("host %d has the snapshot of entry %d, and had that of %d", i, got, saved)
	}
}
