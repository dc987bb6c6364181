package load

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/backup"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/manifest"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/target"
	"github.com/redoubtdb/redoubt/jepsen/formats"
	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The keys {b}…, {c}… and {a}… are in the slots 3300, 7365 and 15495.

const library = "#!lua name=mine\nredis.register_function('f', function() return 1 end)"

// fill writes all types, times to live, three databases, a library and users.
func fill(t *testing.T, c *proc.Cluster) {
	var large []string
	for i := range 600 {
		large = append(large, strconv.Itoa(i), fmt.Sprint("element-", i))
	}
	many := " " + strings.Join(large, " ")
	for _, line := range []string{
		"SET {b}text v", "SET {c}number 17", "SET {a}\xff\x00 binary",
		"SET {a}mortal v PXAT 4102444800123", "RPUSH {b}list a b a", "RPUSH {a}list" + many,
		"SADD {b}set 3 1 2", "SADD {a}set" + many, "HSET {b}hash f v g w", "HSET {a}hash" + many,
		"HPEXPIREAT {b}hash 4102444800123 FIELDS 1 f", "ZADD {b}zset -inf a 0.1 b", "ZADD {a}zset" + many,
		"PFADD {c}sketch a b", "XADD {c}stream 1-1 f v", "XADD {c}stream 2-1 g w",
		"XADD {c}stream 3-1 f x", "XGROUP CREATE {c}stream g 0",
		"XREADGROUP GROUP g alice COUNT 2 STREAMS {c}stream >", "XDEL {c}stream 1-1",
		"XGROUP CREATE {a}empty g $ MKSTREAM",
		"ACL SETUSER app on >secret ~app:* &news.* +@read +set (~other:* +get)",
		"ACL SETUSER former off ~no\u00a0break " +
			"+@write +@read +ping -@dangerous +script +config|get -eval",
	} {
		do(t, c, 0, strings.Split(line, " ")...)
	}
	do(t, c, 3, "SET", "{b}text", "elsewhere")
	do(t, c, 15, "SET", "{a}last", "v")
	do(t, c, 0, "FUNCTION", "LOAD", library)
}

