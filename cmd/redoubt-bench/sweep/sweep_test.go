package sweep

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/tidwall/resp"
)

// TestEveryCommandHasACase fails for a new command that takes arguments: add a line to cases.txt.
func TestEveryCommandHasACase(t *testing.T) {
	cases, err := Cases()
	if err != nil {
		t.Fatal(err)
	}
	seen := map[string]bool{}
	for _, c := range cases {
		if seen[c.Title] {
			t.Errorf("two cases are called %q", c.Title)
		}
		seen[c.Title] = true
	}
	for _, title := range []string{"TIME", "CLIENT ID", "HLEN hash, small", "HLEN hash, large"} {
		if !seen[title] {
			t.Errorf("no case is called %q", title)
		}
	}
}

func TestBadCasesAreRefused(t *testing.T) {
	for text, want := range map[string]string{
		strings.Replace(casesText, "\nHLEN $hash", "", 1): "no case of [HLEN]",

		"GET $nothing":        "there is no $nothing",
		"GIVE $key":           "is no command",
		"GET $key | twice":    "no clause",
		"GET $key | beside 2": "is no command",
		`ECHO "open`:          "invalid syntax",
	} {
		if _, err := readCases(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.30q: %v, want %q", text, err, want)
		}
	}
}

func TestInputsFollowTheSeed(t *testing.T) {
	text := func(seed uint64) string {
		words := strings.Fields("A $value ; [ B $j $word ; ]")
		return fmt.Sprint(newInputs(small, seed).commands(words))
	}
	first, again, other := text(1), text(1), text(2)
	if first != again || first == other || strings.Count(first, "[B ") != small.elements {
		t.Errorf("seed 1 gives %s and %s, and seed 2 %s", first, again, other)
	}
}

// standIn answers GET with the given reply, and all else with OK. It runs in this process.
func standIn(name, reply string) Server {
	return Server{Name: name, Pid: os.Getpid(), Dial: func(context.Context) (net.Conn, error) {
		near, far := net.Pipe()
		go func() {
			for rd := resp.NewReader(far); ; {
				request, _, err := rd.ReadValue()
				if err != nil {
					return
				}
				answer := "+OK\r\n"
				if request.Array()[0].String() == "GET" {
					answer = reply
				}
				_, _ = io.WriteString(far, answer) // the next read fails too
			}
		}()
		return near, nil
	}}
}

// TestOnlyWorkIsMeasured: a server that refuses an operation, or finds nothing to do, is quick.
func TestOnlyWorkIsMeasured(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("the clock of another process is read as on Linux")
	}
	const good = "$1\r\nx\r\n"
	for _, c := range []struct{ first, second, ours, rival, failure string }{
		{good, good, good, "first", ""},
		{"-ERR unknown\r\n", good, good, "second", ""},
		{"-ERR unknown\r\n", ":0\r\n", good, "", "no rival runs it"},
		{good, good, "$-1\r\n", "", "ours: " + errNoWork.Error()},
		{good, good, "*2\r\n:0\r\n-ERR inside\r\n", "", "ours: ERR inside"},
	} {
		w := Way{
			Ours:   []Server{standIn("ours", c.ours)},
			Rivals: []Server{standIn("first", c.first), standIn("second", c.second)},
		}
		get := Case{size: small, measured: template{"GET", "$key"}}
		r := Options{Rounds: 1, Scale: 0.01}.Measure(t.Context(), w, get)
		if r.Rival != c.rival || (r.Err == nil) != (c.failure == "") ||
			!strings.Contains(fmt.Sprint(r.Err), c.failure) {
			t.Errorf("%q: %+v", c, r)
		}
	}
}

func TestNonsenseIsNoReply(t *testing.T) {
	for _, text := range []string{"\r\n", "$x\r\n"} {
		c := &conn{rd: bufio.NewReader(bytes.NewBufferString(text))}
		if err := c.read(true); !errors.Is(err, errNonsense) {
			t.Errorf("%q: %v", text, err)
		}
	}
}
