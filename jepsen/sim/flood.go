package sim

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

const (
	floodClients = 4
	floodPause   = time.Millisecond // between two writes of a client
	bulkKeys     = 4
	bulkBytes    = 256 << 10
	bulkPause    = 40 * time.Millisecond
)

// shortSpace is enough for writes, and too little for a snapshot with all large values.
const shortSpace = bulkKeys * bulkBytes / 2

// Flood adds clients that count up, for a time, in the slot of a hash tag.
func (l *Load) Flood(tag string, d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for range floodClients {
		t := &tally{counter: fmt.Sprintf("counter:%d%s", len(l.tally), tag)}
		l.tally = append(l.tally, t)
		l.repeat(d, floodPause, func(c *client.Cluster, _ int) { l.countUp(c, t) })
	}
}

// Bulk adds a client that writes large values, for a time, in the slot of a hash tag. They expire,
// so that later snapshots are cheap again. Only the comparison of members checks them.
func (l *Load) Bulk(tag string, d time.Duration) {
	value := strings.Repeat("x", bulkBytes)
	l.repeat(d, bulkPause, func(c *client.Cluster, n int) {
		c.Do(context.Background(), "SET", fmt.Sprintf("bulk:%d%s", n%bulkKeys, tag), value, "EX",
			"8")
	})
}

// repeat starts a client that writes with pauses, until d has passed.
func (l *Load) repeat(d, pause time.Duration, write func(c *client.Cluster, n int)) {
	c := client.NewCluster(l.cluster.Dial, l.cluster.Formed(), RequestTimeout)
	end := time.Now().Add(d)
	l.wg.Go(func() {
		defer c.Close()
		for n := 0; time.Now().Before(end); n++ {
			write(c, n)
			time.Sleep(pause)
		}
	})
}