// TestRestore restores the backup of two masters into one, and into three.
func TestRestore(t *testing.T) {
	from := cluster(t, 2, 2)
	fill(t, from)
	want := contents(t, from)
	dir := backUp(t, from)
	from.Close()
	lone, three := loneNode(t, program(t)), cluster(t, 3, 3)
	all := fmt.Sprintf("%d of %d keys are the same\n", len(want.Keys), len(want.Keys))
	run := func(name string, test func(t *testing.T)) {
		t.Run(name, test)
		wipe(t, lone)
		wipe(t, three)
	}

	run("from a pipe", func(t *testing.T) {
		pipeIn(t, func(w io.Writer) { packTar(w, dir) })
		restores(t, lone, all, "-")
		has(t, lone, want)
	})
	run("what exists", func(t *testing.T) {
		restores(t, three, all+"Loaded 2 users", dir)
		has(t, three, want)
		restores(t, three, "Loaded 0 users, the same already: 3", dir, "--keep")
		do(t, three, 3, "SET", "{b}text", "newer")
		refuses(t, three, fmt.Sprintf("has %d of the backup's", len(want.Keys)), dir)
		do(t, three, 0, "DEL", "{a}list")
		do(t, three, 0, "ACL", "SETUSER", "app", "+del")
		do(t, three, 0, "FUNCTION", "LOAD", "REPLACE", library+"\n")
		restores(t, three, "are the same, different: 1\n", dir, "--keep")
		if do(t, three, 3, "GET", "{b}text").String() != "newer" ||
			do(t, three, 0, "ACL", "DRYRUN", "app", "DEL", "app:1").String() != "OK" ||
			do(t, three, 0, "LLEN", "{a}list").Integer() != 1200 {
			t.Error("--keep has overwritten something, or has not loaded the rest")
		}
		restores(t, three, all, dir, "--replace")
		has(t, three, want)
	})
	run("some slots", func(t *testing.T) {
		do(t, three, 0, "SET", "{c}number", "newer")
		after := contents(t, three)
		for _, line := range want.Keys {
			if !strings.Contains(line, "{c}") {
				after.Keys = append(after.Keys, line)
			}
		}
		restores(t, three, "users and functions are left out", dir, "--slots", "0-5000,15495")
		has(t, three, after)
	})
	run("a library or a user exists", func(t *testing.T) {
		do(t, lone, 0, "FUNCTION", "LOAD", library+"\n")
		refuses(t, lone, "Library mine already exists", dir)
		wipe(t, lone)
		do(t, lone, 0, "ACL", "SETUSER", "app", "on")
		refuses(t, lone, `as they are: "app"`, dir)
		restores(t, lone, all, dir, "--no-users")
	})
	run("a bad backup", func(t *testing.T) { badBackups(t, lone, dir) })
	run("a user who lacks rights", func(t *testing.T) {
		for rules, want := range map[string]string{
			"~{b}* +@all": "to access a key", "~* +@all -dump": "'dump'",
			"~* +@all -acl|setuser": "'acl|setuser'", "~* +@all -function": "'function|restore'",
			"~* +@all -@admin": "--no-users", "~* +@all -multi": "'multi'",
		} {
			do(t, lone, 0, strings.Fields("ACL SETUSER limited reset on >pw "+rules)...)
			refuses(t, lone, want, dir, "--user", "limited", "-a", "pw")
		}
		refuses(t, lone, "wants a password", dir, "--user", "limited", "-a", "wrong")
		do(t, lone, 0, strings.Fields("ACL SETUSER limited reset on >pw ~* +@all -@admin")...)
		restores(t, lone, all, dir, "--user", "limited", "-a", "pw", "--no-users")
	})
	run("too little memory", func(t *testing.T) {
		used := func() int {
			n, _ := strconv.Atoi(lone.Info(0, "used_memory", "INFO", "memory"))
			return n
		}
		empty := used()
		restores(t, lone, all, dir)
		full := used()
		wipe(t, lone)
		defer do(t, lone, 0, "CONFIG", "SET", "maxmemory", "0")
		do(t, lone, 0, "CONFIG", "SET", "maxmemory", strconv.Itoa(empty+(full-empty)/3))
		refuses(t, lone, "would need at least", dir)
		do(t, lone, 0, "CONFIG", "SET", "maxmemory", strconv.Itoa(full+(full-empty)/10))
		restores(t, lone, all, dir)
	})
	run("an interrupt", func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		out, err := restoreWhile(ctx, t, three, dir, cancel)
		if !strings.Contains(fmt.Sprint(err), "repeat it with --keep") {
			t.Fatalf("the restore ends with %v:\n%s", err, out)
		}
		restores(t, three, all, dir, "--keep")
		has(t, three, want)
	})
	run("clients that write meanwhile", func(t *testing.T) {
		_, err := restoreWhile(t.Context(), t, three, dir, func() {
			do(t, three, 0, "DEL", "{b}text")
			do(t, three, 0, "SADD", "{b}set", "4")
			do(t, three, 0, "EXPIRE", "{b}list", "1000")
		})
		for _, want := range []string{`--keep: "{b}text"`, "2 keys differ", `"{b}set"`, `"{b}list"`} {
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("no %s in: %v", want, err)
			}
		}
	})
	t.Run("a cluster that is not ready", func(t *testing.T) {
		c, err := proc.New(program(t), t.TempDir(), 1, "--databases", "4",
			"--cluster-require-full-coverage", "no")
		check(t, err)
		defer c.Close()
		check(t, c.Start(0))
		do(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "0", "8191")
		refuses(t, c, "slots that no master has, such as 8192", dir)
		restores(t, c, "are the same", dir, "--slots", "7365")
		do(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "8192", "16383")
		refuses(t, c, "--databases 16", dir, "--replace")
	})
}

