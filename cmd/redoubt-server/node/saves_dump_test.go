package node

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/aof"
	"github.com/redoubtdb/redoubt/persistence/aof/replay"
	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/shardgroup/bus/memnet"
)

// single is a single server in virtual time. Its dir is a real one.
type single struct {
	*Node // nil: it does not run
	t     *testing.T
	dir   string
	disk  persistence.Storage
	host  *memnet.Host
}

// withSingle runs a test with a server that has not started yet.
func withSingle(t *testing.T, test func(t *testing.T, s *single)) {
	synctest.Test(t, func(t *testing.T) {
		s := &single{t: t, dir: t.TempDir(), disk: memstore.New(), host: memnet.New().Host("10.0.0.1")}
		defer s.kill()
		test(t, s)
	})
}

func (s *single) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *single) kill() {
	if s.Node != nil {
		s.Kill()
		s.Node = nil
	}
}

// try kills the server, and starts it with some directives.
func (s *single) try(args ...string) error {
	s.kill()
	cfg, _, err := config.Parse(append([]string{"--cluster-enabled", "no", "--protected-mode", "no",
		"--enable-protected-configs", "yes"}, args...), nil)
	s.check(err)
	s.Node, err = Start(Deps{Storage: s.disk, Bus: s.host, Listen: s.host.Listen, RedisDir: s.dir,
		Logger: slog.New(slog.DiscardHandler)}, config.NewLive(cfg))
	return err
}

func (s *single) start(args ...string) {
	s.t.Helper()
	s.check(s.try(args...))
}

// stop ends the server as the program does after SHUTDOWN with some words, or after "SIGTERM".
func (s *single) stop(how string) error {
	s.t.Helper()
	if how == "SIGTERM" {
		s.Signalled(syscall.SIGTERM)
	} else {
		s.ask(how)
		<-s.Done()
	}
	n := s.Node
	s.Node = nil
	n.Stop(s.t.Context())
	return n.StopErr()
}

// ask returns the reply to a command, or its error's text. Words may have "~" for a blank.
func (s *single) ask(command string) string {
	s.t.Helper()
	c, err := client.Open(s.t.Context(), s.host.Dial, "10.0.0.1:6379", time.Minute)
	s.check(err)
	defer c.Close()
	words := strings.Split(command, " ")
	for i := range words {
		words[i] = strings.ReplaceAll(words[i], "~", " ")
	}
	text, err := c.Text(words...)
	if err != nil {
		return err.Error()
	}
	return text
}

func (s *single) says(command, want string) {
	s.t.Helper()
	if got := s.ask(command); !strings.Contains(got, want) {
		s.t.Fatalf("%s: %q, want %q", command, got, want)
	}
}

func (s *single) path(name string) string { return filepath.Join(s.dir, name) }

// holds checks how many keys an RDB file in dir has; -1: there is no such file.
func (s *single) holds(name string, want int) {
	s.t.Helper()
	got := -1
	if exists(s.path(name)) {
		data, _ := aof.Open(s.path(name))
		keys, _, err := replay.Load(s.t.Context(), data, replay.Options{})
		s.check(err)
		got = keys.Len()
	}
	if got != want {
		s.t.Fatalf("%s has %d keys, want %d", name, got, want)
	}
}

func (s *single) read(name string) []byte {
	s.t.Helper()
	b, err := os.ReadFile(s.path(name))
	s.check(err)
	return b
}

func (s *single) write(name string, b []byte) { s.check(os.WriteFile(s.path(name), b, 0o600)) }

// Every kind of change reaches the dump at the next point, and only a dump counts as a save.
func TestDumpAtSavePoints(t *testing.T) {
	withSingle(t, func(t *testing.T, s *single) {
		s.start("--save", "60 1")
		for _, change := range []string{"MSET a 1 b 2", "DEL a", "XGROUP CREATE s g 0 MKSTREAM",
			"XGROUP CREATECONSUMER s g c", "FLUSHDB",
			"FUNCTION LOAD #!lua~name=l\nredis.register_function('f',function()end)"} {
			last := s.ask("LASTSAVE")
			s.says(change, "")
			time.Sleep(5 * time.Second)
			s.says("BGREWRITEAOF", "started")
			time.Sleep(5 * time.Second)
			s.says("LASTSAVE", last)
			time.Sleep(time.Minute)
			if s.ask("LASTSAVE") == last {
				t.Fatalf("%s was not saved", change)
			}
			var keys int
			fmt.Sscan(s.ask("DBSIZE"), &keys)
			s.holds("dump.rdb", keys)
			s.says("INFO persistence", "rdb_changes_since_last_save:0\r")
			s.says("SAVE", "OK")
		}
		s.says("SET a 1", "OK")
		s.says("BGSAVE", "started")
		time.Sleep(2 * time.Second)
		s.holds("dump.rdb", 1)
		s.says("FLUSHALL", "OK")
		time.Sleep(2 * time.Second)
		s.holds("dump.rdb", 0)

		last := s.ask("LASTSAVE")
		time.Sleep(5 * time.Second)
		s.says("SET a 1", "OK")
		s.start("--save", "60 1")
		s.says("LASTSAVE", last)
		time.Sleep(70 * time.Second)
		s.holds("dump.rdb", 1)
	})
}

