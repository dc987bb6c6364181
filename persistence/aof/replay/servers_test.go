package replay

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/jepsen/differential/gen"
	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/client"
)

const (
	programs     = 12 // of each family
	programSteps = 60
	streamSteps  = 1200 // servers change most in these, and some options are rare
)

// countsOfGroups matches where Redoubt follows Redis 8, and other servers differ: how far a group
// has read after a trim, and the consumers whose pending entries are all deleted.
var countsOfGroups = regexp.MustCompile(`(entries-read|lag|consumers) \S+`)

// mayLack matches the logged commands whose keys are left out: BITOP DIFF of Redis 8, which Redoubt
// lacks; MSETEX and HSETEX with a time given twice, which servers log in two units; and XSETID
// below a deleted entry, which only Redis 7.0 takes.
var mayLack = regexp.MustCompile(`"(BITOP|[MH]SETEX)" .*syntax|"XSETID" .*max_deleted_entry_id`)

// Real servers log the requests of the differential tests. The replay has to take all that they
// have logged, and give the keys that the server itself loads. The same goes for the commands that
// a rewrite makes of those keys. REDOUBT_SEED chooses other requests, REDOUBT_SCALE more of them.
func TestGeneratedRequests(t *testing.T) {
	for name, start := range map[string]func(testing.TB, ...string) *redis.Server{
		"7.0": redis.StartAlone, "7.4": redis.Redis7.StartAlone, "Redis 8": redis.Redis8.StartAlone,
		"Valkey 9": redis.Valkey9.StartAlone,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			server := start(t, "--dir", dir, "--appendonly", "yes", "--appendfsync", "no",
				"--aof-use-rdb-preamble", "no", "--auto-aof-rewrite-percentage", "0",
				"--stream-node-max-entries", "4") // so that "~" trims short streams
			sendPrograms(t, server.Addr)
			do := dial(t, server.Addr)
			loadAndSave(t, do)
			compareGenerated(t, dir, name == "Redis 8")
			do("BGREWRITEAOF")
			loadAndSave(t, do)
			compareGenerated(t, dir, name == "Redis 8")
		})
	}
}

// sendPrograms gives each program keys of its own, so that the end shows what all have done.
func sendPrograms(t *testing.T, addr string) {
	conn, err := new(access.Access).Dial(t.Context(), addr)
	check(t, err)
	defer conn.Close()
	families := slices.Concat(gen.Families(), gen.ValkeyFamilies(), gen.Redis8Families(),
		[]gen.Family{gen.All(), gen.Scripts(), gen.Libraries()})
	for i := range tier.Scaled(programs) * len(families) {
		family, g := families[i%len(families)], gen.NewShort(tier.Seed(1)<<32+uint64(i))
		var requests [][]string
		steps := programSteps
		if family.Name == "stream" {
			steps = streamSteps
		}
		for range steps {
			words := family.Next(g).Args
			for at, word := range words {
				words[at] = strings.ReplaceAll(word, gen.KeyTag, fmt.Sprint("{", i, "}"))
			}
			switch {
			case slices.Contains(words, "FLUSHALL"), slices.Contains(words, "FLUSHDB"):
			case strings.HasPrefix(words[0], "B"): // BLPOP and the like do not wait in a transaction
				requests = append(requests, []string{"MULTI"}, words, []string{"EXEC"})
			default:
				requests = append(requests, words)
			}
		}
		const end = "end of the program" // servers answer some wrong requests twice
		reply := conn.Pipeline(append(requests, []string{"ECHO", end})...)[len(requests)]
		for ; reply.Value.String() != end; reply = conn.Receive() {
			if client.Broken(reply) {
				t.Fatalf("program %d, of %s: %v", i, family.Name, reply.Err)
			}
		}
	}
}

