package server

import (
	"context"
	"io"
	"net"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
)

func TestClientList(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		a := f.dialAs(&net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 5555})
		b := f.dial()
		b.do("SELECT 9", "HELLO 3 SETNAME bee", "CLIENT SETINFO LIB-NAME go-x",
			"CLIENT SETINFO lib-ver 1.2", "READONLY", "CLIENT NO-EVICT on", "WATCH k", "MULTI",
			"SET k 1")
		time.Sleep(3 * time.Second)
		a.want("+PONG|", "PING")
		time.Sleep(2 * time.Second)
		got := a.do("CLIENT LIST")
		want := "id=1 addr=127.0.0.1:5555 laddr=pipe fd=-1 name= age=5 idle=0 flags=N db=0 sub=0 " +
			"psub=0 ssub=0 multi=-1 watch=0 qbuf=13 qbuf-free=4083 argv-mem=0 multi-mem=0 rbs=0 " +
			"rbp=0 obl=0 oll=0 omem=0 tot-mem=4096 events=r cmd=client|list user=default redir=-1 " +
			"resp=2 lib-name= lib-ver=\n" +
			"id=2 addr=pipe laddr=pipe fd=-1 name=bee age=5 idle=5 flags=xre db=9 sub=0 " +
			"psub=0 ssub=0 multi=1 watch=1 qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 " +
			"rbp=0 obl=0 oll=0 omem=0 tot-mem=4751 events=r cmd=set user=default redir=-1 resp=3 " +
			"lib-name=go-x lib-ver=1.2\n"
		if _, body, _ := strings.Cut(got, "|"); strings.TrimSuffix(body, "|") != want &&
			got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
		for list, ids := range map[string]string{
			"CLIENT LIST ID 2 9 1": "2 1", "CLIENT LIST ID 2 1 2 2": "2 1",
			"CLIENT LIST TYPE NORMAL": "1 2", "CLIENT LIST TYPE pubsub": "", "CLIENT INFO": "1",
		} {
			if got := idsIn(a.do(list)); got != ids {
				t.Errorf("%s: ids %q, want %q", list, got, ids)
			}
		}
	})
}

func idsIn(list string) string {
	var ids []string
	for _, m := range regexp.MustCompile(`\bid=(\d+)`).FindAllStringSubmatch(list, -1) {
		ids = append(ids, m[1])
	}
	return strings.Join(ids, " ")
}

func TestClientListIsVerbatimInRESP3(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		c.do("HELLO 3")
		if got := c.do("CLIENT INFO"); !strings.HasPrefix(got, "=") ||
			!strings.Contains(got, "|txt:id=1 ") {
			t.Errorf("got %q", got)
		}
	})
}

func TestClientKill(t *testing.T) {
	far := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 5555}
	tests := []struct {
		command, reply string
		aLives, bLives bool // a sends the command
	}{
		{"CLIENT KILL ID 2", ":1|", true, false},
		{"CLIENT KILL 127.0.0.1:5555", "+OK|", true, false},
		{"CLIENT KILL ADDR 127.0.0.1:5555", ":1|", true, false},
		{"CLIENT KILL TYPE normal", ":1|", true, false},
		{"CLIENT KILL USER default", ":1|", true, false},
		{"CLIENT KILL TYPE normal SKIPME no", ":2|<closed>", false, false},
		{"CLIENT KILL ID 1", ":0|", true, true},
		{"CLIENT KILL ID 1 SKIPME no", ":1|<closed>", false, true},
		{"CLIENT KILL ID 2 TYPE pubsub", ":0|", true, true},
		{"CLIENT KILL ID 2 ADDR 127.0.0.1:5556", ":0|", true, true},
	}
	for _, tt := range tests {
		t.Run(tt.command, func(t *testing.T) {
			bubble(t, func(t *testing.T, f *fixture) {
				a, b := f.dial(), f.dialAs(far)
				b.want("+PONG|", "PING")
				a.want(tt.reply, tt.command)
				if got := b.take(); (got != "<closed>") != tt.bLives {
					t.Errorf("b: %q", got)
				}
				want := 0
				for _, lives := range []bool{tt.aLives, tt.bLives} {
					if lives {
						want++
					}
				}
				if n := f.server.clientCount(); n != want {
					t.Errorf("%d clients left, want %d", n, want)
				}
			})
		})
	}
}

