package server

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Until somebody changes users they are the configuration's. The first change makes them the
// cluster's.
func TestUsersOfTheConfiguration(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		c.want("-NOAUTH Authentication required.|", "PING")
		c.want("+OK|+PONG|", "AUTH secret", "PING")
		c.want("*2|$5|alice|$7|default|", "ACL USERS")
		c.want("+OK|-NOPERM User alice has no permissions to run the 'ping' command|",
			"AUTH alice a",
			"PING")
		c.want("+OK|", "AUTH default secret")

		f.set("requirepass", "other")
		f.dial().want("-WRONGPASS invalid username-password pair or user is disabled.|+OK|",
			"AUTH secret", "AUTH other")

		c.want("+OK|*3|$5|alice|$3|bob|$7|default|", "ACL SETUSER bob on nopass", "ACL USERS")
		if got := len(f.topology.Map().Users()); got != 3 {
			t.Errorf("the cluster has %d users", got)
		}
		f.dial().want("-WRONGPASS invalid username-password pair or user is disabled.|+OK|",
			"AUTH secret", "AUTH other")
	}, "--requirepass", "secret", "--user", "alice", "on", ">a", "+get", "~*")
}

// All connections notice at once that users have changed. What one with many rules may do is worked
// out once, and not by each of them.
func TestUsersAreWorkedOutOnce(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		rules := []byte("on nopass")
		for i := range 50_000 {
			rules = fmt.Append(rules, " ~", i)
		}
		users := []*slotmap.User{{Name: "default", Rules: "on nopass ~* &* +@all"},
			{Name: "many", Rules: string(rules)}}
		f.topology.change(t, slotmap.ChangeUsers(users, nil, f.topology.Map().Version))
		seen := make([]*userList, 20)
		var wg sync.WaitGroup
		for i := range seen {
			wg.Go(func() { seen[i] = f.server.users().userList })
		}
		wg.Wait()
		if n := len(slices.Compact(seen)); n > 1 {
			t.Errorf("%d of %d connections have worked it out", n, len(seen))
		}
	})
}

// CONFIG SET requirepass is the cluster's where the cluster has users.
func TestPasswordOfTheClusterIsChanged(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		c.want("+OK|+OK|", "ACL SETUSER default >extra", "CONFIG SET requirepass one")
		f.dial().want("-WRONGPASS invalid username-password pair or user is disabled.|+OK|",
			"AUTH extra", "AUTH one")
		const one = "#7692c3ad3540bb803c020b3aee66cd8887123234ea0c6e7143c0add73ff431ed" // its SHA-256
		if u := f.topology.Map().User("default"); u.Rules != "on "+one+" ~* &* +@all" {
			t.Errorf("the cluster's default user is %q", u.Rules)
		}
		c.want("+OK|", "CONFIG SET REQU\u0130REPASS two") // upper case in a Turkish locale
		f.dial().want("-"+resp.ErrWrongPass+"|+OK|", "AUTH one", "AUTH two")
	})
}

// The node's configuration may have that password already, while the cluster has another one: it
// was changed on another node, or before this one was started again.
func TestPasswordOfTheConfigurationIsSetAgain(t *testing.T) {
	const wrong = "-" + resp.ErrWrongPass + "|"
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		c.want("+OK|", "AUTH one")
		for _, rules := range []string{"resetpass >leaked", "nopass"} {
			c.want("+OK|+OK|", "ACL SETUSER default "+rules, "CONFIG SET timeout 0")
			f.dial().want("+OK|", "AUTH default leaked")
			c.want("+OK|", "CONFIG SET RequirePass one")
			f.dial().want(wrong+"+OK|", "AUTH default leaked", "AUTH default one")
		}
		// As in Redis, setting the password that holds leaves a second one alone.
		c.want("+OK|+OK|", "ACL SETUSER default >next", "CONFIG SET requirepass one")
		f.dial().want("+OK|+OK|", "AUTH next", "AUTH one")
	}, "--requirepass", "one")
}

