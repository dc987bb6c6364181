package target

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/persistence/rdb"
)

// A target may be Redis or Valkey. Their RESTORE takes other payloads, and their nodes share
// neither functions nor users.

// identify sets Server to what all masters take. Those that do not tell count as Redoubt.
func (t *Cluster) identify(ctx context.Context) error {
	for _, addr := range t.masterAddrs() {
		reply, err := t.access.Call(ctx, addr, "INFO", "server")
		if err != nil {
			continue // Serves tells of a master that is down
		}
		server, err := serverOf(reply.String())
		switch {
		case err != nil:
			return fmt.Errorf("the server at %s: %w", addr, err)
		case server == rdb.Redoubt:
			return nil
		case t.Server == rdb.Redoubt || t.Server == server:
			t.Server = server
		default: // the two ways of letting fields expire have nothing in common
			t.Server = min(t.Server, server, rdb.Redis72)
		}
		reply, _ = t.access.Call(ctx, addr, "INFO", "replication")
		if access.InfoField(reply.String(), "role") == "slave" && len(t.Nodes()) == 1 {
			return fmt.Errorf("the server at %s is a replica: name its master", addr)
		}
	}
	return nil
}

// serverOf reads the section server of INFO.
func serverOf(info string) (rdb.Server, error) {
	redis, valkey := access.InfoField(info, "redis_version"), access.InfoField(info, "valkey_version")
	switch {
	case redis == "" || access.InfoField(info, "redoubt_version") != "":
		return rdb.Redoubt, nil
	case isAtLeast(valkey, 9, 0):
		return rdb.Valkey9, nil
	case isAtLeast(redis, 7, 4) && valkey == "":
		return rdb.Redis74, nil
	case isAtLeast(redis, 7, 2):
		return rdb.Redis72, nil
	case isAtLeast(redis, 7, 0):
		return rdb.Redis70, nil
	}
	return 0, fmt.Errorf("it is Redis %q, and keys can be written only into 7.0 or later", redis)
}

func isAtLeast(version string, least ...int) bool {
	var numbers []int
	for text := range strings.SplitSeq(version, ".") {
		n, _ := strconv.Atoi(text)
		numbers = append(numbers, n)
	}
	return slices.Compare(numbers, least) >= 0
}

// IsRedis reports whether the target is Redis or Valkey.
func (t *Cluster) IsRedis() bool { return t.Server != rdb.Redoubt }

func (t *Cluster) masterAddrs() []string {
	masters := t.Masters(AllSlots)
	delete(masters, "")
	return slices.Sorted(maps.Keys(masters))
}

// tellMasters is Ask for a command that each master of Redis needs, and one node of Redoubt.
// harmless says which errors count as success.
func (t *Cluster) tellMasters(ctx context.Context, harmless func(error) bool, w ...string) error {
	return t.tell(ctx, t.masterAddrs(), harmless, w)
}

// TellNodes is Ask for a command that each node of Redis needs, and one node of Redoubt.
func (t *Cluster) TellNodes(ctx context.Context, words ...string) error {
	t.mu.Lock()
	members := t.members
	t.mu.Unlock()
	return t.tell(ctx, members, func(error) bool { return false }, words)
}

func (t *Cluster) tell(
	ctx context.Context, addrs []string, harmless func(error) bool, words []string,
) error {
	if !t.IsRedis() {
		if _, err := t.Ask(ctx, words...); err != nil && !harmless(err) {
			return err
		}
		return nil
	}
	for _, addr := range addrs {
		if _, err := t.access.Call(ctx, addr, words...); err != nil && !harmless(err) {
			return fmt.Errorf("the server at %s: %w", addr, err)
		}
	}
	return nil
}

// Lacks returns the type of a value that the target cannot hold, for a message; or "".
func (t *Cluster) Lacks(v *rdb.Value) string {
	switch latest := t.Server.LatestFieldMs(); {
	case v.FieldsMs <= latest:
		return ""
	case latest == 0:
		return "hash with fields that expire, which needs Redis 7.4 or Valkey 9"
	}
	return "hash with a field that expires too late"
}
