package access

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"testing"

	"github.com/redoubtdb/redoubt/slotmap"
)

const someNodes = `a1 ::1:7000@17000,name master,fail - 0 0 1 disconnected 0-99 300 [5->-b1]
a2 192.0.2.1:7001@17001 myself,slave a1 0 0 1 connected
`

func TestParseMembers(t *testing.T) {
	all, err := ParseMembers(someNodes)
	if err != nil || len(all) != 2 {
		t.Fatal(all, err)
	}
	if m := all[0]; m.Addr != "[::1]:7000" || !m.Failed || m.Myself || m.Master != "" ||
		slotmap.FormatRanges(m.Slots) != "0-99,300" {
		t.Errorf("the master is %+v", m)
	}
	if m := all[1]; m.Port != 7001 || m.Failed || !m.Myself || m.Master != "a1" {
		t.Errorf("the replica is %+v", m)
	}
}

// A node that refuses the program's certificate is not lost.
func TestAlertIsAnAnswer(t *testing.T) {
	near, far := net.Pipe()
	defer near.Close()
	go func() { _ = tls.Server(far, &tls.Config{}).Handshake() }() // it has no certificate
	if err := tls.Client(near, &tls.Config{ServerName: "node"}).Handshake(); err == nil ||
		IsSilent(err) {
		t.Errorf("the handshake ends with %v", err)
	}
	if !IsSilent(&net.OpError{Op: "dial"}) {
		t.Error("a failed dial counts as an answer")
	}
}

// A port that was mistyped must not name a node by its ID: remove deletes what it finds.
func TestNodeByPortOrID(t *testing.T) {
	all := []Member{{ID: "70aa17cbccdb", Port: 7001}, {ID: "7000ffaa1234", Port: 7002},
		{ID: "abcdef01", Addr: "a:7003", Port: 7003}, {ID: "abcdef02", Addr: "b:7003", Port: 7003}}
	for name, want := range map[string]int{
		"7001": 7001, "70aa17": 7001, "7000ffaa": 7002, "7": 0, "700": 0, "7000": 0, "70aa18": 0,
		"7003": 0, "abcdef": 0, "b:7003": 7003, "abcdef01": 7003,
	} {
		m, err := Find(all, name)
		if m.Port != want || (err == nil) != (want != 0) {
			t.Errorf("%s: port %d, %v", name, m.Port, err)
		}
	}
}

func TestWrongPasswordEndsTheWaiting(t *testing.T) {
	calls := 0
	err := Poll(t.Context(), func() error { calls++; return fmt.Errorf("node 0: %w", ErrPassword) })
	if !errors.Is(err, ErrPassword) || calls != 1 {
		t.Errorf("%v after %d calls", err, calls)
	}
}

func TestParseAddr(t *testing.T) {
	for text, want := range map[string]string{
		"a:1": "a:1", " a:01": "a:1", ":7000": "127.0.0.1:7000", "::1:7000": "[::1]:7000",
		"[::1]:7000": "[::1]:7000", "a": "", "7000": "", "a:": "", "a:0": "", "a:65536": "",
		"a:http": "", "2001:db8::11": "", "redis://a:1": "", "u@a:1": "", "": "",
	} {
		if got, err := ParseAddr(text); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
}

// An address that is accepted stays the same when it is read again.
func FuzzParseAddr(f *testing.F) {
	f.Add("::1:7000")
	f.Add("node.example:7000")
	f.Fuzz(func(t *testing.T, text string) {
		if addr, err := ParseAddr(text); err == nil {
			if again, err := ParseAddr(addr); again != addr {
				t.Errorf("%q is %q, and then %q, %v", text, addr, again, err)
			}
		}
	})
}
