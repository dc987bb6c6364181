package server

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/lua"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/scripts"
	"github.com/redoubtdb/redoubt/slotmap"
)

// EVALSHA becomes EVAL with the script in it, so the log depends on no node's cache.
func TestEvalSHA(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		const sha = "11f6ad8ec52a2984abaafd7c3b516503785c2072" // of x
		c := f.dial()
		c.want("-NOSCRIPT No matching script. Please use EVAL.|", "EVALSHA "+sha+" 1 k")
		c.want("$6|eval x|$6|eval x|$9|eval_ro x|", "EVAL x 1 k", "EVALSHA "+sha+" 1 k",
			"EVALSHA_RO "+sha+" 1 k")
		c.want("+OK|-NOSCRIPT No matching script. Please use EVAL.|", "SCRIPT FLUSH",
			"EVALSHA "+sha+" 1 k")
		c.want("$40|"+sha+"|$6|eval x|", "SCRIPT LOAD x", "EVALSHA "+sha+" 0")
		c.want("-ERR Error compiling script|-ERR Error compiling script|", "SCRIPT LOAD bad",
			"EVAL bad 0")
		c.want("+OK|+QUEUED|+QUEUED|*2|$6|eval x|-NOSCRIPT No matching script. Please use EVAL.|",
			"MULTI", "EVALSHA "+sha+" 1 k", "EVALSHA ffff 1 k", "EXEC")
		follow(f, c)
		c.want("$9|eval_ro x|", "EVALSHA "+sha+" 0")
	})
}

// busyEngine takes a while to compile.
type busyEngine struct {
	mu                  sync.Mutex // guards what follows
	running, most, done int
}

func (e *busyEngine) note(running, done int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.running += running
	e.most, e.done = max(e.most, e.running), e.done+done
}

func (e *busyEngine) Compile([]byte) error {
	e.note(1, 0)
	time.Sleep(time.Second)
	e.note(-1, 1)
	return nil
}

// ReadOnly counts as compiling: the first line may be long.
func (e *busyEngine) ReadOnly([]byte) bool {
	e.note(0, 1)
	return false
}

// Whoever may not run scripts does not make the node compile them.
func TestStrangersCompileNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &busyEngine{}
		f := newFixtureOf(t, dataSpecs(), e, "--requirepass", "x", "--user", "low", "on", "nopass",
			"~*", "+get")
		defer f.close()
		c := f.dial()
		const script = "*3\r\n$4\r\nEVAL\r\n$8\r\n#!lua\nxy\r\n$1\r\n0\r\n"
		c.send(script + "AUTH low y\r\n" + script)
		want := "-NOAUTH Authentication required.|+OK|" +
			"-NOPERM User low has no permissions to run the 'eval' command|"
		if got := c.take(); got != want {
			t.Errorf("got %q", got)
		}
		if e.done+e.running > 0 {
			t.Errorf("%d scripts were compiled", e.done+e.running)
		}
	})
}

// Many clients that send new scripts all the time do not keep the node from everything else.
func TestCompilingIsLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &busyEngine{}
		f := newFixtureOf(t, dataSpecs(), e)
		defer f.close()
		const clients = 50
		for i := range clients {
			script := fmt.Sprintf("#!%6d", i)
			if i%2 == 0 {
				script = fmt.Sprintf("return%2d", i)
			}
			f.dial().send("*3\r\n$4\r\nEVAL\r\n$8\r\n" + script + "\r\n$1\r\n0\r\n")
		}
		time.Sleep(2 * clients * time.Second)
		synctest.Wait()
		if most := max(runtime.GOMAXPROCS(0), 2); e.most > most || e.done < clients {
			t.Errorf("%d scripts were compiled, %d at a time, with %d processors", e.done, e.most,
				runtime.GOMAXPROCS(0))
		}
	})
}

func TestFindScripts(t *testing.T) {
	if _, err := findScripts(nil); !errors.Is(err, errNoScripts) {
		t.Errorf("got %v", err)
	}
}