func TestClientKillInsideMulti(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.dial().want("+OK|+QUEUED|+QUEUED|*2|:1|:1|<closed>", "MULTI", "INCR n",
			"CLIENT KILL TYPE normal SKIPME no", "EXEC")
	})
}

func TestClientSetInfo(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.dial().want("-ERR Unrecognized option 'FOO'|-ERR lib-name cannot contain spaces, "+
			"newlines or special characters.|-ERR wrong number of arguments for 'client|setinfo' "+
			"command|", "CLIENT SETINFO FOO x", "CLIENT SETINFO lib-name 'a b'",
			"CLIENT SETINFO LIB-NAME")
	})
}

// Every HELP answers an array of lines.
func TestHelp(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		for _, container := range []string{"CLIENT", "SCRIPT", "PUBSUB"} {
			got := f.dial().do(container + " HELP")
			if !strings.HasPrefix(got, "*") ||
				!strings.Contains(got, "|+"+container+" <subcommand>") {
				t.Errorf("%s: %.100q", container, got)
			}
		}
	})
}

func TestAuthentication(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		c.want("-NOAUTH Authentication required.|-WRONGPASS invalid username-password pair or "+
			"user is disabled.|-WRONGPASS invalid username-password pair or user is "+
			"disabled.|-NOAUTH Authentication required.|+OK|+PONG|", "GET a", "AUTH wrong",
			"AUTH nobody secret", "PING", "AUTH secret",
			"PING")
		c.want("-WRONGPASS invalid username-password pair or user is disabled.|+PONG|+OK|",
			"AUTH wrong", "PING", "AUTH default secret")
		c.want("+RESET|-NOAUTH Authentication required.|", "RESET", "PING")
		d := f.dial()
		d.want("-"+errHelloNoAuth+"|-WRONGPASS invalid username-password pair or user is "+
			"disabled.|-"+errHelloNoAuth+"|",
			"HELLO", "HELLO 3 AUTH default wrong", "HELLO 3")
		got := d.do("HELLO 3 AUTH default secret SETNAME me", "CLIENT GETNAME")
		if !strings.HasPrefix(got, "%7|$6|server|$5|redis|") || !strings.HasSuffix(got, "$2|me|") {
			t.Errorf("got %q", got)
		}
		f.set("requirepass", "")
		f.dial().want("+PONG|", "PING")
	}, "--requirepass", "secret")
}

// A replica says so in HELLO.
func TestHelloRole(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		follow(f, nil)
		if got := f.dial().do("HELLO"); !strings.Contains(got, "|$4|role|$7|replica|") {
			t.Errorf("got %q", got)
		}
	})
}

// A client that is closed by CLIENT KILL, or since all hold too much, while its write is under way
// hears first what became of it. What it has sent behind the write does not run.
func TestKillAnswersWrites(t *testing.T) {
	for _, tt := range []struct {
		outcome error
		reply   string
	}{{nil, ":1|"}, {ErrIndeterminate, "-" + resp.ErrIndeterminate + "|"}} {
		for _, evict := range []bool{false, true} {
			bubble(t, func(t *testing.T, f *fixture) {
				f.shard.do = func(_ context.Context, r *fsm.Request) error {
					time.Sleep(time.Second)
					if tt.outcome != nil {
						return tt.outcome
					}
					return f.shard.apply(r)
				}
				c, other := f.dial(), f.dial()
				c.want("", "INCR n")
				go func() { _, _ = io.WriteString(c.nc, "INCR m\r\n") }()
				if evict {
					f.set("maxmemory-clients", "128kb")
					f.server.client(1).addMemory(256 << 10)
				} else {
					other.want("", "CLIENT KILL ID 1")
				}
				time.Sleep(time.Minute)
				if got := other.take(); !evict && got != ":1|" {
					t.Errorf("CLIENT KILL: %q", got)
				}
				if got := c.take(); got != tt.reply+"<closed>" {
					t.Errorf("evicted %t: %q, want %q", evict, got, tt.reply)
				}
				other.want("$-1|", "GET m")
			})
		}
	}
}