// A line about the default user counts instead of requirepass at the start. It does not come back
// when requirepass is changed, and then set to what it was.
func TestFirstPasswordIsSetAgain(t *testing.T) {
	const noAuth, wrong = "-NOAUTH Authentication required.|", "-" + resp.ErrWrongPass + "|"
	for _, rule := range []string{"nopass", ">old"} {
		bubble(t, func(t *testing.T, f *fixture) {
			f.dial().want("+OK|+OK|+OK|", "AUTH default old", "CONFIG SET requirepass two",
				"CONFIG SET requirepass one")
			f.dial().want(noAuth+wrong+"+OK|", "PING", "AUTH default old", "AUTH default one")
		}, "--requirepass", "one", "--user", "default", "on", rule, "+@all")
	}
}

// A node that is reset gets a map without users. It goes on asking for their passwords.
func TestUsersOutliveReset(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.dial().want("+OK|+OK|", "ACL SETUSER bob on >b +ping", "ACL SETUSER default >secret")
		f.topology.kept = f.topology.Map().Users()
		f.topology.show(newFakeTopology(t).Map())
		c := f.dial()
		c.want("-NOAUTH Authentication required.|+OK|+PONG|", "PING", "AUTH bob b", "PING")
		f.dial().want("+OK|+OK|+OK|", "AUTH secret", "CONFIG SET requirepass new", "ACL SETUSER eve")
		f.dial().want("-"+resp.ErrWrongPass+"|+OK|", "AUTH secret", "AUTH new")
		c.want("+PONG|", "PING")
	})
}

// Who has locked everybody out starts a node with acl-rescue.
func TestRescue(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.topology.change(t, slotmap.ChangeUsers([]*slotmap.User{{Name: "default",
			Rules: "off -@all"}}, nil, f.topology.Map().Version))
		c := f.dial()
		c.want("-NOAUTH Authentication required.|+OK|", "ACL LIST", "AUTH key")
		c.want("*1|$36|user default off resetchannels -@all|+OK|", "ACL LIST",
			"ACL SETUSER default on nopass +@all ~*")
		if u := f.topology.Map().User("default"); u.Rules != "on nopass ~* resetchannels +@all" {
			t.Errorf("the cluster's default user is %q", u.Rules)
		}
	}, "--requirepass", "key", "--acl-rescue", "yes")
}

// The rescue neither opens the node nor gets into its configuration file.
func TestRescueRefusesConfigChanges(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		c.want("+OK|+OK|", "AUTH key", "CONFIG SET requirepass other")
		for _, line := range []string{`CONFIG SET requirepass ""`, "CONFIG REWRITE"} {
			if got := c.do(line); !strings.HasPrefix(got, "-ERR") || !strings.Contains(got, "rescue") {
				t.Errorf("%s: %q", line, got)
			}
		}
		f.dial().want("-NOAUTH Authentication required.|+OK|", "PING", "AUTH other")
	}, "--requirepass", "key", "--acl-rescue", "yes")
}