// compareGenerated demands that each key is as the server has it, or is counted as left out.
func compareGenerated(t *testing.T, dir string, isRedis8 bool) {
	got, want, result := loadBoth(t, dir)
	for _, lines := range [][]string{got, want} {
		for i := 0; i < len(lines) && !isRedis8; i++ {
			lines[i] = countsOfGroups.ReplaceAllString(lines[i], "")
		}
		slices.Sort(lines)
	}
	for what := range result.Lacking {
		if !mayLack.MatchString(what) {
			t.Errorf("lacking: %s", what)
		}
	}
	if len(result.Notes) > 0 || len(want) < 100 {
		t.Errorf("%d keys; %q", len(want), result.Notes)
	}
	if int64(len(want)-len(got)) <= result.LeftOut {
		want = slices.DeleteFunc(want, func(line string) bool {
			_, found := slices.BinarySearch(got, line)
			return !found
		})
	}
	same(t, "the replay", got, want)
}

// Both nodes of Valkey log a migration of slots, and each file gives the keys that its node has.
func TestSlotsThatHaveMoved(t *testing.T) {
	t.Parallel()
	dirs := []string{t.TempDir(), t.TempDir()}
	start := func(dir string) *redis.Node {
		return redis.Valkey9.StartNode(t, "--dir", dir, "--appendonly", "yes", "--appendfsync", "no")
	}
	from, to := start(dirs[0]), start(dirs[1])
	await := func(node *redis.Node, want string, request ...string) {
		t.Helper()
		answers := func() bool { return strings.Contains(node.Ask(request...), want) }
		if !proc.Until(time.Minute, answers) {
			t.Fatalf("%s gets %s", request, node.Ask(request...))
		}
	}
	from.Ask("CLUSTER", "ADDSLOTSRANGE", "0", "16383")
	from.Ask("CLUSTER", "MEET", "127.0.0.1", fmt.Sprint(to.Port))
	await(to, "cluster_state:ok", "CLUSTER", "INFO")
	for i := range 100 {
		await(from, ":1", "RPUSH", fmt.Sprint("k", i), "v")
	}
	await(from, "+OK", "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "0", "8191", "NODE", to.ID)
	for i, node := range []*redis.Node{from, to} {
		await(node, "success", "CLUSTER", "GETSLOTMIGRATIONS")
		await(node, "+OK", "SAVE")
		compareFiles(t, dirs[i])
	}
}

// Redis 8 has types and commands that Redoubt lacks. Their keys are left out whole, whether they
// stand in the log, in a snapshot or in the commands of a rewrite.
func TestWhatOnlyRedis8Has(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	server := redis.Redis8.StartAlone(t, "--dir", dir, "--appendonly", "yes", "--appendfsync", "no")
	do := dial(t, server.Addr)
	for line := range strings.SplitSeq("SET a 1|SET v 1|XADD x 1-1 f v|XGROUP CREATE x g 0|"+
		"XREADGROUP GROUP g c STREAMS x >|XNACK x g FAIL IDS 1 1-1|XADD x 2-1 f v|ARSET r 0 e|"+
		"ARINSERT r f|COPY r r2|RENAME r v", "|") {
		do(strings.Fields(line)...)
	}
	for _, snapshot := range []string{"", "no", "yes"} {
		if snapshot != "" {
			do("CONFIG", "SET", "aof-use-rdb-preamble", snapshot)
			do("BGREWRITEAOF")
		}
		loadAndSave(t, do)
		got, _, result := loadBoth(t, dir)
		if inShort(got) != "0a1" || !slices.Equal(result.LeftOutNames, []string{"r2", "v", "x"}) {
			t.Errorf("snapshot %q: %q; %s", snapshot, got, result.LackingText())
		}
	}
}

// loadAndSave lets a server load its append-only file, and write those keys into its RDB file.
func loadAndSave(t *testing.T, do func(...string) string) {
	t.Helper()
	if !proc.Until(time.Minute, func() bool {
		return strings.Contains(do("INFO", "persistence"), "aof_rewrite_in_progress:0")
	}) || do("DEBUG", "LOADAOF") != "OK" || do("SAVE") != "OK" {
		t.Fatal("the server does not load its file")
	}
}
