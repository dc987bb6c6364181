package proc

import (
	"os/exec"
	"strconv"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/client"
)

// Commands that leave the event loop, as PUBLISH does, must not starve the node's other goroutines.
// The one that accepts connections stands for those of Raft here.
func TestPublishersStarveNobody(t *testing.T) {
	const subscribers, lasting, long = 100, 4 * time.Second, 300 * time.Millisecond
	tier.Need(t, "redis-benchmark")
	server := serverBinary(t)
	t.Setenv("GOMAXPROCS", "1")
	c := lone(t, server, "--client-output-buffer-limit", "pubsub 0 0 0")
	for range subscribers {
		conn, err := client.Open(t.Context(), Dial, c.Addr(0), time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conn.Do("SUBSCRIBE", "c")
	}
	load := exec.CommandContext(t.Context(), "redis-benchmark", "-p", strconv.Itoa(c.Port(0)),
		"-l", "-c", "100", "PUBLISH", "c", "m")
	if err := load.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = load.Wait() }) // the context has ended it
	eventually(t, "the load runs", func() bool {
		return c.Info(0, "cmdstat_publish", "INFO", "commandstats") != ""
	})
	var starved time.Duration
	for end := time.Now().Add(lasting); time.Now().Before(end); {
		began := time.Now()
		if r := c.Call(0, "PING"); r.Err != nil {
			t.Fatal(r.Err)
		}
		if took := time.Since(began); took > long {
			starved += took
		}
	}
	if starved > lasting/4 { // a busy machine may cause one long wait
		t.Errorf("waits of more than %v took %v of %v", long, starved, lasting)
	}
}
