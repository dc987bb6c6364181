package server

import (
	"context"
	"testing"

	"github.com/redoubtdb/redoubt/fsm"
)

func TestPopulateReportsRefusedWrites(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		c.want("+OK|", "DEBUG POPULATE 2")
		f.shard.do = func(_ context.Context, r *fsm.Request) error {
			r.W.Int(1)
			r.W.Error("TRYAGAIN later")
			return nil
		}
		c.want("-TRYAGAIN later|", "DEBUG POPULATE 2")
	}, "--enable-debug-command", "yes")
}
