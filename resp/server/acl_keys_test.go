package server

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/redoubtdb/redoubt/jepsen/redis"
)

// keyedCommands are commands that use the keys r, which is read, w, which is written, and b, which
// is both. Where a key is neither it is called r too.
func keyedCommands() []string {
	return []string{
		"APPEND w v", "BITCOUNT r", "BITFIELD r GET u8 0", "BITFIELD b SET u8 0 1",
		"BITFIELD b INCRBY u8 0 1", "BITFIELD_RO r GET u8 0", "BITOP AND w r r", "BITPOS r 1",
		"BLMOVE b w LEFT RIGHT 0", "BLMPOP 0 2 b b LEFT", "BLPOP b b 0", "BRPOP b b 0",
		"BRPOPLPUSH b w 0", "BZMPOP 0 2 b b MIN", "BZPOPMAX b b 0", "BZPOPMIN b b 0", "COPY r w",
		"COPY r w REPLACE", "DECR b", "DECRBY b 1", "DEL w w", "DUMP r", "EVAL x 2 b b",
		"EVAL_RO x 1 r", "EVALSHA x 1 b", "EXISTS r r", "EXPIRE w 1", "EXPIREAT w 1",
		"EXPIRETIME r", "FCALL f 1 b", "FCALL_RO f 1 r", "GEOADD w 1 1 m", "GEODIST r m n",
		"GEOHASH r m", "GEOPOS r m", "GEORADIUS r 1 1 1 m", "GEORADIUS r 1 1 1 m STORE w",
		"GEORADIUS r 1 1 1 m STOREDIST w", "GEORADIUS_RO r 1 1 1 m",
		"GEORADIUSBYMEMBER r m 1 m STORE w", "GEORADIUSBYMEMBER_RO r m 1 m",
		"GEOSEARCH r FROMMEMBER m BYRADIUS 1 m", "GEOSEARCHSTORE w r FROMMEMBER m BYRADIUS 1 m",
		"GET r", "GETBIT r 1", "GETDEL b", "GETEX b", "GETEX b PERSIST", "GETRANGE r 0 1",
		"GETSET b v", "HDEL w f", "HEXISTS r f", "HGET r f", "HGETALL r", "HINCRBY b f 1",
		"HINCRBYFLOAT b f 1", "HKEYS r", "HLEN r", "HMGET r f", "HMSET w f v", "HRANDFIELD r",
		"HSCAN r 0", "HSET w f v", "HSETNX w f v", "HSTRLEN r f", "HVALS r", "INCR b",
		"INCRBY b 1", "INCRBYFLOAT b 1", "LCS r r", "LINDEX r 0", "LINSERT w BEFORE a b",
		"LLEN r", "LMOVE b w LEFT RIGHT", "LMPOP 2 b b LEFT", "LPOP b", "LPOS r a", "LPUSH w a",
		"LPUSHX w a", "LRANGE r 0 1", "LREM w 0 a", "LSET w 0 a", "LTRIM w 0 1",
		"MEMORY USAGE r", "MGET r r", "MIGRATE host 1 b 0 10", "MIGRATE host 1  0 10 KEYS b b",
		"MSET w v w v", "MSETNX w v w v", "OBJECT ENCODING r", "OBJECT FREQ r", "PERSIST w",
		"PEXPIRE w 1", "PEXPIREAT w 1", "PEXPIRETIME r", "PFADD w a", "PFCOUNT r r",
		"PFMERGE b r r", "PSETEX w 1 v", "PTTL r", "RENAME b w", "RENAMENX b w", "RESTORE w 0 x",
		"RPOP b", "RPOPLPUSH b w", "RPUSH w a", "RPUSHX w a", "SADD w a", "SCARD r",
		"SDIFF r r", "SDIFFSTORE w r r", "SET w v", "SET b v GET", "SET w v EX 10",
		"SETBIT w 1 1", "SETEX w 1 v", "SETNX w v", "SETRANGE w 0 v", "SINTER r r",
		"SINTERCARD 2 r r", "SINTERSTORE w r r", "SISMEMBER r a", "SMEMBERS r", "SMISMEMBER r a",
		"SMOVE b w a", "SORT r", "SORT r STORE w", "SORT r LIMIT 0 1 STORE w STORE w", "SORT_RO r",
		"SPOP b", "SRANDMEMBER r", "SREM w a", "SSCAN r 0", "STRLEN r", "SUBSTR r 0 1",
		"SUNION r r", "SUNIONSTORE w r r", "TOUCH r r", "TTL r", "TYPE r", "UNLINK w w",
		"WATCH r r", "XACK w g 1-1", "XADD w * a b", "XAUTOCLAIM b g c 0 0", "XCLAIM b g c 0 1-1",
		"XDEL w 1-1", "XGROUP CREATE w g $", "XGROUP CREATECONSUMER w g c",
		"XGROUP DELCONSUMER w g c", "XGROUP DESTROY w g", "XGROUP SETID w g $",
		"XINFO CONSUMERS r g", "XINFO GROUPS r", "XINFO STREAM r", "XLEN r", "XPENDING r g",
		"XRANGE r - +", "XREAD STREAMS r r 0 0", "XREAD COUNT 1 BLOCK 0 STREAMS r 0",
		"XREADGROUP GROUP g c STREAMS r r > >", "XREADGROUP GROUP STREAMS c STREAMS r >",
		"XREVRANGE r + -", "XSETID w 1-1", "XTRIM w MAXLEN 1", "ZADD w 1 a", "ZADD b INCR 1 a",
		"ZCARD r", "ZCOUNT r 0 1", "ZDIFF 2 r r", "ZDIFFSTORE w 2 r r", "ZINCRBY b 1 a",
		"ZINTER 2 r r", "ZINTERCARD 2 r r", "ZINTERSTORE w 2 r r", "ZLEXCOUNT r - +",
		"ZMPOP 2 b b MIN", "ZMSCORE r a", "ZPOPMAX b", "ZPOPMIN b", "ZRANDMEMBER r",
		"ZRANGE r 0 1", "ZRANGEBYLEX r - +", "ZRANGEBYSCORE r 0 1", "ZRANGESTORE w r 0 1",
		"ZRANK r a", "ZREM w a", "ZREMRANGEBYLEX w - +", "ZREMRANGEBYRANK w 0 1",
		"ZREMRANGEBYSCORE w 0 1", "ZREVRANGE r 0 1", "ZREVRANGEBYLEX r + -",
		"ZREVRANGEBYSCORE r 1 0", "ZREVRANK r a", "ZSCAN r 0", "ZSCORE r a", "ZUNION 2 r r",
		"ZUNIONSTORE w 2 r r", "RESTORE-ASKING w 0 x", "PUBLISH b x", "SPUBLISH b x",
		"SUBSCRIBE b", "SSUBSCRIBE b w", "PSUBSCRIBE b", "UNSUBSCRIBE w",
	}
}

