package node

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/resp/server/bind"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/shardgroup/bus/memnet"
	"github.com/tidwall/resp"
)

// What people bring along from Redis: configurations and ACL files.

// talk is a connection for commands whose words are split as in a configuration.
type talk struct {
	t *testing.T
	*client.Conn
}

func talkTo(t *testing.T, dial client.Dial, addr string) talk {
	t.Helper()
	c, err := client.Open(t.Context(), dial, addr, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return talk{t, c}
}

func flat(v resp.Value) (words []string) {
	for _, inner := range v.Array() {
		words = append(words, flat(inner)...)
	}
	if words == nil {
		return []string{v.String()}
	}
	return words
}

// say returns a reply, or its error, as one text.
func (c talk) say(line string) string {
	words, _ := config.SplitWords(line)
	r := c.Do(words...)
	if r.Err != nil {
		return r.Err.Error()
	}
	return strings.Join(flat(r.Value), " ")
}

// hears takes pairs of a command and a part of its reply.
func (c talk) hears(pairs ...string) {
	c.t.Helper()
	for pair := range slices.Chunk(pairs, 2) {
		if got := c.say(pair[0]); !strings.Contains(got, pair[1]) {
			c.t.Errorf("%s: %q, want %q", pair[0], got, pair[1])
		}
	}
}

func TestRenamedCommands(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const unknown, inScript = "ERR unknown command", "Unknown Redis command"
		long := "s3cret" + strings.Repeat("x", 128)
		args := strings.Fields("--port 7000 --standalone-port 6379 --sentinel-port 26379 " +
			"--slowlog-log-slower-than 0 --rename-command SET S3cret-Set --rename-command config " + long +
			" --rename-command ping s3cret-ping --rename-command blpop s3cret-pop" +
			" --rename-command incr tmp --rename-command decr incr --rename-command tmp decr" +
			" --rename-command vadd x --user app on nopass ~* +@all -set")
		args = append(args, "--rename-command", "FLUSHALL", "")
		network := memnet.New()
		host, other := network.Host("10.0.0.1"), network.Host("10.0.0.2")
		master := startOn(t, host, host, memstore.New(), args...)
		defer master.Kill()
		// The replica applies what the master has logged, by whatever names it offers.
		replica := startOn(t, other, other, memstore.New(), slices.Concat(args,
			[]string{"--rename-command", "append", ""})...)
		defer replica.Kill()
		answers(t, host, "10.0.0.1:7000", "CLUSTER ADDSLOTSRANGE 0 16383", "OK")
		answers(t, host, "10.0.0.2:7000", "CLUSTER MEET 10.0.0.1 7000", "OK")
		answers(t, host, "10.0.0.2:7000", "CLUSTER REPLICATE "+string(master.Self()), "OK")
		time.Sleep(10 * time.Second) // virtual; the replica gets its data

		for _, addr := range []string{"10.0.0.1:7000", "10.0.0.1:6379", "10.0.0.2:6379"} {
			c := talkTo(t, host.Dial, addr)
			c.hears(
				"s3cret-set k 10", "OK", "set k 0", unknown, "flushall", unknown, "incr k", "9",
				"incr k", "8", "decr k", "9", "tmp k", unknown, "x", unknown,
				"s3cret-set k", "for 'set' command",
				"config get port", unknown, long+" get port", "7000", "s3cret-pop l 0.01", "",
				"multi", "OK", "s3cret-set k 1", "QUEUED", "exec", "OK",
				"multi", "OK", "set k 2", unknown, "exec", "EXECABORT",
				`eval "return redis.call('set', KEYS[1], 3)" 1 k`, inScript,
				`eval "return redis.call('flushall')" 0`, inScript,
				`eval "return redis.acl_check_cmd('set', 'k', 3)" 0`, "Invalid command",
				`eval "return redis.call('S3CRET-SET', KEYS[1], 4)" 1 k`, "OK", "get k", "4",
				"command info s3cret-set", "set -3", "command getkeys s3cret-set key v", "key",
				"command getkeys set k v", "Invalid command", "acl dryrun app set k v", "not found")
			list := strings.Fields(c.say("command list"))
			if slices.Contains(list, "flushall") || !slices.Contains(list, "set") {
				t.Errorf("COMMAND LIST at %s: %v", addr, list)
			}
			c.hears("auth app x", "OK", "s3cret-set k 5", "NOPERM")
		}
		if v := master.Frontend().Visit(nil, nil); v.May("config", "get") || !v.May("info") {
			t.Error("a visitor of the HTTP port gets what a renamed command tells, or nothing")
		}
		talkTo(t, host.Dial, "10.0.0.1:26379").hears("ping", unknown, "s3cret-ping", "PONG")

		c, monitor := talkTo(t, host.Dial, "10.0.0.1:7000"), talkTo(t, host.Dial, "10.0.0.1:7000")
		monitor.hears("monitor", "OK")
		c.hears("slowlog reset", "OK", "s3cret-set k 6", "OK", "append k 7", "2")
		if line := monitor.Next(time.Second).Value.String(); !strings.Contains(line, `"set" "k"`) {
			t.Errorf("MONITOR: %s", line)
		}
		for _, line := range []string{"slowlog get -1", "info everything", "command", "command docs",
			"acl log", "client list", long + " get *"} {
			if strings.Contains(strings.ToLower(c.say(line)), "s3cret") {
				t.Errorf("%s tells a new name", line)
			}
		}
		talkTo(t, host.Dial, "10.0.0.2:7000").hears("readonly", "OK", "get k", "67")
	})
}