// So does one whose write has run, and whose reply waits for a slow command behind it. Writes that
// were only gathered do not run, and no later reply takes the place of theirs.
func TestKillAnswersWritesThatHaveRun(t *testing.T) {
	const wrong = "-" + resp.ErrWrongPass + "|"
	for _, tt := range []struct {
		lines   []string // AUTH and FCALL_RO wait for a newer map
		replies string
	}{
		{[]string{"INCR n", "AUTH nobody x", "INCR m", "PING"}, ":1|" + wrong},
		{[]string{"INCR n", "CLIENT ID", "INCR m", "MULTI", "FCALL_RO none 0", "EXEC"}, ":1|:1|"},
	} {
		bubble(t, func(t *testing.T, f *fixture) {
			f.addPartner()
			c, other := f.dial(), f.dial()
			c.want("", tt.lines...)
			early := other.do("CLIENT KILL ID 1")
			time.Sleep(newMapWait / 2) // CLIENT KILL polls; it has ended the wait for a newer map
			if got := early + other.take(); got != ":1|" {
				t.Errorf("CLIENT KILL: %q", got)
			}
			if got := c.take(); got != tt.replies+"<closed>" {
				t.Errorf("%q: %q, want %q", tt.lines, got, tt.replies)
			}
			other.want("$1|1|$-1|", "GET n", "GET m")
		})
	}
}

// A client that was killed is in no list, though its goroutine may be busy for a while.
func TestClientListWithoutTheKilled(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		f.dial().want("+PONG|", "PING")
		f.server.client(2).pipeline.writing.Store(writesNoMore)
		if got := idsIn(c.do("CLIENT LIST")); got != "1" {
			t.Errorf("ids %q", got)
		}
	})
}

// CLIENT KILL is a fence: it is answered after the writes of the killed client.
func TestKillWaitsForWrites(t *testing.T) {
	const kill1, kill2 = "CLIENT KILL ID 1\r\n", "CLIENT KILL ID 2\r\n"
	multi := func(lines string) string { return "MULTI\r\n" + lines + "EXEC\r\n" }
	for _, tt := range []struct{ victim, killer, want string }{
		{"INCR n\r\n", kill1 + "GET n\r\n", ":1|$1|1|"},
		{multi("INCR n\r\n"), multi(kill1) + "GET n\r\n", "+OK|+QUEUED|*1|:1|$1|1|"},
		{"INCR n\r\n", "CLIENT KILL TYPE normal SKIPME no\r\n", ":2|<closed>"},
		{"INCR n\r\n" + kill2, "INCR m\r\n" + kill1, ":1|:1|"},
		{multi("INCR n\r\n" + kill2), multi("INCR m\r\n" + kill1), "+OK|+QUEUED|+QUEUED|*2|:1|:1|"},
	} {
		bubble(t, func(t *testing.T, f *fixture) {
			f.shard.do = func(_ context.Context, r *fsm.Request) error {
				if r.Client == 1 {
					time.Sleep(time.Second)
				}
				return f.shard.apply(r)
			}
			victim, killer := f.dial(), f.dial()
			victim.send(tt.victim)
			synctest.Wait()
			killer.send(tt.killer)
			time.Sleep(900 * time.Millisecond)
			early := killer.take()
			time.Sleep(200 * time.Millisecond)
			if got := killer.take(); early != "" || !strings.HasPrefix(got, tt.want) {
				t.Errorf("%q: %q before the write and %q after it", tt.killer, early, got)
			}
		})
	}
}

// A write that gets no outcome delays CLIENT KILL only for a limited time.
func TestKillOfAStuckWrite(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		hold := make(chan struct{})
		defer close(hold)
		f.shard.do = func(context.Context, *fsm.Request) error {
			<-hold
			return ErrIndeterminate
		}
		victim, killer := f.dial(), f.dial()
		victim.want("", "INCR n")
		killer.want("", "CLIENT KILL ID 1")
		time.Sleep(6 * time.Second)
		if got := killer.take(); got != ":1|" {
			t.Errorf("got %q", got)
		}
	})
}
