package proc

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/redis"
)

// TestNewerTools has the command line tools of Valkey 9 and Redis 8 form a cluster, copy the keys
// of their own server into it, and move slots.
func TestNewerTools(t *testing.T) {
	program := serverBinary(t)
	for newer, ways := range map[redis.Newer][][]string{
		redis.Valkey9: {nil, {"--cluster-use-atomic-slot-migration"}},
		redis.Redis8:  {nil},
	} {
		t.Run(string(newer), func(t *testing.T) {
			t.Setenv("PATH", filepath.Dir(newer.Path(t, "redis-cli"))+":"+os.Getenv("PATH"))
			useNewerTools(t, clusterOf(t, program, 3, 0), newer, ways)
		})
	}
}

// useNewerTools reshards once for each of the ways, which are flags.
func useNewerTools(t *testing.T, c *Cluster, newer redis.Newer, ways [][]string) {
	const keys, slots = 200, 100
	cli := func(args ...string) string {
		t.Helper()
		out, err := c.CLI(args...)
		if err != nil {
			t.Fatalf("%q: %v\n%s", args, err, out)
		}
		return out
	}
	old := newer.Start(t, "--bind", "127.0.0.1", "--save", "", "--enable-debug-command", "yes")
	cli("-p", strconv.Itoa(old.Port), "DEBUG", "POPULATE", strconv.Itoa(keys))
	cli("--cluster", "import", c.Addr(0), "--cluster-from", old.Addr, "--cluster-copy")
	id := func(i int) string { return c.Call(i, "CLUSTER", "MYID").Value.String() }
	for i, flags := range ways {
		out := cli(slices.Concat([]string{"--cluster", "reshard", c.Addr(0), "--cluster-from", id(0),
			"--cluster-to", id(1), "--cluster-slots", strconv.Itoa(slots), "--cluster-yes"}, flags)...)
		if !Until(time.Minute, func() bool {
			check, err := c.CLI("--cluster", "check", c.Addr(0))
			return err == nil && strings.Contains(check, strconv.Itoa(keys)+" keys in 3") &&
				strings.Contains(check, strconv.Itoa(5461-(i+1)*slots)+" slots")
		}) {
			t.Fatalf("after a reshard with %q:\n%s\n%s", flags, out, cli("--cluster", "info", c.Addr(0)))
		}
	}
}