func TestRescueNeedsAPassword(t *testing.T) {
	cfg, _, err := config.Parse([]string{"--acl-rescue", "yes"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	_, err = New(Deps{Config: config.NewLive(cfg), Topology: newFakeTopology(t),
		KeptUsers: noUsers,
		Shard:     &nilShard{}, Specs: dataSpecs(),
		Scripts: fakeEngine{}, Databases: sixteen, CrossSlots: never, Admin: struct{ Admin }{},
		Inspect: struct{ Inspector }{}, Peers: &fakePeers{}, Events: &fsm.Events{},
		Log: slog.New(slog.DiscardHandler)})
	if err == nil || errors.Unwrap(err) == nil {
		t.Errorf("got %v", err)
	}
}

// A user that another node deletes loses his connections at once, and so does one who was deleted
// and made anew.
func TestUserDeletedElsewhere(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		c.want("+OK|+OK|+OK|", "ACL SETUSER gone on nopass +@all",
			"ACL SETUSER again on nopass +@all", "ACL SETUSER stays on nopass +@all")
		gone, again, stays := f.dial(), f.dial(), f.dial()
		gone.want("+OK|", "AUTH gone x")
		again.want("+OK|", "AUTH again x")
		stays.want("+OK|", "AUTH stays x")
		v := f.topology.Map().Version
		f.topology.change(t, slotmap.ChangeUsers(nil, []string{"gone", "again"}, v),
			slotmap.ChangeUsers([]*slotmap.User{{Name: "again", Rules: "on nopass +@all"},
				{Name: "stays", Rules: "off"}}, nil, v+1))
		synctest.Wait()
		if gone.take() != "<closed>" || again.take() != "<closed>" {
			t.Error("a connection of a deleted user is open")
		}
		stays.want("-NOPERM User stays has no permissions to run the 'ping' command|", "PING")
		c.want("+PONG|", "PING")
	})
}

// Who may no longer use a channel does not go on listening to it.
func TestChannelTakenAway(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		c.want("+OK|", "ACL SETUSER u on nopass +@all &a* &b")
		one, two := f.dial(), f.dial()
		one.want("+OK|*3|$9|subscribe|$2|a1|:1|", "AUTH u x", "SUBSCRIBE a1")
		two.want("+OK|*3|$10|psubscribe|$2|a*|:1|", "AUTH u x", "PSUBSCRIBE a*")
		c.want("+OK|", "ACL SETUSER u resetchannels &a*")
		synctest.Wait()
		c.want("*2|$2|a1|:1|:1|", "PUBSUB NUMSUB a1", "PUBSUB NUMPAT")
		c.want("+OK|", "ACL SETUSER u resetchannels &a1")
		synctest.Wait()
		if two.take() != "<closed>" {
			t.Error("a client listens to a pattern that its user may not use")
		}
		c.want("*2|$2|a1|:1|:0|", "PUBSUB NUMSUB a1", "PUBSUB NUMPAT")
		self := f.dial()
		self.send("HELLO 3\r\nSUBSCRIBE x\r\nACL SETUSER default resetchannels\r\n")
		if got := self.take(); !strings.HasSuffix(got, "|$1|x|:1|+OK|<closed>") {
			t.Errorf("who takes a channel from himself gets %q", got)
		}
	})
}

// A transaction does not subscribe to a channel that was taken away while it ran.
func TestChannelTakenAwayDuringExec(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.addPartner()
		owner, c := f.dial(), f.dial()
		owner.want("+OK|", "ACL SETUSER u on nopass +@all &ok &secret")
		c.do("AUTH u x", "MULTI", "UNSUBSCRIBE", "AUTH nobody x", "SUBSCRIBE ok",
			"SUBSCRIBE secret", "EXEC")
		owner.want("+OK|", "ACL SETUSER u resetchannels &ok")
		time.Sleep(2 * newMapWait) // virtual: AUTH gives up
		owner.want("*4|$2|ok|:1|$6|secret|:0|", "PUBSUB NUMSUB ok secret")
	})
}

// As in Redis, a transaction is bound by the rules that it has given its own user, and can delete
// that user and make it anew.
func TestTransactionChangesItsUser(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		const queued = "+OK|+QUEUED|+QUEUED|*2|"
		c := f.dial()
		c.want("+OK|+OK|", "ACL SETUSER me on nopass +@all", "AUTH me x")
		c.want(queued+"+OK|-"+errNoPermAtExec+"no permission to execute the command or subcommand|",
			"MULTI", "ACL SETUSER me -acl|users", "ACL USERS", "EXEC")
		c.want(queued+":1|+OK|<closed>", "MULTI", "ACL DELUSER me", "ACL SETUSER me", "EXEC")
	})
}

