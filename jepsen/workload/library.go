package workload

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/resp/client"
)

// GoRedis is the workload that uses go-redis, as applications do. The library follows redirects,
// keeps its own map of the slots, and repeats commands by itself. So the workload has only commands
// that may run twice, and every error counts as an unknown outcome.
const GoRedis = "go-redis"

// UsesLibrary reports whether the clients of a workload are those of go-redis.
func UsesLibrary(name string) bool { return name == GoRedis || name == Pipelines }

// newLibrary returns a client of go-redis that is set up as docs/operations.md advises. By default
// it may keep to a dead master, or to the map of a node that was reset, for a minute; with
// redis-server too. Of standalone ports it is told, each second anew, that one has all slots.
func newLibrary(o Options) *redis.ClusterClient {
	logging.Disable() // it would log each node that is down
	if o.Standalone != nil {
		o.Dial, o.Addrs, o.Alone = o.Standalone.Dial, o.Standalone.Addrs, true
	}
	options := &redis.ClusterOptions{
		Addrs: o.Addrs,
		Dialer: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return o.Dial(ctx, addr)
		},
		ClusterStateReloadInterval: time.Second,
	}
	if o.Alone {
		options.ClusterSlots = func(context.Context) ([]redis.ClusterSlot, error) {
			one := redis.ClusterNode{Addr: o.Addrs[rand.IntN(len(o.Addrs))]}
			return []redis.ClusterSlot{{End: 16383, Nodes: []redis.ClusterNode{one}}}, nil
		}
	}
	library := redis.NewClusterClient(options)
	library.OnNewNode(func(node *redis.Client) { node.AddHook(breakHook{}) })
	return library
}

// askLibrary runs a step on a set, and completes it.
func askLibrary(ctx context.Context, library *redis.ClusterClient, s *check.Step) client.Reply {
	var err error
	if s.Do == check.Add {
		err = library.SAdd(ctx, s.Key, s.Value).Err()
	} else {
		members := library.SMembers(ctx, s.Key)
		err = errors.Join(members.Err(), members.ScanSlice(&s.Values))
		slices.Sort(s.Values)
	}
	if err != nil {
		return client.Reply{Outcome: client.Unknown, Err: err}
	}
	return client.Reply{Outcome: client.Done}
}