func badBackups(t *testing.T, to *proc.Cluster, good string) {
	groups, _ := filepath.Glob(filepath.Join(good, "group-*"))
	last := filepath.Base(groups[len(groups)-1])
	for want, spoil := range map[string]func(dir string) error{
		last + `": it is missing`: func(dir string) error { return os.Remove(filepath.Join(dir, last)) },
		last + `": it was changed`: func(dir string) error {
			data, err := os.ReadFile(filepath.Join(dir, last))
			data[len(data)/2] ^= 1
			return errors.Join(err, os.WriteFile(filepath.Join(dir, last), data, 0o600))
		},
		"this is no backup": func(dir string) error {
			return os.Remove(filepath.Join(dir, "manifest.json"))
		},
		"no such file": os.RemoveAll,
	} {
		dir := t.TempDir()
		check(t, os.CopyFS(dir, os.DirFS(good)))
		check(t, spoil(dir))
		refuses(t, to, want, dir)
		_, err := runRestore(t.Context(), t, "--check", dir)
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("--check ends with %v, want %q", err, want)
		}
	}
	refuses(t, to, "load an RDB file with import", groups[0])
	imports(t, to, "redoubt-cluster restore loads it", good)
	pipeIn(t, func(w io.Writer) {
		var whole strings.Builder
		packTar(&whole, good)
		_, _ = io.WriteString(w, whole.String()[:whole.Len()/2])
	})
	refuses(t, to, "cut short", "-")
	if out, err := runRestore(t.Context(), t, "--check", good); !strings.Contains(out, "is whole") {
		t.Errorf("--check ends with %v:\n%s", err, out)
	}
}

// The master dies while it has the restore's keys and has not answered. The backup also has a value
// that is sent in parts, and keys and fields that have expired since.
func TestRestoreThroughAFailover(t *testing.T) {
	from := loneNode(t, program(t))
	fill(t, from)
	do(t, from, 0, "SETRANGE", "{a}large", strconv.Itoa(target.DefaultLimits.Value), "end")
	want := contents(t, from)
	to := cluster(t, 3, 1, "--cluster-node-timeout", "2000")
	var dir string
	for life := 200; dir == ""; life *= 2 { // until the backup is quick enough to have them
		do(t, from, 0, "SET", "{a}brief", "v", "PX", strconv.Itoa(life))
		do(t, from, 0, "HSETEX", "{a}hash", "PX", strconv.Itoa(life), "FIELDS", "1", "brief", "v")
		do(t, from, 0, "HSETEX", "{a}fields", "PX", strconv.Itoa(life), "FIELDS", "1", "brief", "v")
		if dir = backUp(t, from); do(t, from, 0, "EXISTS", "{a}brief").Integer() == 0 {
			dir = ""
		}
	}
	await(t, "all have expired", func() bool {
		return do(t, from, 0, "HLEN", "{a}fields").Integer() == 0
	})
	master := slices.IndexFunc([]int{0, 1, 2}, func(i int) bool { return to.Role(i) == "master" })
	replica := to.Addr((master + 1) % 3)
	check(t, to.Call(master, "CLIENT", "PAUSE", "60000", "WRITE").Err)
	out, err := during(t.Context(), t, func() {
		awaitPaused(t, to, master)
		check(t, to.Signal(master, syscall.SIGKILL))
	}, "--addr", replica, dir, "--slots", "0-16383") // keys are the first write
	if err != nil || !strings.Contains(out, "are the same, expired: 2\n") {
		t.Fatalf("the restore ends with %v:\n%s", err, out)
	}
	var got formats.Contents
	await(t, "the replica names the new master", func() bool {
		got, err = formats.Read(proc.Dial, replica)
		return err == nil
	})
	if diff := (formats.Contents{Keys: got.Keys}).Diff(formats.Contents{Keys: want.Keys}); diff != "" {
		t.Errorf("the keys differ:\n%s", diff)
	}
}