// What users may do with the keys of a command is what Redis lets them.
func TestKeysOfUsers(t *testing.T) {
	t.Parallel()
	real := redis.Redis7.StartNode(t)
	users := [][]string{
		{"all", "~*"}, {"none"}, {"apart", "%R~r", "%W~w", "~b", "&b"},
		{"reader", "%R~*"}, {"writer", "%W~*"}, {"narrow", "~r", "~b"}, {"other", "~w", "&w"},
	}
	synctest.Test(t, func(t *testing.T) {
		f := newScriptFixture(t)
		defer f.close()
		c := f.dial()
		for _, u := range users {
			words := append([]string{"ACL", "SETUSER", u[0], "+@all", "resetchannels"}, u[1:]...)
			real.Ask(words...)
			c.want("+OK|", strings.Join(words, " "))
		}
		for _, line := range keyedCommands() {
			for _, u := range users {
				words := append([]string{"ACL", "DRYRUN", u[0]}, strings.Split(line, " ")...)
				theirs := strings.ReplaceAll(real.Ask(words...), "\r\n", "|")
				ours := c.do(strings.ReplaceAll(strings.Join(words, " "), "  ", ` "" `))
				if ours != theirs {
					t.Errorf("%s: %s\n got %s\nwant %s", u[0], line, ours, theirs)
				}
			}
		}
	})
}

// A script may ask about a command without giving its keys.
func TestCheckOfACommandWithoutKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newScriptFixture(t, "--user", "default", "on", "nopass", "+@all", "~a")
		defer f.close()
		c := f.dial()
		for _, name := range []string{"sort", "sort_ro", "georadius", "xread"} {
			c.want(":1|", `EVAL "return redis.acl_check_cmd(ARGV[1])" 0 `+name)
		}
	})
}