// Who deletes himself is answered first.
func TestUserDeletesHimself(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.dial().want("+OK|+OK|+PONG|:1|<closed>", "ACL SETUSER me on nopass +@all", "AUTH me x",
			"PING", "ACL DELUSER me", "PING")
		f.dial().want("+OK|+OK|+OK|+QUEUED|+QUEUED|*2|:1|$-1|<closed>", "ACL SETUSER me on nopass +@all",
			"AUTH me x", "MULTI", "ACL DELUSER me", "ACL WHOAMI", "EXEC")
	})
}

// Two nodes that change users at once do not undo each other's change.
func TestUsersChangedAtOnce(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		c.want("+OK|", "ACL SETUSER a on")
		f.beforeChange = func() {
			f.beforeChange = nil
			f.topology.change(t, slotmap.ChangeUsers([]*slotmap.User{{Name: "a", Rules: "on +get"}},
				nil,
				f.topology.Map().Version))
		}
		c.want("+OK|", "ACL SETUSER a +set")
		if u := f.topology.Map().User("a"); u.Rules != "on resetchannels -@all +get +set" {
			t.Errorf("got %q", u.Rules)
		}
	})
}

// Another node has deleted a, made b and given u a password, and this one has not heard of it.
func TestUsersChangedOnAStaleMap(t *testing.T) {
	hash := fmt.Sprintf("#%x", sha256.Sum256([]byte("p")))
	for _, tc := range []struct {
		command, reply string
		users          int
	}{{"ACL DELUSER a b", ":1|", 2}, {"ACL LOAD", "+OK|", 2}, {"ACL SETUSER u <p", "+OK|", 3}} {
		bubble(t, func(t *testing.T, f *fixture) {
			other := slotmap.Node{ID: nodeOther, Incarnation: "3"}
			f.topology.change(t, slotmap.AddNode(other, slotmap.Group{ID: groupOther}, nil, 0, 0))
			cfg, _, err := config.Parse([]string{"--aclfile", "users.acl"}, nil)
			if err != nil {
				t.Fatal(err)
			}
			synctest.Wait() // until nobody looks at it
			*f.config = *config.NewLive(cfg)
			c := f.dial()
			c.want("+OK|+OK|+OK|", "ACL SETUSER u", "ACL SAVE", "ACL SETUSER a")
			f.beforeChange = func() {
				f.beforeChange = nil
				users := []*slotmap.User{{Name: "b", Rules: "on"}, {Name: "u", Rules: hash}}
				f.topology.change(t, slotmap.ChangeUsers(users, []string{"a"}, f.topology.Map().Version))
			}
			c.want(tc.reply, tc.command)
			if n := len(f.topology.Map().Users()); n != tc.users {
				t.Errorf("%s leaves %d users", tc.command, n)
			}
		})
	}
}

// slowUsers counts changes of users. Each takes a millisecond, and is refused while the map is
// stale.
type slowUsers struct {
	mapAdmin
	stale   *slotmap.Map
	mu      sync.Mutex // orders the changes
	entries atomic.Int64
}

func (a *slowUsers) ChangeUsers(ctx context.Context, c slotmap.Change) error {
	a.entries.Add(1)
	time.Sleep(time.Millisecond) // virtual
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.f.topology.Map() == a.stale {
		return slotmap.ErrVersion
	}
	return a.mapAdmin.ChangeUsers(ctx, c)
}

// Changes that come at once take one entry of the metadata log each. A stale map costs one more.
func TestEntriesForConcurrentChangesOfUsers(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		const clients = 20
		admin := &slowUsers{f: f, stale: f.topology.Map()}
		synctest.Wait() // until nobody looks at it
		f.server.admin = admin
		for i := range clients {
			f.dial().want("", fmt.Sprint("ACL SETUSER u", i))
		}
		time.Sleep(newMapWait / 4)                                // virtual
		f.topology.change(t, slotmap.SetDiskFull(nodeSelf, true)) // any newer map
		time.Sleep(newMapWait / 4)
		made := len(f.topology.Map().Users()) - 1
		if n := admin.entries.Load(); made != clients || n != clients+1 {
			t.Errorf("%d entries have made %d users", n, made)
		}
	})
}