// One command restores into a new cluster with the same password, and never changes another one.
func TestRestoreWithPasswords(t *testing.T) {
	from := loneNode(t, program(t))
	do(t, from, 0, "SET", "k", "v")
	do(t, from, 0, "ACL", "SETUSER", "app", "on", ">secret", "~*", "+get")
	do(t, from, 0, "ACL", "SETUSER", "default", ">old", "-lcs")
	dir := backUp(t, from, "-a", "old")
	for password, c := range map[string]struct {
		after   string
		limited bool
	}{"old": {"old", true}, "": {"old", true}, "new": {"new", false}} {
		to := loneNode(t, program(t))
		do(t, to, 0, "CONFIG", "SET", "requirepass", password)
		restores(t, to, "Note: the user default has", dir, "-a", password)
		call := func(user, password string, words ...string) error {
			a := &access.Access{User: user, Password: password}
			_, err := a.Call(t.Context(), to.Addr(0), words...)
			return err
		}
		check(t, errors.Join(call("", c.after, "GET", "k"), call("app", "secret", "GET", "k")))
		if call("", "", "GET", "k") == nil || (call("", c.after, "LCS", "k", "k") != nil) != c.limited {
			t.Errorf("with the password %q the user default has the wrong rules", password)
		}
	}
}

// Each backup in testdata was written by the command of the release that brought its format, and is
// never changed. Beside it is what clients could read from its cluster.
func TestRestoreEachFormat(t *testing.T) {
	for format := 1; format <= manifest.Format; format++ {
		name := fmt.Sprint("testdata/format", format)
		text, err := os.ReadFile(name + ".want")
		check(t, err)
		to := loneNode(t, program(t))
		restores(t, to, "keys are the same\n", name+".tar")
		has(t, to, formats.Contents{Keys: strings.Split(strings.TrimSpace(string(text)), "\n")})
	}
}

// The backup of release 0.3.0 brings back its keys, functions and users.
func TestRestoreOfTheLastRelease(t *testing.T) {
	to := loneNode(t, program(t))
	restores(t, to, "keys are the same\n", formats.Unpack(t, "format3/backup")[0])
	hasContents(t, to, "format3/backup")
}

// backUp returns the directory of a new backup.
func backUp(t *testing.T, c *proc.Cluster, args ...string) string {
	t.Helper()
	dir := t.TempDir()
	args = append([]string{"backup", "--addr", c.Addr(0), "--max-pause", "1s", dir}, args...)
	check(t, backup.Command().Run(t.Context(), args))
	return dir
}

