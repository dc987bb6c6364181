package config_test

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/resp/server/config"
)

func parse(t *testing.T, args ...string) *config.Config {
	t.Helper()
	c, _, err := config.Parse(args, os.ReadFile)
	if err != nil {
		t.Fatalf("Parse(%q): %v", args, err)
	}
	return c
}

func TestSettings(t *testing.T) {
	t.Parallel()
	c := parse(t, "--port", "7000", "--bind", "127.0.0.1", "-::1", "--save", "60", "5", "--timeout",
		"3",
		"--client-output-buffer-limit", "pubsub", "1mb", "1k", "9", "--cluster-node-timeout",
		"2500", "--unixsocketperm", "700",
		"--cluster-announce-ip", "10.0.0.1", "--cluster-announce-port", "1",
		"--cluster-announce-bus-port", "2",
		"--slowlog-log-slower-than", "-1", "--enable-debug-command", "local", "--maxmemory-clients",
		"7%", "--dir", "/tmp/../tmp/x",
		"--busy-reply-threshold", "9223372036854775807", "--latency-monitor-threshold",
		"9223372036854775807")
	for _, f := range []struct {
		name      string
		got, want any
	}{
		{"port", c.Network.Port, 7000},
		{"bind", c.Network.Bind, []string{"127.0.0.1", "-::1"}},
		{"bus port", c.Cluster.BusPort, 17000},
		{"save points", c.Storage.SavePoints, []config.SavePoint{{After: time.Minute, Changes: 5}}},
		{"timeout", c.Network.IdleTimeout, 3 * time.Second},
		{"socket mode", c.Network.UnixSocketPerm, os.FileMode(0o700)},
		{"output limits", c.Clients.Output[2],
			config.OutputLimit{Hard: 1 << 20, Soft: 1000, SoftTimeout: 9 * time.Second}},
		{"output limits, untouched", c.Clients.Output[1],
			config.OutputLimit{Hard: 256 << 20, Soft: 64 << 20, SoftTimeout: time.Minute}},
		{"node timeout", c.Cluster.NodeTimeout, 2500 * time.Millisecond},
		{"announce", c.Cluster.Announce, config.Announce{Host: "10.0.0.1", Port: 1, BusPort: 2}},
		{"slowlog off", c.Process.CommandLogs[0].From, int64(-1)},
		{"debug command", c.Security.DebugCommand, config.Permission("local")},
		{"clients' memory", c.Memory.ClientsPerc, 7},
		{"directory", c.Storage.Dir, "/tmp/x"},
		{"a span too long", c.Process.LatencyThreshold, time.Duration(1<<63 - 1)},
		{"default fsync", c.Storage.AppendFsync, "always"},
		{"default consistency", c.Raft.ReadConsistency, "quorum"},
	} {
		if !reflect.DeepEqual(f.got, f.want) {
			t.Errorf("%s: %v, want %v", f.name, f.got, f.want)
		}
	}
}

func TestBusPort(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args []string
		want int
	}{
		{[]string{"--port", "7000", "--cluster-port", "99"}, 99},
		{[]string{"--port", "7000", "--tls-port", "7001"}, 17000},
		{[]string{"--port", "7000", "--tls-port", "7001", "--tls-cluster", "yes"}, 17001},
		{[]string{"--port", "0", "--tls-port", "7001"}, 17001},
	} {
		if got := parse(t, c.args...).Cluster.BusPort; got != c.want {
			t.Errorf("%q: %d, want %d", c.args, got, c.want)
		}
	}
}

func TestPermission(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		p     config.Permission
		local bool
		want  bool
	}{{"yes", false, true}, {"no", true, false}, {"local", true, true}, {"local", false, false}} {
		if got := c.p.Allows(c.local); got != c.want {
			t.Errorf("%q, local %v: %v", c.p, c.local, got)
		}
	}
}

