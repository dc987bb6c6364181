package shardgroup

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
)

// However many clients read, a few reads of a length run at once: a member whose processors are
// busy with a hundred of them is silent for too long. Shorter ones do not wait for longer ones.
func TestReadsAreLimited(t *testing.T) {
	for length, line := range map[fsm.Length]string{
		fsm.ShortRead: "SMEMBERS few", fsm.LongRead: "SMEMBERS many",
	} {
		inBubble(t, "a", func(t *testing.T, g *trio) {
			l := g.leader()
			for _, write := range []string{"SADD few 1", "SADD many" + members(20_000)} {
				if out, err := g.do(write); err != nil || out[0] != ':' {
					t.Fatalf("%.100q, %v", out, err)
				}
			}
			read := func(ctx context.Context, line string) chan error {
				op, w, done := g.op(line), new(resp.Writer), make(chan error, 1)
				go func() { done <- l.Read(ctx, &op, w) }()
				synctest.Wait()
				return done
			}
			reads, most := &l.processors[length], max(runtime.GOMAXPROCS(0), 2)
			for range most {
				reads.Take(t.Context(), nil)
			}
			ctx, cancel := context.WithCancel(t.Context())
			gone, second := read(ctx, line), read(t.Context(), line)
			if len(gone)+len(second) > 0 {
				t.Fatalf("%s: %d reads have ended beside %d others", line, len(gone)+len(second), most)
			}
			if length == fsm.LongRead {
				if err := <-read(t.Context(), "SMEMBERS few"); err != nil {
					t.Errorf("a short read beside long ones: %v", err)
				}
			}
			cancel()
			if err := <-gone; !errors.Is(err, ErrBusy) {
				t.Errorf("%s: the client is gone: %v", line, err)
			}
			reads.Free()
			if err := <-second; err != nil {
				t.Errorf("%s: a processor is free: %v", line, err)
			}
		})
	}
}

func members(n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, " %d", i)
	}
	return b.String()
}
