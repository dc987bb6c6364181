package server

import (
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/redoubtdb/redoubt/jepsen/redis"
)

// The files of testdata/sessions are conversations of clients with a server that owns all slots.
// Each was recorded from redis-server 7.4.7 in cluster mode, with one database; "go test -run
// TestSessionsOfRedis -rewrite" records them anew. Those of testdata/alone are of a redis-server
// that is in no cluster: it has databases, and does not mind keys of several slots.
//
// Those of testdata/newer no redis-server 7.4 knows: they follow the documentation of its
// successors.
//
//	send [conn=<name>]
//	<commands, sent in one piece>
//	----
//	<the replies, line ends as they are>
//
//	receive [conn=<name>]
//	----
//	<what comes later, since the client waited for it>
const (
	sessionFiles = "testdata/sessions"
	aloneFiles   = "testdata/alone"
	newerFiles   = "testdata/newer"
)

// talker sends a piece and returns what comes back; want is what the file has.
type talker func(piece, want string) string

// runSessions runs one file, opening connections as the file names them.
func runSessions(t *testing.T, path string, open func() talker) {
	conns := map[string]talker{}
	datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
		name := "main"
		d.MaybeScanArgs(t, "conn", &name)
		if conns[name] == nil {
			conns[name] = open()
		}
		switch d.Cmd {
		case "send":
			return conns[name](strings.ReplaceAll(d.Input, "\n", "\r\n")+"\r\n", d.Expected)
		case "receive":
			return conns[name]("", d.Expected)
		}
		t.Fatalf("%s: unknown directive %q", d.Pos, d.Cmd)
		return ""
	})
}

// readable makes replies comparable: numbers given out by the server are masked.
func readable(replies string) string {
	replies = strings.ReplaceAll(replies, "\r\n", "\n")
	replies = strings.ReplaceAll(replies, "version\n$6\n"+redis.Version, "version\n$5\n7.4.7")
	replies = idOfHello.ReplaceAllString(replies, "id\n:<id>")
	replies = ageInLog.ReplaceAllString(replies, "age-seconds\n<age>\n")
	replies = clientInLog.ReplaceAllString(replies, "client-info\n<client>\n")
	replies = timeInLog.ReplaceAllString(replies, "$1\n:<time>")
	replies = logged.ReplaceAllString(replies, "*6\n:<id>\n:<time>\n:<value>\n")
	replies = clientLogged.ReplaceAllString(replies, "<client>\n")
	replies = rulesOfACL.ReplaceAllStringFunc(replies, func(rules string) string {
		words := strings.Fields(rules)
		slices.Sort(words[1:])
		return strings.Join(words, " ")
	})
	if replies != "" && !strings.HasSuffix(replies, "\n") {
		replies += "\n"
	}
	return replies
}

var (
	idOfHello    = regexp.MustCompile(`id\n:\d+`)
	timeInLog    = regexp.MustCompile(`(timestamp-[a-z-]+)\n:\d+`)
	ageInLog     = regexp.MustCompile(`age-seconds\n\$\d+\n[0-9.]+\n`)
	rulesOfACL   = regexp.MustCompile(`[+-]@all( [+-][^ \n)]+)+`) // their order is a hash table's
	logged       = regexp.MustCompile(`\*6\n:\d+\n:\d+\n:\d+\n`)
	clientLogged = regexp.MustCompile(`\$\d+\n(127\.0\.0\.1:\d+|pipe)\n`)
	clientInLog  = regexp.MustCompile(`client-info\n\$\d+\nid=.*\n`)
)

func TestSessions(t *testing.T) { replaySessions(t, sessionFiles, "--databases", "1") }
func TestSessionsAlone(t *testing.T) {
	replaySessions(t, aloneFiles, "--cluster-allow-cross-slot", "yes")
}

func TestSessionsNewer(t *testing.T) {
	replaySessions(t, newerFiles, "--databases", "1", "--availability-zone", "zone-a")
}

