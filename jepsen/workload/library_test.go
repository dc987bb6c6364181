package workload

import (
	"context"
	"net"
	"strconv"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/resp/client"
)

// go-redis takes its map from a redis-server without slots. The workload goes on soon after that
// server has got them, not a minute later.
func TestLibraryReloadsAnEmptyMap(t *testing.T) {
	node := redis.StartNode(t)
	library := newLibrary(Options{
		Addrs: []string{"127.0.0.1:" + strconv.Itoa(node.Port)},
		Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		},
	})
	defer library.Close()
	add := func() client.Reply {
		return askLibrary(t.Context(), library, &check.Step{Do: check.Add, Key: "a", Value: 1})
	}
	if err := add().Err; err == nil || err.Error() != "redis: cluster has no nodes" {
		t.Fatalf("without slots the answer is %v", err)
	}
	node.Ask("CLUSTER", "ADDSLOTSRANGE", "0", "16383")
	for end := time.Now().Add(30 * time.Second); add().Err != nil; time.Sleep(refusedPause) {
		if time.Now().After(end) {
			t.Fatal("the library keeps its empty map")
		}
	}
}
