package load

import (
	"cmp"
	"context"
	"fmt"
	"strconv"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/target"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Whether a cluster has the memory for the keys. The estimate is a lower bound of what the server
// counts (fsm/keyspace/account.go), so a restore that would fit is not refused. One that does not
// fit may still begin. It then ends at OOM, or the third pass finds the evicted keys.

// The least that things take in the server besides their names and contents, in bytes.
const (
	keyMemory        = 32
	expiryMemory     = 80
	collectionMemory = 48
	elementMemory    = 26 // in a collection of more than packedElements
	packedElements   = 512
)

// leastMemory returns the least that a key adds to used_memory.
func leastMemory(v rdb.Value) int64 {
	bytes := keyMemory + int64(len(v.Name)) + v.Expanded
	if v.ExpireMs != 0 {
		bytes += expiryMemory
	}
	if v.Kind != rdb.String {
		bytes += collectionMemory
	}
	if v.Kind != rdb.Stream && v.Elements > packedElements {
		bytes += v.Elements * elementMemory
	}
	return bytes
}

// checkRoom returns an error if the keys cannot fit below the maxmemory of some master. It passes
// over a master that does not tell, and a standalone port, which does not tell who has which slots.
func (j *job) checkRoom(ctx context.Context, found *findings) error {
	if j.target.IsRedis() { // the estimate is one of Redoubt's memory
		return nil
	}
	needs := map[string]int64{}
	for slot := range slotmap.SlotsOf(target.AllSlots) {
		if found.memory[slot] > 0 {
			needs[j.target.Owner(slot)] += found.memory[slot]
		}
	}
	for addr, need := range needs {
		reply, err := j.access.Call(ctx, addr, "INFO", "server", "memory")
		info := reply.String()
		most := cmp.Or(access.InfoField(info, "used_memory_limit"), access.InfoField(info, "maxmemory"))
		limit, _ := strconv.ParseInt(most, 10, 64)
		if err != nil || limit == 0 || access.InfoField(info, "redis_mode") != "cluster" {
			continue
		}
		if !j.replace && !j.keep { // otherwise what it has may be the same keys
			used, _ := strconv.ParseInt(access.InfoField(info, "used_memory"), 10, 64)
			need += used
		}
		if need > limit {
			return fmt.Errorf("the master at %s would need at least %s, and its maxmemory is %s: "+
				"raise that (or the container's limit) on all nodes of its group, or add masters",
				addr, show.Bytes(need), show.Bytes(limit))
		}
	}
	return ctx.Err()
}