// A script without keys runs wherever it is sent. One that writes is answered on a replica as in
// Redis: READONLY makes client libraries look for the master.
func TestScriptThatWritesAtAReplica(t *testing.T) {
	const write = "return redis.call('set','a',1)"
	synctest.Test(t, func(t *testing.T) {
		f := newScriptFixture(t)
		defer f.close()
		c := follow(f, f.dial())
		for _, q := range []struct{ command, script, want string }{
			{"EVAL", "return 1", ":1|"},
			{"EVAL", write, "-READONLY You can't write against a read only replica. script: "},
			{"EVAL", "#!lua\nreturn 1", "-" + resp.ErrScriptAtReplica + "|"},
			{"EVAL_RO", write, "-ERR Write commands are not allowed"},
		} {
			c.send(fmt.Sprintf("*3\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n$1\r\n0\r\n",
				len(q.command), q.command, len(q.script), q.script))
			if got := c.take(); !strings.HasPrefix(got, q.want) {
				t.Errorf("%s %q: %q", q.command, q.script, got)
			}
		}
	})
}

// INFO counts what scripts call.
func TestCallsOfScriptsInInfo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newScriptFixture(t)
		defer f.close()
		c := f.dial()
		c.want("+OK|$1|b|", "SET a b",
			`EVAL "redis.call('SET', KEYS[1], 'b'); redis.pcall('INCR', KEYS[1]); `+
				`return redis.call('GET', KEYS[1])" 1 a`)
		stats := f.server.history.CommandStats()
		set, get, eval := stats["set"].Calls, stats["get"].Calls, stats["eval"].Calls
		if set != 2 || get != 1 || eval != 1 {
			t.Errorf("calls of SET %d, GET %d, EVAL %d", set, get, eval)
		}
		if incr, errors := stats["incr"], f.server.history.ErrorStats(); incr.Calls != 1 ||
			incr.Failed != 1 || errors["ERR"] != 1 {
			t.Errorf("INCR %+v, errors %v", incr, errors)
		}
		synctest.Wait()
		if n := f.server.stats.Commands.Load(); n != 5 {
			t.Errorf("total_commands_processed is %d", n)
		}
	})
}

// Tests may let scripts call DEBUG, which shows how replies of all types pass through a script.
func TestDebugInScripts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newScriptFixture(t, "--enable-debug-command", "yes")
		defer f.close()
		c := f.dial()
		call := func(proto int, kind string) string {
			const format = `EVAL "redis.setresp(%d) return redis.pcall('DEBUG', 'PROTOCOL', '%s')" 0`
			return fmt.Sprintf(format, proto, kind)
		}
		if got := c.do(call(2, "map")); !strings.HasPrefix(got,
			"-ERR This Redis command is not allowed") {
			t.Errorf("got %q", got)
		}
		c.want("+OK|", "DEBUG SET-DISABLE-DENY-SCRIPTS 1")
		c.do("HELLO 3")
		c.want("*3|:0|:1|:2|", call(2, "set"))
		c.want(",3.141|", call(3, "double"))
		c.want("$39|Some real reply following the attribute|", call(3, "attrib"))
		c.want("-"+errDebugInScript+"|", call(3, "push"))
		c.want("+OK|", "DEBUG SET-DISABLE-DENY-SCRIPTS 0")
	})
}

// A node that is alone waits for no newer map before it says that a function is not there.
func TestFunctionOfLoneNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newScriptFixture(t)
		defer f.close()
		c, start := f.dial(), time.Now()
		c.want("-ERR Function not found|", "FCALL nosuch 0")
		if waited := time.Since(start); waited >= newMapWait {
			t.Errorf("answered after %v", waited)
		}
	})
}

// libraryLog counts the libraries in changes. missed are changes that the node hears of only with
// its own next one.
type libraryLog struct {
	mapAdmin
	logged int
	missed []slotmap.Change
}

func (a *libraryLog) ChangeLibraries(ctx context.Context, c slotmap.Change) error {
	a.f.topology.change(a.f.t, a.missed...)
	a.logged, a.missed = a.logged+len(c.Libraries), nil
	return a.mapAdmin.ChangeLibraries(ctx, c)
}

