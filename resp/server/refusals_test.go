package server

import (
	"context"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

const tryAgain = "-" + resp.ErrTryAgain + "|"

// notRun is the reply that takes the place of a refusal.
func notRun(refusal string) string { return "-" + resp.NotRunFor(refusal) + "|" }

// shutGate makes the group refuse the slot of the key "shut" when it applies an entry.
func (f *fixture) shutGate() {
	slot := slotmap.KeySlot([]byte("shut"))
	f.shard.gate(f.t, fsm.GateChange{From: slot, To: slot, Gate: fsm.GateNone, Epoch: 2})
}

// A library that gets a refusal may send the whole pipeline again, so it gets one only if nothing
// of the pipeline has run.
func TestRefusalsInPipelines(t *testing.T) {
	plain := notRun(resp.ErrTryAgain)
	const aborted = "-" + resp.ErrExecAbort + "|"
	for _, tt := range []struct{ lines, want string }{
		{"INCR shut", tryAgain},
		{"GET shut", tryAgain},
		{"INCR shut|GET shut|INCR shut", tryAgain + tryAgain + tryAgain},
		{"ASKING|INCR shut", "+OK|" + tryAgain},
		{"MULTI|INCR shut|EXEC", "+OK|+QUEUED|" + tryAgain},
		{"INCR shut|INCR n", plain + ":1|"},
		{"GET shut|INCR n", plain + ":1|"},
		{"INCR n|INCR shut", ":1|" + plain},
		{"INCR shut|PUBLISH c m", plain + ":0|"},
		{"INCR shut|BLPOP l 0", plain},
		{"RPUSH l x|BLPOP shut 0", ":1|" + plain},
		{"INCR shut|EVAL x 1 n", plain + "$6|eval x|"},
		{"MULTI|INCR shut|EXEC|INCR n", "+OK|+QUEUED|" + plain + ":1|"},
		{"INCR shut|MULTI|INCR n|EXEC", plain + "+OK|+QUEUED|*1|:1|"},
		{"INCR shut|CLIENT REPLY SKIP|INCR n", plain},
		{"INCR shut|CLIENT REPLY OFF|INCR n", plain},
		{"INCR shut|MULTI|EXEC|MULTI|NOSUCH|EXEC", plain + "+OK|*0|+OK|" +
			"-ERR unknown command 'NOSUCH', with args beginning with: |" + aborted},
	} {
		t.Run(tt.lines, func(t *testing.T) {
			bubble(t, func(_ *testing.T, f *fixture) {
				f.shutGate()
				c := f.dial()
				c.want(":1|", "INCR before") // an earlier pipeline does not count
				c.want(tt.want, strings.Split(tt.lines, "|")...)
			})
		})
	}
}

// The slot of the first command is in a hand-over that does not end. The second command arrives
// while the first one waits.
func TestRefusalBeforeUnreadInput(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.addPartner()
		slot := slotmap.KeySlot([]byte("moving"))
		slots := []slotmap.Range{{Start: slot, End: slot}}
		f.topology.change(t, slotmap.BeginHandoff(slots, groupOther))
		c := f.dial()
		c.send("INCR moving\r\n")
		time.Sleep(masterLimit / 2)
		c.send("INCR n\r\n")
		time.Sleep(masterLimit)
		if got, want := c.take(), notRun(resp.ErrTryAgain)+":1|"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		c.want("+OK|"+tryAgain+"-"+resp.ErrExecAbort+"|", "MULTI", "INCR moving", "EXEC")
	})
}

// Wherever a pipeline is cut into two reads, the replies are the same.
func TestRefusalsInSeveralReads(t *testing.T) {
	for text, want := range map[string]string{
		"INCR shut\r\nSET n 1\r\n":       notRun(resp.ErrTryAgain) + "+OK|",
		"INCR shut\r\nINCR shut\r\n":     tryAgain + tryAgain,
		"MULTI\r\nINCR shut\r\nEXEC\r\n": "+OK|+QUEUED|" + tryAgain,
	} {
		bubble(t, func(t *testing.T, f *fixture) {
			f.shutGate()
			c := f.dial()
			for cut := 1; cut < len(text); cut++ {
				c.send(text[:cut])
				time.Sleep(refusalQuiet / 2)
				c.send(text[cut:])
				if got := c.take(); got != want {
					t.Errorf("%q, then %q:\n got %q\nwant %q", text[:cut], text[cut:], got, want)
				}
			}
		})
	}
}