func TestFileIncludeAndStdin(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(name, content string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	write("a.inc", "hz 11\nmaxmemory-samples 3")
	write("b.inc", "hz 12")
	main := write("main.conf", "port 7001 \n# comment\n\ninclude "+filepath.Join(dir, "*.inc")+
		"\n\tsave 1 1\r\ninclude "+filepath.Join(dir, "none*")+"\n")
	read := func(name string) ([]byte, error) {
		if name == config.Stdin {
			return []byte("maxclients 5\nuser bob on\n"), nil
		}
		return os.ReadFile(name)
	}
	c, _, err := config.Parse([]string{main, "--save", "2 2", "-"}, read)
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"port": "7001", "hz": "12", "maxmemory-samples": "3",
		"save": "1 1 2 2", "maxclients": "5"} {
		if got, _ := c.Value(name); got != want {
			t.Errorf("%s is %q, want %q", name, got, want)
		}
	}
	if c.File != main {
		t.Errorf("File is %q", c.File)
	}
	if len(c.Extras) != 1 || !slices.Equal(c.Extras[0].Words, []string{"user", "bob", "on"}) {
		t.Errorf("Extras are %v", c.Extras)
	}
}

func TestFatalErrors(t *testing.T) {
	t.Parallel()
	const head = "\n*** FATAL CONFIG FILE ERROR (Redis 7.4.7) ***\n"
	dir := t.TempDir()
	loop := filepath.Join(dir, "loop.conf")
	bad := filepath.Join(dir, "bad.conf")
	for path, content := range map[string]string{loop: "include " + loop,
		bad: "port 1\n\nfoo  bar\n"} {
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"--foo", "bar"}, head +
			"Reading the configuration file, at line 2\n>>> 'foo \"bar\"'\nBad directive or " +
			"wrong number of arguments"},
		{[]string{bad}, head + "Reading the configuration file, at line 3\n>>> 'foo  bar'\nBad " +
			"directive or wrong number of arguments"},
		{[]string{"--include", bad}, head +
			"Reading " + bad + ", at line 3\n>>> 'foo  bar'\nBad directive or wrong " +
			"number of arguments"},
		{[]string{loop}, head + "Reading " + loop + ", at line 1\n>>> 'include " + loop +
			"'\nToo many nested include directives"},
		{[]string{"--replicaof", "h", "1"},
			head + "replicaof directive not allowed in cluster mode"},
		{[]string{"--loadmodule", "x.so"},
			head + "Reading the configuration file, at line 2\n>>> 'loadmodule " +
				"\"x.so\"'\nModules can't be loaded: this server has no module interface"},
		{[]string{"/no/such"}, "Fatal error, can't open config file '/no/such': No such file or " +
			"directory"},
		{[]string{"--include", "/no/such"},
			"Fatal error, can't open config file '/no/such': No such file or directory"},
	} {
		_, _, err := config.Parse(c.args, os.ReadFile)
		if err == nil || err.Error() != c.want {
			t.Errorf("%q: %v, want %s", c.args, err, c.want)
		}
	}
}

func TestNotices(t *testing.T) {
	t.Parallel()
	_, notices, err := config.Parse([]string{"--appendonly", "yes", "--appendfilename", "x",
		"--appendfsync", "everysec", "--save", "",
		"--repl-diskless-sync", "yes", "--cluster-enabled", "yes", "--shutdown-on-sigint", "now",
		"--slave-read-only", "yes"}, readNothing)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, n := range notices {
		words := strings.Fields(n.Text)
		got = append(got, strings.Join(n.Names, ",")+" "+words[0])
	}
	want := []string{"shutdown-on-sigint is", "appendfsync is", "appendonly,appendfilename has",
		"repl-diskless-sync has"}
	if last := len(notices) - 1; !notices[last].Usual { // repl-diskless-sync yes
		t.Errorf("%q is no usual value", notices[last].Names)
	}
	if !slices.Equal(got, want) {
		t.Errorf("notices %q, want %q", got, want)
	}
}