// The code of a library is logged only if the cluster lacks it, whatever this node's map says.
func TestUnchangedLibraryIsNotLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newScriptFixture(t)
		defer f.close()
		admin := &libraryLog{f: f}
		synctest.Wait() // until nobody looks at it
		f.server.admin = admin
		load := func(result, logged int) {
			t.Helper()
			code := fmt.Sprintf("#!lua name=l\nredis.register_function('f', function() return %d end)",
				result)
			f.dial().want(fmt.Sprintf("$1|l|:%d|", result),
				fmt.Sprintf("FUNCTION LOAD REPLACE %q", code), "FCALL f 0")
			if admin.logged != logged {
				t.Fatalf("the library was logged %d times, want %d", admin.logged, logged)
			}
		}
		load(1, 1)
		load(1, 1)
		load(2, 2)
		admin.missed = []slotmap.Change{slotmap.DropLibrary("l")}
		load(2, 3)
	})
}

func (e *busyEngine) Load(code []byte) (slotmap.Library, error) {
	return slotmap.Library{Name: string(code), Code: slotmap.Text(code)}, e.Compile(code)
}

// A client can make FUNCTION RESTORE take hours. It ends when the client loses the right to it.
func TestLoadingEndsWithThePermission(t *testing.T) {
	payload := rdb.DumpFunctions([]string{"a", "b", "c"})
	restore := fmt.Sprintf("*3\r\n$8\r\nFUNCTION\r\n$7\r\nRESTORE\r\n$%d\r\n%s\r\n",
		len(payload), payload)
	for _, stop := range []string{"ACL DELUSER me", "ACL SETUSER me -@all", "CLIENT KILL USER me"} {
		for _, request := range []string{
			"SET k v\r\nFUNCTION LOAD a\r\n", restore, "MULTI\r\nSET k v\r\n" + restore + "EXEC\r\n",
		} {
			synctest.Test(t, func(t *testing.T) {
				e := &busyEngine{}
				f := newFixtureOf(t, dataSpecs(), e)
				defer f.close()
				owner, c := f.dial(), f.dial()
				c.want("+OK|+OK|", "ACL SETUSER me on nopass +@all ~*", "AUTH me x")
				c.send(request)
				synctest.Wait()
				owner.do(stop)
				time.Sleep(time.Minute) // virtual: enough for all libraries
				synctest.Wait()
				if added := f.topology.Map().Libraries(); len(added) > 0 || e.done != 1 {
					t.Errorf("%s during %.25q: %d were loaded, %v added", stop, request, e.done, added)
				}
			})
		}
	}
}

// slowLibraries is a metadata group that takes commitTime for each change of libraries.
type slowLibraries struct {
	mapAdmin
	commitTime time.Duration

	mu      sync.Mutex // guards what follows, and changes of the map
	entries int        // that are not empty
	empty   int
}

func (a *slowLibraries) ChangeLibraries(ctx context.Context, c slotmap.Change) error {
	a.mu.Lock()
	if c.Kind != slotmap.KindAddLibraries || len(c.Libraries) > 0 {
		a.entries++
	} else {
		a.empty++
	}
	a.mu.Unlock()
	time.Sleep(a.commitTime) // virtual
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mapAdmin.ChangeLibraries(ctx, c)
}

// Many clients that change functions at once do not fill the metadata log: ACL DELUSER needs it.
func TestEntriesForConcurrentChangesOfLibraries(t *testing.T) {
	const clients = 20
	for _, tc := range []struct {
		request, reply   string
		replies, entries int
	}{
		{`FUNCTION LOAD "#!lua name=l\nredis.register_function('f', function() end)"`,
			"$1|l|", clients, 1},
		{"FUNCTION FLUSH", "-ERR functions were not changed", clients - 4, 4},
		{"FUNCTION DELETE absent", "-ERR Library not found|", clients, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newScriptFixture(t)
			defer f.close()
			admin := &slowLibraries{f: f, commitTime: 3 * time.Second}
			synctest.Wait() // until nobody looks at it
			f.server.admin = admin
			var replies []func() string
			for range clients {
				c := f.dial()
				c.send(tc.request + "\r\n")
				replies = append(replies, c.take)
			}
			time.Sleep(15 * time.Second) // virtual: the longest wait for the lock, and one commit
			got := ""
			for _, take := range replies {
				got += take()
			}
			if strings.Count(got, tc.reply) != tc.replies || admin.entries != tc.entries {
				t.Errorf("%s: %d entries, replies %q", tc.request, admin.entries, got)
			}
			if admin.empty > 2 { // one for the first client, one for all who came meanwhile
				t.Errorf("%s: %d empty changes", tc.request, admin.empty)
			}
		})
	}
}

