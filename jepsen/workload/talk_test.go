package workload

import (
	"context"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// answeredWith sends commands to a node that answers with the given lines, and then ends.
func answeredWith(t *testing.T, commands [][]string, lines string) []client.Reply {
	conn, err := client.Open(t.Context(), func(context.Context, string) (net.Conn, error) {
		conn, node := net.Pipe()
		go func() {
			_, _ = node.Read(make([]byte, 4096))
			_, _ = io.WriteString(node, strings.ReplaceAll(lines, " ", "\r\n"))
			_ = node.Close()
		}()
		return conn, nil
	}, "node", time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	return conn.Pipeline(commands...)
}

// talkFrom returns a talk whose first commands begin with the given words.
func talkFrom(first ...string) talk {
	for chance := rand.New(rand.NewPCG(1, 1)); ; {
		t := newTalk("k", chance)
		if slices.EqualFunc(t.commands[:len(first)], first, func(words []string, s string) bool {
			return strings.HasPrefix(strings.Join(words, " "), s)
		}) {
			return t
		}
	}
}

func TestShapesOfReplies(t *testing.T) {
	get, exec := talkFrom("GET"), talkFrom("MULTI", "GET")
	big, half := talkFrom("EVAL return string.rep"), strings.Repeat("k", bigBytes/2)
	for _, c := range []struct {
		about string
		talk  talk
		lines string
		right bool
	}{
		{"a value", get, "$1 7 ", true},
		{"a refusal", get, "-CLUSTERDOWN ", true},
		{"a number for a value", get, ":7 ", false},
		{"the wrong nothing", get, "*-1 ", false},
		{"an unknown command runs", talkFrom("NOSUCH"), "+OK ", false},
		{"a transaction", exec, "+OK +QUEUED +QUEUED *2 $-1 :1 ", true},
		{"one on a list", exec, "+OK +QUEUED +QUEUED *2 -WRONGTYPE -WRONGTYPE ", true},
		{"it lacks a reply", exec, "+OK +QUEUED +QUEUED *1 $-1 ", false},
		{"its command runs at once", exec, "+OK $-1 ", false},
		{"a big reply", big, "$102400 " + half + half + " ", true},
		{"the connection ends within it", big, "$102400 " + half, true},
		{"a byte of it is wrong", big, "$102400 " + half + "x" + half[1:] + " ", false},
		{"another reply stands in it", big, "$102400 " + half + ":1 " + half + " ", false},
	} {
		_, wrong := c.talk.read(answeredWith(t, c.talk.commands, c.lines))
		if (wrong == nil) != c.right {
			t.Errorf("%s: %v", c.about, wrong)
		}
	}
}