func TestDemotedUserDoesNotPromoteHimself(t *testing.T) {
	const promotion = "ACL SETUSER me +@all"
	for _, commands := range [][]string{{promotion}, {"MULTI", promotion, "EXEC"}} {
		bubble(t, func(t *testing.T, f *fixture) {
			owner, c := f.dial(), f.dial()
			c.want("+OK|+OK|", "ACL SETUSER me on nopass +@all", "AUTH me x")
			f.server.admin = &slowUsers{f: f}
			owner.want("", "ACL SETUSER me -acl")
			c.do(commands...)
			time.Sleep(time.Second) // virtual
			if got := c.take(); !strings.Contains(got, "-NOPERM") {
				t.Errorf("%q: %q", commands, got)
			}
		})
	}
}

// A transaction that has deleted its user and made it anew can be stopped like any other.
func TestTransactionOfARecreatedUserIsStopped(t *testing.T) {
	const create = "ACL SETUSER me on nopass +@all"
	for _, stop := range []string{"ACL DELUSER me", "CLIENT KILL USER me"} {
		bubble(t, func(t *testing.T, f *fixture) {
			owner, c := f.dial(), f.dial()
			c.want("+OK|+OK|", create, "AUTH me x")
			f.server.admin = &slowUsers{f: f}
			c.do("MULTI", "ACL DELUSER me", create, "ACL SETUSER pad", create+" ~late", "EXEC")
			time.Sleep(2500 * time.Microsecond) // virtual: the third change is under way
			got := owner.do(stop)
			time.Sleep(time.Second)
			if got += owner.do("ACL LIST"); !strings.HasPrefix(got, ":1|") ||
				strings.Contains(got, "~late") {
				t.Errorf("%s: %q", stop, got)
			}
		})
	}
}

// An ACL file is read when ACL LOAD says so, then for the whole cluster, and written by ACL SAVE.
func TestUserFileIsLoadedAndSaved(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		set := func(name, value string) {
			t.Helper()
			cfg, _, err := config.Parse([]string{"--databases", "16", "--" + name, value}, nil)
			if err != nil {
				t.Fatal(err)
			}
			synctest.Wait() // until nobody looks at it
			*f.config = *config.NewLive(cfg)
		}
		set("aclfile", "users.acl")
		c := f.dial()
		c.want("-ERR Error loading ACLs, opening file 'users.acl': No such file or directory|",
			"ACL LOAD")
		c.want("+OK|+OK|", "ACL SETUSER gone on nopass +@all", "ACL SAVE")
		if want := "user default on nopass ~* &* +@all\nuser gone on nopass resetchannels " +
			"+@all\n"; string(f.userFile) != want {
			t.Errorf("saved %q", f.userFile)
		}
		gone := f.dial()
		gone.want("+OK|", "AUTH gone x")
		f.userFile = []byte("user alice on\nuser bob wrong\n")
		c.want("-ERR users.acl:2: Syntax error. WARNING: ACL errors detected, no change to the "+
			"previously active ACL rules was performed|", "ACL LOAD")
		gone.want("+PONG|", "PING")
		f.userFile = []byte("user alice on\n")
		c.want("+OK|*2|$5|alice|$7|default|", "ACL LOAD", "ACL USERS")
		if got := gone.take(); got != "<closed>" {
			t.Errorf("the connection of a user whom the file does not have: %q", got)
		}
		if got := len(f.topology.Map().Users()); got != 2 {
			t.Errorf("the cluster has %d users", got)
		}
	})
}