func TestNote(t *testing.T) {
	t.Parallel()
	c := parse(t, "--appendfsync", "always", "--appendonly", "yes")
	if c.Note("appendfsync") != "" || c.Note("nosuch") != "" || c.Note("timeout") != "" {
		t.Error("a note where there is nothing to say")
	}
	if c.Note("AppendOnly") == "" {
		t.Error("no note on appendonly")
	}
}

// An included file is not rewritten, so the main file has to override its appendfsync.
func TestRewriteOverridesAnIncludedAppendFsync(t *testing.T) {
	t.Parallel()
	files := map[string][]byte{
		"/redis.conf": []byte("include /base.conf\n"),
		"/base.conf":  []byte("appendonly yes\nappendfsync everysec\n"),
	}
	start := func() *config.Config {
		c, _, err := config.Parse([]string{"/redis.conf"},
			func(name string) ([]byte, error) { return files[name], nil })
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	changed, err := start().Set([][2]string{{"appendfsync", "always"}}, config.SetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	files["/redis.conf"] = changed.Rewrite(files["/redis.conf"])
	if got := start().Storage.AppendFsync; got != "always" {
		t.Errorf("appendfsync is %s after a restart", got)
	}
}

// A changed value survives a restart, wherever an included file names the directive.
func TestRewriteOverridesIncludedFiles(t *testing.T) {
	t.Parallel()
	const include = "include /base.conf\n"
	for _, c := range []struct{ name, old, now string }{
		{"requirepass", "old", "new"}, {"requirepass", "old", ""}, {"timeout", "9", "0"},
		{"save", "1 1", "2 2 3 3"}, {"save", "1 1", ""},
		{"client-output-buffer-limit", "normal 1 1 1", "normal 0 0 0"},
	} {
		line := c.name + " " + c.old + "\n"
		for _, main := range []string{include, line + include, include + line,
			line + include + line, include + line + include} {
			files := map[string]string{
				"/redis.conf": "maxmemory 1\n" + main, "/base.conf": line + "maxmemory 2",
			}
			start := func() *config.Config {
				cfg, _, err := config.Parse([]string{"/redis.conf"},
					func(name string) ([]byte, error) { return []byte(files[name]), nil })
				if err != nil {
					t.Fatal(err)
				}
				return cfg
			}
			changed, err := start().Set([][2]string{{c.name, c.now}}, config.SetOptions{})
			if err != nil {
				t.Fatal(err)
			}
			text := changed.Rewrite([]byte(files["/redis.conf"]))
			files["/redis.conf"] = string(text)
			if !slices.Equal(start().Get("*"), changed.Get("*")) {
				t.Errorf("%q: %q after a restart, want %q", main, start().Get(c.name), c.now)
			}
			if again := start().Rewrite(text); string(again) != string(text) {
				t.Errorf("%q is rewritten once more, to %q", text, again)
			}
			files["/base.conf"] = "maxmemory 3"
			if got, _ := start().Value("maxmemory"); got != "3" {
				t.Errorf("%q overrides a value that was not changed", text)
			}
		}
	}
}

// A relative include finds the same files after a rewrite, though a later line has changed dir.
func TestRewriteKeepsTheDirOfAnInclude(t *testing.T) {
	t.Parallel()
	const head, generated = "dir /etc\ninclude a.conf\n", "\n# Generated by CONFIG REWRITE\n"
	const data = "dir \"/data\"\n"
	for _, c := range []struct{ name, main, included, options, want string }{
		{"in the main file", head + data, "", "", head + data},
		{"in the included file", head, data, "", head + generated + data},
		{"on the command line", head, "", "--dir /data", head + generated + data},
		{"nowhere", head, "", "", "dir \"/etc\"\ninclude a.conf\n"},
	} {
		files := map[string]string{"/redis.conf": c.main, "/etc/a.conf": c.included}
		for range 2 {
			cfg, _, err := config.Parse(strings.Fields("/redis.conf "+c.options),
				func(name string) ([]byte, error) { return []byte(files[name]), nil })
			if err != nil {
				t.Fatal(err)
			}
			files["/redis.conf"] = string(cfg.Rewrite([]byte(files["/redis.conf"])))
			if got := files["/redis.conf"]; got != c.want {
				t.Errorf("dir changed %s: %q, want %q", c.name, got, c.want)
			}
		}
	}
}

// A line between two includes overrides the first one, and the second one builds on it.
func TestRewriteKeepsALineBetweenIncludes(t *testing.T) {
	t.Parallel()
	const limit = "client-output-buffer-limit "
	for _, c := range []struct{ first, between, second string }{
		{limit + "pubsub 1 1 1", limit + "pubsub 32mb 8mb 60", limit + "normal 2 2 2"},
		{"save 1 1", `save ""`, "save 2 2"},
		{"dir /data", "dir /etc", "dir /etc"},
	} {
		files := map[string]string{
			"/redis.conf": "dir /etc\ninclude a.conf\n" + c.between + "\ninclude b.conf\n",
			"/etc/a.conf": c.first, "/etc/b.conf": c.second,
		}
		start := func() *config.Config {
			cfg, _, err := config.Parse([]string{"/redis.conf"},
				func(name string) ([]byte, error) { return []byte(files[name]), nil })
			if err != nil {
				t.Fatal(err)
			}
			return cfg
		}
		before := start()
		text := before.Rewrite([]byte(files["/redis.conf"]))
		files["/redis.conf"] = string(text)
		if !slices.Equal(start().Get("*"), before.Get("*")) {
			t.Errorf("%q is lost in %q", c.between, text)
		}
		for _, cfg := range []*config.Config{before, start()} {
			if again := cfg.Rewrite(text); string(again) != string(text) {
				t.Errorf("%q is rewritten once more, to %q", text, again)
			}
		}
	}
}

// A redis.conf as it is delivered has these two lines: without an AOF the first one says nothing.
func TestAppendFsyncWithoutAOF(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"--appendfsync", "everysec"}, "everysec"},
		{[]string{"--appendfsync", "everysec", "--appendonly", "yes"}, "everysec"},
		{[]string{"--appendonly", "no", "--appendfsync", "everysec"}, "always"},
	} {
		parsed := parse(t, c.args...)
		if got := parsed.Storage.AppendFsync; got != c.want {
			t.Errorf("%q: %s, want %s", c.args, got, c.want)
		}
		ignored := strings.HasPrefix(parsed.Note("appendfsync"), "has no effect")
		if ignored != (c.want == "always") {
			t.Errorf("%q: the note is %q", c.args, parsed.Note("appendfsync"))
		}
		rewritten := func(string) ([]byte, error) { return parsed.Rewrite(nil), nil }
		again, _, err := config.Parse([]string{"redis.conf"}, rewritten)
		if err != nil {
			t.Fatal(err)
		}
		if got := again.Storage.AppendFsync; got != c.want {
			t.Errorf("%q: %s after CONFIG REWRITE, want %s", c.args, got, c.want)
		}
	}
}

