package live

import (
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/redis"
)

func (m *migration) logsIn(user, password string) bool {
	return m.target.Call(0, "AUTH", user, password).Err == nil
}

func (n *node) setUser(t *testing.T, rules string) {
	t.Helper()
	n.must(t, strings.Fields("ACL SETUSER "+rules)...)
}

func TestUsersAreFollowed(t *testing.T) {
	t.Parallel()
	for _, server := range []redis.Newer{"", redis.Redis8, redis.Valkey9} {
		t.Run(kind{server: server}.String(), func(t *testing.T) {
			t.Parallel()
			s := startLone(t, server)
			n := s.master(0)
			n.setUser(t, "app on >old ~app:* +@read (~log:* +rpush)")
			n.setUser(t, "gone on >pw")
			m := build(t).beside(t, s)
			m.check(m.target.Call(0, "ACL", "SETUSER", "ours", "on", ">pw").Err)
			m.startTool()
			m.awaitText("Caught up")
			m.whileFollowing("the users arrive", func() bool {
				return m.logsIn("app", "old") && m.logsIn("gone", "pw")
			})
			n.must(t, "ACL", "DELUSER", "gone")
			m.whileFollowing("a user is deleted", func() bool { return !m.logsIn("gone", "pw") })

			n.setUser(t, "app <old >new")
			n.setUser(t, "last on >pw")
			m.interrupt(0, "The cluster has 3 users of the source")
			if !m.logsIn("app", "new") || m.logsIn("app", "old") || !m.logsIn("last", "pw") ||
				!m.logsIn("ours", "pw") {
				t.Errorf("the users are %v", m.target.Call(0, "ACL", "LIST").Value)
			}
			for command, allowed := range map[string]bool{
				"GET app:1": true, "RPUSH log:1 x": true, "GET log:1": false, "SET app:1 x": false,
			} {
				r := m.target.Call(0, strings.Fields("ACL DRYRUN app "+command)...)
				if (r.Value.String() == "OK") != allowed {
					t.Errorf("%s: %v", command, r.Value)
				}
			}
		})
	}
}

// The source's password closes an open target only at the end, since the tool does not send it.
func TestDefaultUserComesLast(t *testing.T) {
	t.Parallel()
	m := caughtUp(t, startSource(t, kind{secure: true}))
	m.whileFollowing("the tool applies a write", m.mark())
	m.interrupt(0, "the user default gets the source's password")
	if !m.logsIn("default", password) || m.target.Call(0, "DBSIZE").Err == nil {
		t.Error("the target does not have the source's password")
	}
}

// The source's writers may be refused by a user default that differs, so the last line must tell.
func TestDefaultUserThatStaysIsNamed(t *testing.T) {
	t.Parallel()
	m := build(t).beside(t, startLone(t, ""))
	m.check(m.target.Call(0, "ACL", "SETUSER", "default", "-flushall").Err)
	m.startTool()
	m.awaitText("Caught up")
	m.interrupt(0, "Send the writers to the cluster, but mind: the user default has another")
}

// Replicas of Redis have users of their own. Nobody has deleted one that a failover loses.
func TestUserOutlastsAFailover(t *testing.T) {
	t.Parallel()
	s := startSource(t, kind{})
	s.master(0).setUser(t, "app on >pw")
	m := caughtUp(t, s)
	m.whileFollowing("the user arrives", func() bool { return m.logsIn("app", "pw") })
	killSourceMaster(m)
	m.awaitText(`has lost the user "app"`)
	if !m.logsIn("app", "pw") {
		t.Error("the user is deleted")
	}
}

func TestUsersThatCannotBeCopied(t *testing.T) {
	t.Parallel()
	for text, prepare := range map[string]func(*testing.T) *migration{
		"NOPERM": func(t *testing.T) *migration {
			s := startLone(t, "")
			s.master(0).setUser(t, "default -acl")
			return build(t).beside(t, s)
		},
		"unknown command": func(t *testing.T) *migration {
			return build(t).beside(t, startLone(t, "", "--rename-command", "acl", ""))
		},
		"limited to databases": func(t *testing.T) *migration {
			s := startLone(t, redis.Valkey9)
			s.master(0).setUser(t, "app on db=1")
			return build(t).beside(t, s)
		},
		"other passwords or rules": func(t *testing.T) *migration {
			s := startSource(t, kind{cluster: true})
			s.master(0).setUser(t, "app on >one")
			s.master(1).setUser(t, "app on >other")
			return build(t).beside(t, s)
		},
		"other users of these names": func(t *testing.T) *migration {
			m := build(t).beside(t, startLone(t, ""))
			m.source.master(0).setUser(t, "app on >one")
			m.check(m.target.Call(0, "ACL", "SETUSER", "app", "on", ">other").Err)
			return m
		},
	} {
		t.Run(text, func(t *testing.T) {
			t.Parallel()
			m := prepare(t)
			m.mark()
			state := func() string {
				return m.target.Call(0, "ACL", "LIST").Value.String() +
					m.target.Call(0, "DBSIZE").Value.String()
			}
			before := state()
			m.startTool()
			m.mustEnd(1, text)
			if after := state(); after != before || !m.hasPrinted("--no-users") {
				t.Errorf("the target had %s, and has %s; or --no-users is not advised", before, after)
			}
			m.startTool("--no-users")
			m.awaitText("Caught up")
			m.interrupt(0, "The keys equal")
			if m.logsIn("app", "one") {
				t.Error("--no-users has copied a user")
			}
		})
	}
}

func TestNoSwitchWithoutTheLastUser(t *testing.T) {
	t.Parallel()
	m := caughtUp(t, startLone(t, redis.Valkey9))
	m.source.master(0).setUser(t, "app on db=1")
	m.awaitText("Do not switch now")
	m.interrupt(1, "but the users do not")
}
