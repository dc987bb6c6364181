package workload

import (
	"context"
	"errors"
	"net"
	"slices"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/jepsen/client"
)

// GoRedis is the workload whose clients are those of applications: the library follows redirects,
// keeps its own map of the slots, and repeats commands as it sees fit. So it has only commands that
// may run twice, and no error says that one did not run.
const GoRedis = "go-redis"

// newLibrary returns a client of go-redis with the settings that it has by itself.
func newLibrary(o Options) *redis.ClusterClient {
	logging.Disable() // it would tell of each node that is down
	return redis.NewClusterClient(&redis.ClusterOptions{
		Addrs: o.Addrs,
		Dialer: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return o.Dial(ctx, addr)
		},
	})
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