func TestDumpAtStop(t *testing.T) {
	for _, c := range []struct {
		how, save, onSigterm string
		keys                 int
	}{
		{"SIGTERM", "3600 1", "default", 1},
		{"SIGTERM", "3600 1", "nosave", -1},
		{"SIGTERM", "", "default", -1},
		{"SIGTERM", "", "save", 1},
		{"SHUTDOWN", "3600 1", "nosave", 1},
		{"SHUTDOWN", "", "default", -1},
		{"SHUTDOWN SAVE", "", "default", 1},
		{"SHUTDOWN NOSAVE", "3600 1", "save", -1},
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			withSingle(t, func(t *testing.T, s *single) {
				s.start("--save", c.save, "--shutdown-on-sigterm", c.onSigterm)
				s.says("SET a 1", "OK")
				s.check(s.stop(c.how))
				s.holds("dump.rdb", c.keys)
			})
		})
	}
}

// A write that is acknowledged between SHUTDOWN and the end is in the dump too.
func TestDumpHasTheLastWrite(t *testing.T) {
	withSingle(t, func(t *testing.T, s *single) {
		s.start()
		s.ask("SHUTDOWN")
		s.says("SET a 1", "OK")
		s.Stop(t.Context())
		s.Node = nil
		s.holds("dump.rdb", 1)
	})
}

// An earlier dump that is put back, as one restores a Redis, is neither replaced nor ignored.
func TestDumpThatIsUnknown(t *testing.T) {
	withSingle(t, func(t *testing.T, s *single) {
		s.start()
		s.says("SET a 1", "OK")
		s.says("SAVE", "OK")
		earlier := s.read("dump.rdb")
		s.says("SET b 1", "OK")
		s.says("SAVE", "OK")
		s.write("dump.rdb", earlier)

		last := s.ask("LASTSAVE")
		time.Sleep(2 * time.Second)
		s.says("SET c 1", "OK")
		s.says("DEL c", "1")
		snapshot := s.shard.Member().Replica().SnapshotIndex()
		s.says("SAVE", "neither written nor loaded")
		if s.shard.Member().Replica().SnapshotIndex() != snapshot {
			t.Error("a save that cannot succeed writes all keys first")
		}
		s.says("SHUTDOWN", "neither written nor loaded")
		s.says("BGREWRITEAOF", "started")
		time.Sleep(2 * time.Second)
		s.says("LASTSAVE", last)
		s.says("INFO persistence", "rdb_last_bgsave_status:err")
		s.says("CONFIG SET dbfilename other.rdb", "OK")
		s.says("SAVE", "OK")
		s.holds("other.rdb", 2)
		s.says("INFO persistence", "rdb_last_bgsave_status:ok")
		s.says("CONFIG SET dbfilename dump.rdb", "OK")
		if err := s.stop("SIGTERM"); err == nil {
			t.Error("the stop reports no failure")
		}
		if err := s.try(); !strings.Contains(fmt.Sprint(err), "redoubt-cluster import") {
			t.Fatalf("the start ends with %v", err)
		}
		s.holds("dump.rdb", 1)
		s.holds("temp-redoubt-dump.rdb", -1)

		s.check(os.Rename(s.path("dump.rdb"), s.path("appendonly.aof")))
		if err := s.try(); !strings.Contains(fmt.Sprint(err), "appendonly.aof") {
			t.Fatalf("the start ends with %v", err)
		}
		s.check(os.Remove(s.path("appendonly.aof")))
		s.start()
		s.says("SAVE", "OK")
		s.start("--dbfilename", "other.rdb")
	})
}

// crashing is a storage that stands for a crash before or after a write of the record: from then on
// it stores no record, and it keeps a copy of dir as it was.
type crashing struct {
	persistence.Storage
	steps     int // until the crash
	dir, copy string
}

func (c *crashing) WriteFile(name string, b []byte) error {
	if name != dumpRecordFile {
		return c.Storage.WriteFile(name, b)
	}
	crashed := func() bool {
		if c.steps--; c.steps == 0 {
			_ = os.CopyFS(c.copy, os.DirFS(c.dir)) // the test misses the files if it fails
		}
		return c.steps <= 0
	}
	if crashed() || c.Storage.WriteFile(name, b) != nil || crashed() {
		return errors.New("crashed")
	}
	return nil
}

