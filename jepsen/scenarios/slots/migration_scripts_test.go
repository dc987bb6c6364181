package slots

import (
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
)

// A migration without any fault costs a script a pause and a redirection, like any other write.
func TestMigrationOnlyRedirectsScripts(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.DelayLinks(c)
		stop := make(chan struct{})
		var all sync.WaitGroup
		for i := range 8 {
			words := [][]string{{"INCR", "06S"},
				{"EVAL", simtest.IncrScript, "1", "06S"}}[i%2]
			all.Go(func() {
				for at := 0; ; {
					select {
					case <-stop:
						return
					case <-time.After(time.Duration(i+1) * 370 * time.Microsecond):
					}
					r := c.Call(at, words...)
					if _, moved := client.Moved(r); moved {
						at = 1 - at
					} else if r.Err != nil {
						t.Error(words[0], r.Err)
					}
				}
			})
		}
		for range 10 {
			time.Sleep(100 * time.Millisecond) // the clients find the owner
			simtest.AwaitMigration(t, c, simtest.Migrate(t, c))
		}
		close(stop)
		all.Wait()
	})
}