func replaySessions(t *testing.T, files string, options ...string) {
	datadriven.Walk(t, files, func(t *testing.T, path string) {
		synctest.Test(t, func(t *testing.T) {
			f := newScriptFixture(t, options...)
			defer f.close()
			runSessions(t, path, func() talker {
				c := f.dial()
				return func(piece, _ string) string {
					if piece == "" {
						time.Sleep(2 * time.Second)
					}
					c.send(piece)
					reply := c.raw()
					if reply == "" { // FCALL waits for functions that another node may have loaded
						time.Sleep(2 * newMapWait)
						reply = c.raw()
					}
					return readable(reply)
				}
			})
		})
	})
}

// TestSessionsOfRedis checks that the files say what a real redis-server says.
func TestSessionsOfRedis(t *testing.T) {
	addr, older := redis.Redis7.StartCluster(t).Addr, redis.StartCluster(t).Addr
	compareSessions(t, sessionFiles, addr, map[string][]string{
		// In these files a reply may be that of Redis 7.0, which docs/divergence.md declares.
		"acl.txt":              {addr, older}, // how users are shown, and a wrong AUTH in a pipeline
		"connection.txt":       {addr, older}, // such an AUTH, which 7.4.7 does not answer
		"blocking_streams.txt": {addr, older}, // a reader is woken for one of its streams
		"functions.txt":        {older},       // 7.4.7 does not survive it
	})
	compareSessions(t, aloneFiles, redis.Redis7.StartAlone(t).Addr, nil)
}

// compareSessions plays the files to the server at addr, or to those that others has for a file.
// Then one of them must give each reply.
func compareSessions(t *testing.T, files, addr string, others map[string][]string) {
	datadriven.Walk(t, files, func(t *testing.T, path string) {
		addrs := others[filepath.Base(path)]
		if addrs == nil {
			addrs = []string{addr}
		}
		for _, addr := range addrs {
			dialRedis(t, addr)("FLUSHALL\r\nSCRIPT FLUSH\r\n", "+OK\n+OK\n")
		}
		runSessions(t, path, func() talker {
			var talkers []talker
			for _, addr := range addrs {
				talkers = append(talkers, dialRedis(t, addr))
			}
			return func(piece, want string) string {
				var replies []string
				for _, talk := range talkers {
					replies = append(replies, talk(piece, want))
				}
				return replies[max(slices.Index(replies, want), 0)]
			}
		})
	})
}

// Patience with a real server.
const (
	redisReplySeconds = 2
	// a reply that differs from what is wanted is over after so long a silence
	redisQuietMilli = 150
)

func dialRedis(t *testing.T, addr string) talker {
	t.Helper()
	say := sayToRedis(t, addr)
	return func(piece, want string) string {
		silent := false // nothing came for a while: that shows when a client waits
		return say(piece, func(got string) bool {
			whole := got == want && (want != "" || silent)
			silent = true
			return whole
		})
	}
}

// sayToRedis connects; what is said is answered as soon as the reply is whole, or nothing more
// comes.
func sayToRedis(t *testing.T, addr string) func(piece string, whole func(string) bool) string {
	t.Helper()
	nc, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = nc.Close() })
	return func(piece string, whole func(string) bool) string {
		_, _ = nc.Write([]byte(piece))
		return readUntil(nc, whole)
	}
}

func readUntil(nc net.Conn, whole func(string) bool) string {
	var got []byte
	buf := make([]byte, 64<<10)
	end := time.Now().Add(redisReplySeconds * time.Second)
	for time.Now().Before(end) && !whole(readable(string(got))) {
		_ = nc.SetReadDeadline(time.Now().Add(redisQuietMilli * time.Millisecond))
		n, err := nc.Read(buf)
		got = append(got, buf[:n]...)
		if err != nil && !os.IsTimeout(err) {
			return readable(string(got) + "<closed>")
		}
		if err != nil && len(got) > 0 {
			break
		}
	}
	return readable(string(got))
}