// A client does not share an empty change that began before it came. That may bring a map without
// the library that it has just loaded on another node.
func TestLaterClientCatchesUpAgain(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		admin := &slowLibraries{f: f, commitTime: time.Second}
		synctest.Wait() // until nobody looks at it
		f.server.admin = admin
		first, second := f.dial(), f.dial()
		first.do("FUNCTION DELETE l")
		second.do("FUNCTION DELETE l")
		time.Sleep(admin.commitTime * 3 / 2) // virtual: until the first change has ended
		f.topology.change(t, slotmap.AddLibraries([]slotmap.Library{{Name: "l"}}, false))
		second.wantInTheEnd(t, "+OK|")
	})
}

// slowCompiler takes a second for each script.
type slowCompiler struct{ *lua.Engine }

func (e slowCompiler) Compile(script []byte) error {
	time.Sleep(time.Second) // virtual
	return e.Engine.Compile(script)
}

// The scripts of a transaction may take minutes to compile. Its commands, and those that its
// scripts call, run with the permissions that the user has afterwards.
func TestPermissionsChangeWhileExecCompiles(t *testing.T) {
	const script = "return(redis.call([[get]],KEYS[1]))"
	sha := scripts.SHAOf([]byte(script))
	for rule, reads := range map[string]int{"-@all": 0, "-get": 0, "-evalsha": 1, "-eval": 2} {
		for _, first := range []string{"PING", "APPEND k x"} {
			synctest.Test(t, func(t *testing.T) {
				e := lua.NewEngine(nil, nil)
				f := newFixtureOf(t, append(command.Specs(), lua.Specs(e)...), slowCompiler{e})
				defer f.close()
				owner, c := f.dial(), f.dial()
				c.want("+OK|+OK|", "ACL SETUSER me on nopass +@all ~* &*", "AUTH me x")
				c.do("MULTI", first, "GET k", "SCRIPT LOAD "+script, "EVALSHA "+sha+" 1 k", "EXEC")
				owner.want("+OK|+OK|", "ACL SETUSER me "+rule, "SET k secret")
				time.Sleep(time.Minute) // virtual: until the script is compiled
				if got := c.take(); !strings.Contains(got, "*4|") || strings.Count(got, "secret") != reads {
					t.Errorf("%s, %s: %q", rule, first, got)
				}
			})
		}
	}
}

// A single script may wait as long for the compiler, behind those of other connections.
func TestPermissionsChangeWhileScriptCompiles(t *testing.T) {
	for _, change := range []string{"DELUSER me", "SETUSER me -get", "SETUSER me -eval_ro"} {
		synctest.Test(t, func(t *testing.T) {
			e := lua.NewEngine(nil, nil)
			f := newFixtureOf(t, append(command.Specs(), lua.Specs(e)...), slowCompiler{e})
			defer f.close()
			owner, c := f.dial(), f.dial()
			c.want("+OK|+OK|", "ACL SETUSER me on nopass +@all ~* &*", "AUTH me x")
			// The client stays until it has the reply to its write.
			c.do("SET k v", "CLIENT ID", "EVAL_RO return(redis.call([[get]],KEYS[1])) 1 k")
			owner.do("ACL "+change, "SET k secret")
			time.Sleep(time.Minute) // virtual: until the script is compiled
			if got := c.take(); !strings.HasPrefix(got, "+OK|") || strings.Contains(got, "secret") {
				t.Errorf("%s: %q", change, got)
			}
		})
	}
}