func TestSetIsAtomicAndLeavesTheOldAlone(t *testing.T) {
	t.Parallel()
	c := config.Default()
	if _, err := c.Set([][2]string{{"maxmemory", "5"}, {"hz", "x"}}, config.SetOptions{}); err == nil {
		t.Error("a bad pair was accepted")
	}
	next, err := c.Set([][2]string{{"maxmemory", "5"}, {"hz", "7"}}, config.SetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if c.Memory.Max != 0 || next.Memory.Max != 5 {
		t.Errorf("maxmemory was %d, is %d", c.Memory.Max, next.Memory.Max)
	}
}

func TestProtectedDirectives(t *testing.T) {
	t.Parallel()
	set := [][2]string{{"dbfilename", "x"}}
	for _, c := range []struct {
		enable string
		local  bool
		ok     bool
	}{{"no", true, false}, {"yes", false, true}, {"local", true, true}, {"local", false, false}} {
		_, err := parse(t, "--enable-protected-configs", c.enable).
			Set(set, config.SetOptions{Local: c.local})
		if (err == nil) != c.ok {
			t.Errorf("%s, local %v: %v", c.enable, c.local, err)
		}
	}
}

func TestRewrite(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for _, c := range []struct {
		name, old string
		set       [][2]string
		want      string
	}{
		{"nothing changed", "# a\nport 1\n\nhz 10\n", nil, "# a\nport 1\n\nhz 10\n"},
		{"in place", "port 1\nmaxmemory 100mb\n# b\n  slave-read-only   yes\n",
			[][2]string{{"maxmemory", "2048"}},
			"port 1\nmaxmemory 2kb\n# b\nreplica-read-only yes\n"},
		{"appended", "port 1\n", [][2]string{{"masterauth", "a \"b"},
			{"notify-keyspace-events", "KEA"}},
			"port 1\n\n# Generated by CONFIG REWRITE\nnotify-keyspace-events \"AKE\"\nmasterauth " +
				"\"a \\\"b\"\n"},
		{"appended again", "port 1\n\n# Generated by CONFIG REWRITE\nhz 11\n",
			[][2]string{{"timeout", "5"}},
			"port 1\n\n# Generated by CONFIG REWRITE\nhz 11\ntimeout 5\n"},
		{"save becomes fewer", "save 900 1\nsave 300 10\nport 1\n", [][2]string{{"save", "60 5"}},
			"save 60 5\n\nport 1\n"},
		{"save becomes more", "save 900 1 300 10\n", [][2]string{{"save", "1 1 2 2 3 3"}},
			"save 1 1\n\n# Generated by CONFIG REWRITE\nsave 2 2\nsave 3 3\n"},
		{"save default, on one line", "save 3600 1 300 100 60 10000\n", nil,
			"save 3600 1\n\n# Generated by CONFIG REWRITE\nsave 300 100\nsave 60 10000\n"},
		{"save off", "save 900 1\n", [][2]string{{"save", ""}}, "save \"\"\n"},
		{"repeated lines", "hz 1\nhz 2\n\n\nport 1\n", nil, "hz 2\n\nport 1\n"},
		{"classes", "client-output-buffer-limit replica 1mb 2mb 60\n",
			[][2]string{{"client-output-buffer-limit", "pubsub 1 2 3"}},
			"client-output-buffer-limit normal 0 0 0\n\n# Generated by CONFIG " +
				"REWRITE\nclient-output-buffer-limit replica 1mb 2mb " +
				"60\nclient-output-buffer-limit pubsub 1 2 3\n"},
		{"other lines", "user bob on\nrename-command a b\n", nil,
			"user bob on\nrename-command a b\n"},
	} {
		path := filepath.Join(dir, strings.ReplaceAll(c.name, " ", "-"))
		if err := os.WriteFile(path, []byte(c.old), 0o600); err != nil {
			t.Fatal(err)
		}
		loaded := parse(t, path, "--dir", dir)
		next, err := loaded.Set(c.set, config.SetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		got := strings.Replace(string(next.Rewrite([]byte(c.old))), "dir \""+dir+"\"\n", "", 1)
		// nothing but dir was added
		got = strings.TrimSuffix(got, "\n# Generated by CONFIG REWRITE\n")
		if got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

func TestRewriteKeepsWhatItDoesNotUnderstand(t *testing.T) {
	t.Parallel()
	got := string(parse(t, "--dir", "/").Rewrite([]byte("bogus x\nunbal \"x\ninclude /dev/null\n")))
	want := "# ??? bogus x\n# ??? unbal \"x\ninclude /dev/null\n\n# Generated by CONFIG " +
		"REWRITE\ndir \"/\"\n"
	if got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestLive(t *testing.T) {
	t.Parallel()
	l := config.NewLive(config.Default())
	var seen []string
	l.Subscribe(func(before, now *config.Config) {
		a, _ := before.Value("hz")
		b, _ := now.Value("hz")
		seen = append(seen, a+">"+b)
	})
	set := func(value string, approve func(before, next *config.Config) error) error {
		return l.Set([][2]string{{"hz", value}}, config.SetOptions{}, approve)
	}
	no := errors.New("no")
	if err := set("20", func(_, next *config.Config) error { return no }); !errors.Is(err, no) {
		t.Errorf("refused change: %v", err)
	}
	if err := set("x", nil); err == nil {
		t.Error("a bad value was accepted")
	}
	for _, v := range []string{"30", "40"} {
		if err := set(v, nil); err != nil {
			t.Fatal(err)
		}
	}
	if want := []string{"10>30", "30>40"}; !slices.Equal(seen, want) {
		t.Errorf("subscribers saw %q, want %q", seen, want)
	}
	if v, _ := l.Load().Value("hz"); v != "40" {
		t.Errorf("hz is %s", v)
	}
}

// Debian's file says nothing that somebody must think of, but for these two lines.
func TestDefaultRedisConfIsAccepted(t *testing.T) {
	t.Parallel()
	const path = "/etc/redis/redis.conf"
	if _, err := os.Stat(path); err != nil {
		t.Skip("no redis.conf is installed")
	}
	_, notices, err := config.Parse([]string{path}, os.ReadFile)
	if err != nil {
		t.Fatal(err)
	}
	var chosen []string
	for _, n := range notices {
		if !n.Usual {
			chosen = append(chosen, n.Names...)
		}
	}
	if want := []string{"daemonize"}; !slices.Equal(chosen, want) {
		t.Errorf("the log warns of %q, not of %q", chosen, want)
	}
}

// All nodes have these in their map. In JSON bytes that are no UTF-8 become others, so a node would
// go on telling the others for ever.
func TestWhatOthersAreShown(t *testing.T) {
	for _, name := range []string{"cluster-announce-ip", "availability-zone"} {
		for value, ok := range map[string]bool{
			"Zürich": true, "Z\xfcrich": false, "a\nb": false, strings.Repeat("x", 1025): false,
		} {
			_, _, err := config.Parse([]string{"--" + name, value}, nil)
			if (err == nil) != ok {
				t.Errorf("%s %.20q: %v", name, value, err)
			}
		}
	}
}

// The files that Redis 7.2 to 8.0 and Valkey 8 and 9 deliver have these lines besides 7.0's.
func TestNewerRedisConfIsAccepted(t *testing.T) {
	t.Parallel()
	c := parse(t, "--locale-collate", "", "--set-max-listpack-entries", "128",
		"--set-max-listpack-value", "64", "--hide-user-data-from-log", "yes",
		"--rdb-version-check", "strict", "--dual-channel-replication-enabled", "no")
	for _, n := range c.Notices() {
		if !n.Usual {
			t.Errorf("the log warns of %q", n.Names)
		}
	}
}

// redis-server changes to dir as soon as it has read that line.
func TestIncludeBeginsAtDir(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "a.inc"), []byte("requirepass x"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"a.inc", "*.inc", filepath.Join(dir, "a.inc")} {
		c, _, err := config.Parse([]string{"--dir", dir, "--include", name}, os.ReadFile)
		if err != nil || c.Security.RequirePass != "x" {
			t.Errorf("%s is not read: %v", name, err)
		}
	}
}

// The name of dir is no pattern. One that fits no file would leave a node without its password.
func TestIncludeInOddDir(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "node[1]")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "a.inc"), []byte("requirepass x"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"a.inc", "*.inc"} {
		c, _, err := config.Parse([]string{"--dir", dir, "--include", name}, os.ReadFile)
		if err != nil || c.Security.RequirePass != "x" {
			t.Errorf("%s is not read: %v", name, err)
		}
	}
}

// A pattern includes the same files as in Redis, or is refused. Others may have other users.
func TestIncludePatterns(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), ".node[!1][:]")
	for _, name := range []string{"on/a", "on/_b", "on/.c", ".off/a"} {
		file := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte("user "+name), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for pattern, want := range map[string]string{
		"on/*": "on/_b on/a", "on/.*": "on/.c", `on/\.*`: "on/.c", "*/a": "on/a", ".off/*": ".off/a",
		"on/[!_]*": "on/a", "on/[^_]*": "on/a", "on/[[:alpha:]]": "refused",
		filepath.Dir(dir) + "//./.node*/on/?": "on/a",
	} {
		got := []string{"refused"}
		c, _, err := config.Parse([]string{"--dir", dir, "--include", pattern}, os.ReadFile)
		if err == nil {
			got = nil
			for _, e := range c.Extras {
				got = append(got, e.Words[1])
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s includes %q, want %q (%v)", pattern, got, want, err)
		}
	}
}

// After a symbolic link, ".." is the parent of the link's target. A pattern that looked elsewhere
// would match nothing, and the node would start without its password.
func TestIncludeBehindALink(t *testing.T) {
	t.Parallel()
	volume, link := filepath.Join(t.TempDir(), ".disk[1]"), filepath.Join(t.TempDir(), "link")
	if err := errors.Join(
		os.MkdirAll(volume+"/data/sub", 0o700), os.Symlink(volume+"/data", link),
		os.WriteFile(volume+"/a.conf", []byte("requirepass secret"), 0o600),
	); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{
		"../*.conf", "../a.conf", "sub/../../*.conf", link + "/../*.conf", "s*/../../a.conf",
		link + "*/../*.conf",
	} {
		c, _, err := config.Parse([]string{"--dir", link, "--include", name}, os.ReadFile)
		if err != nil || c.Security.RequirePass != "secret" {
			t.Errorf("%s was not included (%v)", name, err)
		}
	}
}

// The same holds for ".." in dir, before and after a rewrite. The data stay where they were.
func TestIncludeWhereDirLeavesALink(t *testing.T) {
	volume, beside := t.TempDir(), t.TempDir()
	if err := errors.Join(
		os.Mkdir(volume+"/run", 0o700), os.Symlink(volume+"/run", beside+"/link"),
		os.WriteFile(volume+"/a.acl", []byte("user default on >secret"), 0o600),
	); err != nil {
		t.Fatal(err)
	}
	t.Chdir(beside + "/link")
	for _, dir := range []string{"..", beside + "/link/.."} {
		file, text := beside+"/redis.conf", []byte("dir "+dir+"\ninclude *.acl\n")
		for range 3 {
			if err := os.WriteFile(file, text, 0o600); err != nil {
				t.Fatal(err)
			}
			c, _, err := config.Parse([]string{file}, os.ReadFile)
			if err != nil {
				t.Fatal(err)
			}
			if len(c.Extras) != 1 || c.Storage.Dir != beside {
				t.Errorf("%d users, and dir is %s, with:\n%s", len(c.Extras), c.Storage.Dir, text)
			}
			text = c.Rewrite(text)
		}
	}
}

// The file that a pattern has missed may be the one with the password.
func TestIncludeWithoutAMatch(t *testing.T) {
	t.Parallel()
	pattern := filepath.Join(t.TempDir(), "*.conf")
	_, notices, err := config.Parse([]string{"--include", pattern}, os.ReadFile)
	if err != nil || len(notices) != 1 || !strings.Contains(notices[0].Text, pattern) {
		t.Errorf("%v, %v", notices, err)
	}
}

// With tls-cluster, cluster-announce-port is the TLS port unless that has a line of its own.
func TestAnnouncedPorts(t *testing.T) {
	t.Parallel()
	for more, want := range map[string][2]int{
		"--port 1":                   {30, 2},
		"--port 0":                   {0, 30},
		"--port 0 --tls-cluster yes": {0, 30},
		"--port 1 --tls-cluster yes": {1, 30},

		"--port 1 --tls-cluster yes --cluster-announce-tls-port 40": {30, 40},
	} {
		c := parse(t, strings.Fields("--tls-port 2 --cluster-announce-port 30 "+more)...)
		if plain, tls := c.ClientPorts(c.Cluster.Announce); [2]int{plain, tls} != want {
			t.Errorf("%s: %d and %d, want %d", more, plain, tls, want)
		}
	}
}
