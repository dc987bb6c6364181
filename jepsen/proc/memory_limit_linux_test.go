package proc

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/client"
)

// A master and its replica run under a real cap, without maxmemory. They are filled until they
// refuse writes, and then their keys are overwritten during snapshots. Nobody is killed.
func TestMemoryCap(t *testing.T) {
	const capBytes, valueBytes, batch = 192 << 20, 16 << 10, 64
	c := cappedPair(t, capBytes)
	conn, err := client.Open(t.Context(), Dial, c.Addr(0), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	value := strings.Repeat("x", valueBytes)
	write := func(first int) (refused bool) {
		commands := make([][]string, batch)
		for i := range commands {
			commands[i] = []string{"SET", strconv.Itoa(first + i), value}
		}
		for _, r := range conn.Pipeline(commands...) {
			if refused = r.Err != nil; refused && !strings.Contains(r.Err.Error(), resp.ErrOOMLimit) {
				t.Fatal(r.Err)
			}
		}
		return refused
	}
	for key := 0; !write(key); key += batch {
		if key*valueBytes > capBytes {
			t.Fatal("writes are not refused")
		}
	}
	if !Until(time.Minute, func() bool {
		return strings.Contains(c.Call(0, "CLUSTER", "HEALTH").Value.String(), `"memory-limit"`)
	}) {
		t.Error("there is no alarm")
	}

	keys := conn.Do("DBSIZE").Value.Integer()
	for key := keys - 2*batch; key < keys; key++ {
		conn.Do("DEL", strconv.Itoa(key))
	}
	for range 2 {
		c.Call(0, "BGSAVE")
		c.Call(1, "BGSAVE")
		for key := 0; key < keys-3*batch; key += batch {
			write(key)
		}
	}
	if !Until(time.Minute, func() bool { return !write(0) }) {
		t.Error("writes are still refused")
	}
	settle(t, c)
	if !c.Running(0) || !c.Running(1) {
		t.Error("a node was killed")
	}
}

// cappedPair returns a master and its replica, each in a cgroup of its own.
func cappedPair(t *testing.T, capBytes int) *Cluster {
	groups := []string{newCgroup(t, capBytes), newCgroup(t, capBytes)}
	c, err := New(serverBinary(t), t.TempDir(), len(groups), "--cluster-node-timeout", "5000")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	t.Setenv("GOMEMLIMIT", "")
	for i, group := range groups {
		c.nodes[i].start = func(cmd *exec.Cmd) error {
			const script = `echo $$ > "$0/cgroup.procs" && exec "$@"`
			cmd.Path, cmd.Args = "/bin/sh", append([]string{"sh", "-c", script, group}, cmd.Args...)
			return cmd.Start()
		}
	}
	if err := c.FormGroups(1); err != nil {
		t.Fatal(err)
	}
	if got := c.Info(0, "process_memory_limit", "INFO", "memory"); got != strconv.Itoa(capBytes) {
		t.Fatalf("the node's limit is %q", got)
	}
	return c
}

// newCgroup makes a child of this process's memory cgroup, until the test ends. It skips the test
// if that cannot be done.
func newCgroup(t *testing.T, capBytes int) string {
	parent, limitFile := ownCgroup()
	if parent == "" {
		t.Skip("this process has no cgroup")
	}
	dir, err := os.MkdirTemp(parent, "redoubt-test-")
	if err != nil {
		t.Skipf("no cgroup can be made: %v", err)
	}
	t.Cleanup(func() {
		if !Until(time.Minute, func() bool { err = os.Remove(dir); return err == nil }) {
			t.Error(err)
		}
	})
	limit, err := os.OpenFile(filepath.Join(dir, limitFile), os.O_WRONLY, 0)
	if err == nil {
		defer limit.Close()
		_, err = fmt.Fprint(limit, capBytes)
	}
	if err != nil {
		t.Skipf("a cgroup cannot limit memory: %v", err)
	}
	return dir
}

// ownCgroup returns the directory of this process's memory cgroup, and the file of a limit in it.
func ownCgroup() (dir, limitFile string) {
	all, _ := os.ReadFile("/proc/self/cgroup") // without it there is none
	for line := range strings.SplitSeq(string(all), "\n") {
		if _, path, ok := strings.Cut(line, ":memory:"); ok {
			return filepath.Join("/sys/fs/cgroup/memory", path), "memory.limit_in_bytes"
		}
		if path, ok := strings.CutPrefix(line, "0::"); ok {
			dir = filepath.Join("/sys/fs/cgroup", path)
		}
	}
	return dir, "memory.max"
}