// cluster starts a cluster of some nodes, the first of which are masters.
func cluster(t *testing.T, nodes, masters int, args ...string) *proc.Cluster {
	t.Helper()
	args = append(args, "--databases", "16", "--appendfsync", "no")
	c, err := proc.New(program(t), t.TempDir(), nodes, args...)
	check(t, err)
	t.Cleanup(c.Close)
	check(t, c.FormGroups(masters))
	return c
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func await(t *testing.T, what string, holds func() bool) {
	t.Helper()
	if !proc.Until(time.Minute, holds) {
		t.Fatalf("waited in vain until %s", what)
	}
}

// do runs a command in a database, on the node to which it belongs.
func do(t *testing.T, c *proc.Cluster, db int, words ...string) resp.Value {
	t.Helper()
	for addr := c.Addr(0); ; {
		conn := connect(t, addr)
		must(t, conn, "SELECT", strconv.Itoa(db))
		reply := conn.Do(words...)
		conn.Close()
		var moved bool
		if addr, moved = client.Moved(reply); !moved {
			check(t, reply.Err)
			return reply.Value
		}
	}
}

// wipe removes all that the tests put into a cluster of masters.
func wipe(t *testing.T, c *proc.Cluster) {
	t.Helper()
	for i := range c.Len() {
		check(t, errors.Join(c.Call(i, "FLUSHALL").Err, c.Call(i, "FUNCTION", "FLUSH").Err,
			c.Call(i, "ACL", "DELUSER", "app", "former", "limited").Err))
	}
}

func contents(t *testing.T, c *proc.Cluster) formats.Contents {
	t.Helper()
	all, err := formats.Read(proc.Dial, c.Addr(0))
	check(t, err)
	all.Slots = nil
	return all
}

func has(t *testing.T, c *proc.Cluster, want formats.Contents) {
	t.Helper()
	if diff := contents(t, c).Diff(want); diff != "" {
		t.Errorf("the contents differ:\n%s", diff)
	}
}

// runRestore runs the command, and returns what it has printed.
func runRestore(ctx context.Context, t *testing.T, args ...string) (string, error) {
	return during(ctx, t, func() {}, args...)
}

// during is runRestore that calls f meanwhile.
func during(ctx context.Context, t *testing.T, f func(), args ...string) (string, error) {
	out, err := os.Create(filepath.Join(t.TempDir(), "output"))
	check(t, err)
	defer out.Close()
	defer func(old *os.File) { os.Stdout = old }(os.Stdout)
	os.Stdout = out
	result := make(chan error, 1)
	go func() { result <- RestoreCommand().Run(ctx, append([]string{"restore"}, args...)) }()
	f()
	failure := <-result
	text, err := os.ReadFile(out.Name())
	check(t, err)
	return string(text), failure
}

// restoreWhile restores into three masters, and calls f when the first has its keys and the last
// has not answered yet.
func restoreWhile(
	ctx context.Context, t *testing.T, to *proc.Cluster, dir string, f func(),
) (string, error) {
	last := slices.IndexFunc([]int{0, 1, 2}, func(i int) bool {
		return to.Call(i, "EXISTS", target.TagOf(slotmap.SlotCount-1)).Err == nil
	})
	check(t, to.Call(last, "CLIENT", "PAUSE", "60000", "WRITE").Err)
	return during(ctx, t, func() {
		awaitPaused(t, to, last)
		f()
		check(t, to.Call(last, "CLIENT", "UNPAUSE").Err)
	}, "--addr", to.Addr(0), dir)
}

// awaitPaused waits until a write waits for the end of a node's CLIENT PAUSE.
func awaitPaused(t *testing.T, c *proc.Cluster, node int) {
	t.Helper()
	await(t, "a write waits", func() bool {
		return c.Info(node, "blocked_clients", "INFO", "clients") != "0"
	})
}

// restores runs a restore that must succeed and print a text.
func restores(t *testing.T, to *proc.Cluster, want string, args ...string) {
	t.Helper()
	out, err := runRestore(t.Context(), t, append(args, "--addr", to.Addr(0))...)
	if err != nil || !strings.Contains(out, want) {
		t.Fatalf("restore %q ends with %v, and should print %q:\n%s", args, err, want, out)
	}
}

// refuses runs a restore that must fail with a text, and change nothing.
func refuses(t *testing.T, to *proc.Cluster, want string, args ...string) {
	t.Helper()
	before := contents(t, to)
	_, err := runRestore(t.Context(), t, append(args, "--addr", to.Addr(0))...)
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("restore %q ends with %v, want %q", args, err, want)
	}
	has(t, to, before)
}

// pipeIn makes standard input a pipe that has what write writes.
func pipeIn(t *testing.T, write func(io.Writer)) {
	r, w, err := os.Pipe()
	check(t, err)
	old := os.Stdin
	os.Stdin = r
	t.Cleanup(func() { os.Stdin = old; r.Close() })
	go func() { write(w); w.Close() }()
}

// packTar packs a directory. A failure shows as a tar file that is cut short.
func packTar(to io.Writer, dir string) {
	if w := tar.NewWriter(to); w.AddFS(os.DirFS(dir)) == nil {
		_ = w.Close()
	}
}