// A client may ask another node than that on which the user was made, and sooner than it hears of
// him.
func TestUserMadeElsewhere(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		other := slotmap.Node{ID: nodeOther, Incarnation: "3", Host: "10.0.0.3", Port: 7003,
			BusPort: 17003}
		f.topology.change(t, slotmap.AddNode(other,
			slotmap.Group{ID: "cccccccccccccccccccccccccccccccccccccccc", Leader: nodeOther}, nil,
			0, 0))
		c := f.dial()
		c.want("", "AUTH app secret")
		f.topology.change(t, slotmap.ChangeUsers([]*slotmap.User{
			{Name: "default", Rules: "on nopass ~* &* +@all"},
			{Name: "app", Rules: "on >secret +@all"},
		}, nil, f.topology.Map().Version))
		synctest.Wait()
		if got := c.take(); got != "+OK|" {
			t.Errorf("got %q", got)
		}
		before := f.topology.looks.Load()
		c.want("", "AUTH app wrong")
		time.Sleep(newMapWait)
		if got := c.take(); !strings.HasPrefix(got, "-WRONGPASS") {
			t.Errorf("got %q", got)
		}
		// anybody can send wrong passwords on thousands of connections
		if looks := f.topology.looks.Load() - before; looks > 10 {
			t.Errorf("a wrong password made the server look at the users %d times", looks)
		}
	})
}

// SORT reads whatever its patterns name, so only who may read all keys can use them: nobody else,
// nor his scripts.
func TestSortOfUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newScriptFixture(t)
		defer f.close()
		f.dial().want("+OK|+OK|+OK|:1|+OK|", "ACL SETUSER some on nopass +@all %RW~{a}list",
			"ACL SETUSER reader on nopass +@all ~{a}list %R~*",
			"ACL SETUSER writer on nopass +@all ~{a}list %W~*", "RPUSH {a}list 1",
			"SET {a}1 secret")
		const denied = "-NOPERM No permissions to access a key|"
		for _, name := range []string{"some", "writer"} {
			c := f.dial()
			c.want("+OK|*1|$1|1|", "AUTH "+name+" x", "SORT {a}list BY nosort")
			c.want(denied+denied+denied, "SORT {a}list BY nosort GET {a}*",
				"SORT_RO {a}list GET {a}*",
				"SORT {a}list LIMIT 0 1 BY {a}* STORE {a}list")
			got := c.do("EVAL \"return redis.call('SORT',KEYS[1],'GET','{a}*')\" 1 {a}list")
			if !strings.Contains(got, "No permissions to access a key") {
				t.Errorf("%s: a script gets %q", name, got)
			}
		}
		f.dial().want("+OK|*1|$6|secret|", "AUTH reader x", "SORT {a}list GET {a}*")
	})
}

// What a client has sent at once waits for a newer map once. Else a transaction could run hours
// after its user has lost the right to it, and a pipeline could go unanswered for as long.
func TestOneWaitForANewerMap(t *testing.T) {
	many := func(line string) []string { return slices.Repeat([]string{line}, 20) }
	multi, incr, exec := []string{"MULTI"}, []string{"INCR n"}, []string{"EXEC"}
	for name, lines := range map[string][]string{
		"FCALL in a pipeline":    slices.Concat(many("FCALL none 0"), incr),
		"FCALL in a transaction": slices.Concat(multi, many("FCALL none 0"), incr, exec),
		"AUTH in a pipeline":     slices.Concat(many("AUTH nobody x"), incr),
		"AUTH in a transaction":  slices.Concat(multi, many("AUTH nobody x"), incr, exec),
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, f *fixture) {
				f.addPartner()
				c := f.dial()
				for _, last := range []string{":1|", ":2|"} { // what is sent later waits anew
					c.want("", lines...)
					time.Sleep(2 * newMapWait) // virtual: enough for one wait, not for twenty
					if got := c.take(); !strings.HasSuffix(got, last) {
						t.Fatalf("after %v the client has got %q", 2*newMapWait, got)
					}
				}
			})
		})
	}
}