// A crash at any step of loading Redis' files and of two saves loses no file, and stops no start.
func TestDumpAndCrashes(t *testing.T) {
	const commands = "*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n1\r\n"
	files := map[string]string{"dump.rdb": "passed over", "appendonly.aof": commands}
	for step, done := 1, false; !done && !t.Failed(); step++ {
		withSingle(t, func(t *testing.T, s *single) {
			s.write("dump.rdb.old", []byte("older"))
			for name, text := range files {
				s.write(name, []byte(text))
			}
			disk := &crashing{s.disk, step, s.dir, t.TempDir()}
			if s.disk = disk; s.try("--appendonly", "yes") == nil {
				s.ask("SET a 2")
				s.ask("SAVE")
			}
			if done = disk.steps > 0; !done {
				s.dir = disk.copy
			}
			s.disk = disk.Storage
			s.start("--appendonly", "yes")
			s.holds("temp-redoubt-dump.rdb", -1)
			s.says("SAVE", "OK")
			s.holds("dump.rdb", 1)
			got := fmt.Sprintf("%s|%s|%s", s.read("dump.rdb.old"), s.read("dump.rdb.old.2"),
				s.read("appendonly.aof.old"))
			if got != "older|passed over|"+commands || exists(s.path("appendonly.aof")) {
				t.Errorf("step %d: the renamed files have %q", step, got)
			}
		})
	}
}

// The crash comes when the keys are stored, and Redis' file still has its name.
func TestCrashBeforeRenaming(t *testing.T) {
	withSingle(t, func(t *testing.T, s *single) {
		s.write("appendonly.aof", []byte("*2\r\n$4\r\nINCR\r\n$1\r\na\r\n"))
		disk := &crashing{s.disk, 3, s.dir, t.TempDir()}
		s.disk = disk
		s.start("--appendonly", "yes")
		s.says("INCR a", "2")
		s.check(os.Rename(s.path("appendonly.aof.old"), s.path("appendonly.aof")))
		s.disk = disk.Storage
		s.start("--appendonly", "yes")
		s.says("GET a", "2")
		s.read("appendonly.aof.old")
		s.holds("dump.rdb", 1)
	})
}

// A server that grows into a group leaves no dump that a backup job could take for a fresh one.
func TestDumpInClusterMode(t *testing.T) {
	withSingle(t, func(t *testing.T, s *single) {
		member := []string{"--cluster-enabled", "yes", "--port", "7000", "--standalone-port", "6379"}
		s.start()
		s.says("SET a 1", "OK")
		s.check(s.stop("SIGTERM"))
		s.start(member...)
		s.says("SAVE", "OK")
		s.says("CLUSTER HEALTH", "cluster support disabled")
		s.check(s.stop("SIGTERM"))
		s.holds("dump.rdb", -1)
		s.holds("dump.rdb.old", 1)

		s.write("dump.rdb", []byte("another's"))
		s.start(member...)
		s.says("SAVE", "stale")
		s.says("BGSAVE", "stale")
		s.read("dump.rdb")
	})
}

// The server must not call its own dump foreign: the import would bring deleted keys back.
func TestDamagedDumpRecord(t *testing.T) {
	withSingle(t, func(t *testing.T, s *single) {
		s.start()
		s.says("SAVE", "OK")
		s.kill()
		s.check(s.disk.WriteFile(dumpRecordFile, []byte("{")))
		if err := s.try(); err == nil || !strings.Contains(err.Error(), "dump.json in the data") {
			t.Errorf("the start ends with %v", err)
		}
	})
}

// Servers that share a dir share appendonlydir. Each renames only what is its own.
func TestSharedAppendOnlyDirectory(t *testing.T) {
	withSingle(t, func(t *testing.T, s *single) {
		s.check(os.Mkdir(s.path("appendonlydir"), 0o700))
		s.write("temp-dump.rdb", []byte("an operator's"))
		for _, name := range []string{"a", "b"} {
			s.write("appendonlydir/"+name+".manifest", []byte("file "+name+".1.incr.aof seq 1 type i\n"))
			s.write("appendonlydir/"+name+".1.incr.aof", []byte("*2\r\n$4\r\nINCR\r\n$1\r\n"+name+"\r\n"))
		}
		for _, name := range []string{"a", "b"} {
			s.disk = memstore.New()
			for range 2 {
				s.start("--appendonly", "yes", "--appendfilename", name, "--dbfilename", name+".rdb")
				s.says("GET "+name, "1")
			}
		}
		s.read("temp-dump.rdb")
	})
}