// It is not parallel: a program that another test starts would hold the stale socket for a moment.
func TestUnixSocket(t *testing.T) {
	dir, err := os.MkdirTemp("", "") // t.TempDir may be too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	path := filepath.Join(dir, "s")
	dial := func(ctx context.Context, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", path)
	}
	args := []string{"--unixsocket", path, "--unixsocketperm", "660"}
	if group, err := user.LookupGroupId(fmt.Sprint(os.Getegid())); err == nil {
		args = append(args, "--unixsocketgroup", group.Name)
	}
	for port, reply := range map[string]string{"0": "OK", "7000": "CROSSSLOT"} {
		stale, err := net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: path})
		if err != nil {
			t.Fatal(err) // the last node has left its socket
		}
		stale.SetUnlinkOnClose(false)
		_ = stale.Close()
		host := memnet.New().Host("10.0.0.1")
		n := startListening(t, host.Listen, host, memstore.New(), append(args, "--port", port)...)
		c := talkTo(t, dial, path)
		if port != "0" {
			c.hears("cluster addslotsrange 0 16383", "OK")
		}
		c.hears("mset a 1 b 2", reply, "client info", "addr="+path+":0", "client info", "flags=U")
		if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o660 {
			t.Error(info, err)
		}
		if _, err := bind.Unix(path, 0, ""); !strings.Contains(fmt.Sprint(err), "another process") {
			t.Errorf("a second node takes the socket: %v", err)
		}
		n.Stop(t.Context())
	}
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := bind.Unix(path, 0, ""); !strings.Contains(fmt.Sprint(err), "no socket") {
		t.Errorf("a file is replaced: %v", err)
	}
}

func TestOnlyMasterAuthInProtectedMode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host := memnet.New().Host("127.0.0.1")
		n := startListening(t, host.Listen, host, memstore.New(), "--primaryauth", "s3cret")
		defer n.Kill()
		c := talkTo(t, host.Dial, "127.0.0.1:6379")
		for _, line := range []string{"config get *auth", "config get MasterAuth primaryauth"} {
			if got := c.say(line); !strings.Contains(got, "primaryauth") ||
				strings.Contains(got, "s3cret") {
				t.Errorf("%s: %s", line, got)
			}
		}
		const meet, refused = "cluster meet 127.0.0.2 6379", "no password for clients"
		c.hears(meet, refused, "config set requirepass mine", "OK", meet, refused,
			"acl setuser me on", "OK", "cluster reset", "OK", meet, refused,
			"config rewrite", refused, "acl save", refused)
	})
}

// checkFiles reads /main.conf as the program does.
func checkFiles(files map[string]string) error {
	read := func(name string) ([]byte, error) {
		if content, ok := files[name]; ok {
			return []byte(content), nil
		}
		return nil, os.ErrNotExist
	}
	_, _, err := config.Parse([]string{"/main.conf"}, read, CheckCommands(read))
	return err
}

func TestAllFaultsOfCommandsAndUsers(t *testing.T) {
	t.Parallel()
	text := fmt.Sprint(checkFiles(map[string]string{
		"/main.conf": "prot 1\ndir /d\naclfile users\nrename-command flushal s3cret\n" +
			"rename-command get set\nuser a +hgetal >s3cret",
		"/d/users": "# a comment\nuser b >s3cret db=1\nuser\tc\t>s3cret",
	}))
	for _, want := range []string{
		"'port'?", "line 4\n>>> 'rename-command flushal ...'\nNo such command", "'flushall'?",
		"Target command name already exists", "'+hgetall'?", "not in both",
		"/d/users, at line 2", "limited to databases", "/d/users, at line 3",
	} {
		if !strings.Contains(text, want) || strings.Contains(text, "s3cret") {
			t.Fatalf("%q is missing, or a secret shown:%s", want, text)
		}
	}
}

// Each directive that a real server shows, and a rule and a new name for each of its commands.
func TestAllWordsOfNewerServers(t *testing.T) {
	t.Parallel()
	for _, newer := range []redis.Newer{redis.Redis8, redis.Valkey9} {
		dial := func(ctx context.Context, addr string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		}
		c := talkTo(t, dial, newer.Start(t).Addr)
		var text strings.Builder
		for pair := range slices.Chunk(c.Do("CONFIG", "GET", "*").Value.Array(), 2) {
			if name := pair[0].String(); name != "replicaof" && name != "slaveof" { // they are ""
				fmt.Fprintln(&text, name, config.Quote(pair[1].String()))
			}
		}
		rules := "user u +@" + strings.Join(strings.Fields(c.say("acl cat")), " -@")
		for name := range strings.FieldsSeq(c.say("command list")) {
			if rules += " +" + name; !strings.Contains(name, "|") {
				fmt.Fprintln(&text, "rename-command", name, `""`)
			}
		}
		fmt.Fprintln(&text, rules+"\n"+c.say("acl list"))
		if err := checkFiles(map[string]string{"/main.conf": text.String()}); err != nil {
			t.Errorf("%s: %v", newer, err)
		}
	}
}