// Another node's first change replaces a user of this node's configuration. A client gets other
// rights by that only with the password that goes with them.
func TestFirstChangeReplacesAUser(t *testing.T) {
	for rules, stays := range map[string][2]bool{
		"on >x +@all":    {false, false},
		"on >a +@all":    {true, false},
		"on >a >b +@all": {true, true},
		"on >x +ping":    {true, true}, // a new password alone closes no connection
	} {
		bubble(t, func(t *testing.T, f *fixture) {
			clients := []*client{f.dial(), f.dial()}
			clients[0].want("+OK|", "AUTH ops a")
			clients[1].want("+OK|", "AUTH ops b")
			f.topology.change(t, slotmap.ChangeUsers([]*slotmap.User{
				{Name: "default", Rules: "off"}, {Name: "ops", Rules: rules},
			}, nil, f.topology.Map().Version))
			synctest.Wait()
			for i, c := range clients {
				if got := c.take(); (got == "") != stays[i] {
					t.Errorf("%s: client %d has got %q", rules, i, got)
				} else if stays[i] {
					c.want("+PONG|", "PING")
				}
			}
		}, "--user", "ops", "on", ">a", ">b", "+ping")
	}
}

// On the node where it is made, the first change is like any other.
func TestFirstChangeKeepsOwnClients(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		c.want("+OK|", "AUTH ops a")
		f.dial().want("+OK|", "ACL SETUSER ops reset on >x +@all")
		c.want("$3|ops|", "ACL WHOAMI")
	}, "--user", "ops", "on", ">a", "+ping")
}

// A user is made, and logs in, while the node looks for the clients of deleted users.
func TestNewUserIsNotTakenForDeleted(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		c.want("+OK|", "ACL SETUSER first")
		conn := oldestFirst(f.server.allClients())[0]
		f.server.clients.mu.Lock() // holds the search up, as many clients would
		go f.server.closeGone(f.server.mayWait)
		for range 1000 { // synctest cannot wait for a goroutine that waits for a mutex
			runtime.Gosched()
		}
		f.topology.change(t, slotmap.ChangeUsers(
			[]*slotmap.User{{Name: "new", Rules: "on nopass +ping"}}, nil, f.topology.Map().Version))
		conn.shared.user.Store(f.server.users().named["new"]) // as AUTH does
		f.server.clients.mu.Unlock()
		synctest.Wait()
		if got := c.take(); got != "" {
			t.Errorf("the client has got %q", got)
		}
	})
}

// slowReads is a Shard whose reads wait a second for a processor.
type slowReads struct{ Shard }

func (s slowReads) Read(ctx context.Context, op *fsm.Op, w *resp.Writer, o ReadOptions) error {
	time.Sleep(time.Second) // virtual
	return s.Shard.Read(ctx, op, w, o)
}

// A client that is closed still gets the replies to its writes. It does not get what a read behind
// them finds later: its other connections can make that read wait for very long.
func TestClosedClientReadsNothingNew(t *testing.T) {
	for _, stop := range []string{"ACL DELUSER me", "CLIENT KILL USER me"} {
		for _, read := range []string{"GET k", "MULTI\r\nPING\r\nGET k\r\nEXEC"} {
			bubble(t, func(t *testing.T, f *fixture) {
				owner, c := f.dial(), f.dial()
				c.want("+OK|+OK|", "ACL SETUSER me on nopass +@all ~*", "AUTH me x")
				f.server.shard = slowReads{f.shard}
				c.do("SET k v", "CLIENT ID", read)
				owner.do(stop)
				f.dial().want("+OK|", "SET k secret")
				time.Sleep(time.Minute) // virtual: until the read has run
				got := c.take()
				if !strings.HasPrefix(got, "+OK|") || !strings.HasSuffix(got, "-"+errKilled+"|<closed>") {
					t.Errorf("%s, %q: %q", stop, read, got)
				}
			})
		}
	}
}
