package data

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
)

// A failover comes between WATCH and EXEC. The former master redirects the transaction. If it is
// the master again, it runs the transaction only if it knows that the key has not changed.
func TestWatchAcrossFailover(t *testing.T) {
	const first, second = 0, 1
	for _, tt := range []struct {
		name, watched string   // k exists, {k}new does not
		meanwhile     []string // at the second master
		back          bool
		want          string
	}{
		{"away", "k", nil, false, "MOVED"},
		{"unchanged", "k", nil, true, "[OK]"},
		{"another key changed", "k", []string{"SET {k}other 1"}, true, "[OK]"},
		{"changed", "k", []string{"SET k 2"}, true, "null"},
		{"changed back", "k", []string{"SET k 2", "SET k 1"}, true, "null"},
		{"deleted", "k", []string{"DEL k"}, true, "null"},
		{"created", "{k}new", []string{"SET {k}new 1"}, true, "null"},
		{"created and deleted", "{k}new", []string{"SET {k}new 1", "DEL {k}new"}, true, "null"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
				conn, err := client.Open(t.Context(), c.Dial, c.Addr(first), time.Minute)
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				for _, line := range []string{"SET k 1", "WATCH " + tt.watched, "MULTI",
					"SET {k}ran 1"} {
					if r := conn.Do(strings.Fields(line)...); r.Err != nil {
						t.Fatalf("%s: %v", line, r.Err)
					}
				}
				simtest.FailOverTo(t, c, second)
				for _, line := range tt.meanwhile {
					simtest.Do(t, c, second, strings.Fields(line)...)
				}
				if tt.back {
					simtest.FailOverTo(t, c, first)
				}
				r := conn.Do("EXEC")
				got := fmt.Sprint(r.Value)
				if r.Err != nil {
					got = r.Err.Error()
				} else if r.Nil() {
					got = "null"
				}
				ran := simtest.Do(t, c, c.Master(0), "EXISTS", "{k}ran") == "1"
				if !strings.HasPrefix(got, tt.want) || ran != (tt.want == "[OK]") {
					t.Errorf("EXEC answers %s, want %s; it has written: %v", got, tt.want, ran)
				}
			})
		})
	}
}
