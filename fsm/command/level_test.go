package command

import (
	"slices"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/slotmap"
)

// firstLevelCommands are those of the last build without levels. The list never grows.
const firstLevelCommands = `
append copy dbsize decr decrby del dump exists expire expireat expiretime flushall flushdb get
getdel getex getrange getset hdel hexists hget hgetall hincrby hincrbyfloat hkeys hlen hmget
hmset hrandfield hscan hset hsetnx hstrlen hvals incr incrby incrbyfloat keys lindex linsert
llen lmove lmpop lpop lpos lpush lpushx lrange lrem lset ltrim memory memory|doctor memory|help
memory|malloc-stats memory|purge memory|stats memory|usage mget mset msetnx object
object|encoding object|freq object|help object|idletime object|refcount persist pexpire
pexpireat pexpiretime psetex pttl randomkey rename renamenx restore rpop rpoplpush rpush rpushx
sadd scan scard sdiff sdiffstore set setex setnx setrange sinter sintercard sinterstore
sismember smembers smismember smove spop srandmember srem sscan strlen substr sunion sunionstore
time touch ttl type unlink`

// neverLogged are here for scripts, of which the log has only the writes. Clients get the
// frontend's commands of these names.
const neverLogged = " echo ping publish select spublish"

// A command whose Spec has no level may stand in any entry, and a member that does not know it
// halts there.
func TestNewCommandsHaveALevel(t *testing.T) {
	known := strings.Fields(firstLevelCommands + neverLogged)
	for _, top := range Specs() {
		for _, s := range append([]*Spec{top}, top.Subs...) {
			if s.Level <= slotmap.LevelFirst && !slices.Contains(known, s.Name) {
				t.Errorf("%s has no level: see slotmap/level.go", s.Name)
			}
		}
	}
}