// Replies that have left count, if more of their pipeline had arrived or may have.
func TestRefusalAfterRepliesHaveLeft(t *testing.T) {
	filling := "SET n " + strings.Repeat("x", minReadBufferBytes-len("SET n \r\n")) + "\r\n"
	for _, pieces := range [][2]string{
		{"SET n 1\r\nINCR sh", "ut\r\n"},
		{filling + "INCR shut\r\n", ""},
	} {
		bubble(t, func(t *testing.T, f *fixture) {
			f.shutGate()
			c := f.dial()
			c.send(pieces[0])
			time.Sleep(time.Second)
			c.send(pieces[1])
			if got, want := c.take(), "+OK|"+notRun(resp.ErrTryAgain); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
			c.want(tryAgain, "INCR shut")
		})
	}
}

// A pipeline that takes several turns and reads keeps its refusals, unless they are too many to
// hold back.
func TestLongPipelineOfRefusals(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.shutGate()
		c, reads := f.dial(), slices.Repeat([]string{"GET shut"}, 5*maxDirect)
		c.want(strings.Repeat(tryAgain, len(reads)), reads...)
		for i, n := range []int{len(reads), 2 * maxRoundReplyBytes / len(tryAgain)} {
			got := c.do(append(slices.Repeat(reads[:1], n), "INCR n")...)
			if got != strings.Repeat(notRun(resp.ErrTryAgain), n)+[]string{":1|", ":2|"}[i] {
				t.Errorf("%d reads and a write: %d times TRYAGAIN", n, strings.Count(got, tryAgain))
			}
		}
	})
}

// A client that leaves its next command unfinished gets its reply all the same.
func TestRefusalIsNotHeldForEver(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.shutGate()
		c, began := f.dial(), time.Now()
		c.send("INCR shut\r\nINCR")
		if got := c.take(); got != notRun(resp.ErrTryAgain) || time.Since(began) > 2*refusalLimit {
			t.Errorf("got %q after %v", got, time.Since(began))
		}
	})
}

// halfClosed is a connection whose client has sent some text and closed its side.
type halfClosed struct {
	net.Conn
	sent io.Reader
}

func (h *halfClosed) Read(b []byte) (int, error) { return h.sent.Read(b) }

func TestRefusalReachesAClientThatHasClosedItsSide(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		defer f.close()
		f.shutGate()
		near, far := net.Pipe()
		f.listener.conns <- &halfClosed{far, strings.NewReader("INCR shut\r\n")}
		if got, _ := io.ReadAll(near); string(got) != "-"+resp.ErrTryAgain+"\r\n" {
			t.Errorf("got %q", got)
		}
	})
}

// A write of unknown outcome may have run, and replaces the connection's reply buffer.
func TestRefusalBeforeAnUnknownOutcome(t *testing.T) {
	bubble(t, func(_ *testing.T, f *fixture) {
		f.shutGate()
		f.shard.do = func(context.Context, *fsm.Request) error { return io.ErrUnexpectedEOF }
		f.dial().want(notRun(resp.ErrTryAgain)+"-"+resp.ErrIndeterminate+"|", "GET shut", "INCR n")
	})
}

// What a script returns says nothing about whether it has written.
func TestScriptsKeepTheirErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newScriptFixture(t)
		defer f.close()
		f.dial().want(":1|-TRYAGAIN later|", "INCR n", `EVAL "return {err='TRYAGAIN later'}" 1 n`)
	})
}

// A new error with a code on which libraries retry has to be added to resp.IsRefusal.
func TestEveryRefusalIsKnown(t *testing.T) {
	literal := regexp.MustCompile(
		`"((?:TRYAGAIN|CLUSTERDOWN|LOADING|READONLY|MASTERDOWN|NOREPLICAS) [^"]+)"`)
	lineBreak := regexp.MustCompile(`" \+\s+"`) // within a text
	found := 0
	check := func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := os.ReadFile(path)
		for _, m := range literal.FindAllSubmatch(lineBreak.ReplaceAll(source, nil), -1) {
			if found++; !resp.IsRefusal(m[1]) {
				t.Errorf("%s: %q is no refusal", path, m[1])
			}
		}
		return err
	}
	for _, dir := range []string{"resp", "fsm", "shardgroup", "metaraft", "cmd/redoubt-server"} {
		if err := filepath.WalkDir(filepath.Join("..", "..", dir), check); err != nil {
			t.Fatal(err)
		}
	}
	if found == 0 {
		t.Error("no error text was found")
	}
}
