package server

import (
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// Those who have the processors may be waiting for the script. So its calls need none, or give up.
func TestScriptCallsWaitWithinBounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newScriptFixture(t)
		defer f.close()
		for range max(runtime.GOMAXPROCS(0), 2) {
			f.server.computing.Take(t.Context(), nil)
			defer f.server.computing.Free()
			f.server.matching.Take(t.Context(), nil)
			defer f.server.matching.Free()
		}
		const relay = `EVAL "return redis.pcall(unpack(ARGV))" 0 `
		c := f.dial()
		c.want("*2|$1|a|:0|", relay+"PUBSUB NUMSUB a")
		c.want(":0|", relay+"CLUSTER COUNTKEYSINSLOT 1")
		c.want(":0|", relay+"SLOWLOG LEN")
		c.want("", relay+"PUBSUB CHANNELS")
		time.Sleep(scriptCallTime)
		if got := c.do("PING"); !strings.HasPrefix(got, "-ERR 'pubsub|channels' has not answered") {
			t.Errorf("got %q", got)
		}
	})
}
