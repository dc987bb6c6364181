package describe

import (
	"strings"
	"sync"

	"github.com/redoubtdb/redoubt/resp"
)

// change is what a version has changed of a command.
type change struct{ version, text string }

// allChanges returns what COMMAND DOCS says of the commands' changes, by name. They stand below:
// the name, the version, and what the command can do since then.
var allChanges = sync.OnceValue(func() map[string][]change {
	all := map[string][]change{}
	for line := range strings.SplitSeq(strings.TrimSpace(historyNotes), "\n") {
		name, rest, _ := strings.Cut(line, " ")
		version, text, _ := strings.Cut(rest, " ")
		all[name] = append(all[name], change{version, text})
	}
	return all
})

func writeHistory(w *resp.Writer, changes []change) {
	w.BulkString("history")
	w.Set(len(changes))
	for _, c := range changes {
		w.Array(2)
		w.BulkString(c.version)
		w.BulkString(c.text)
	}
}

const historyNotes = `
acl|getuser 6.2.0 Shows patterns of channels
acl|getuser 7.0.0 Shows selectors; keys and channels are shown as rules, not as lists
acl|log 7.2.0 Shows the id of an entry, and when it was made and last counted
acl|setuser 6.2.0 Takes patterns of channels
acl|setuser 7.0.0 Takes selectors, and tells reading keys from writing them
auth 6.0.0 Takes a user's name
bgsave 3.2.2 Has SCHEDULE
bitcount 7.0.0 Counts in BYTE or BIT
bitpos 7.0.0 Counts in BYTE or BIT
blpop 6.0.0 Takes fractions of a second
brpop 6.0.0 Takes fractions of a second
brpoplpush 6.0.0 Takes fractions of a second
bzpopmax 6.0.0 Takes fractions of a second
bzpopmin 6.0.0 Takes fractions of a second
client|kill 2.8.12 Takes filters by name
client|kill 2.8.12 Has ID
client|kill 3.2.0 Knows the type master
client|kill 5.0.0 Knows the type replica, which was only called slave before
client|kill 6.2.0 Has LADDR
client|kill 7.4.0 Has MAXAGE
client|list 2.8.12 Shows id
client|list 5.0.0 Has TYPE
client|list 6.0.0 Shows user
client|list 6.2.0 Shows argv-mem, tot-mem, laddr and redir; has ID
client|list 7.0.0 Shows resp, multi-mem, rbs and rbp
client|list 7.0.3 Shows ssub
client|pause 6.2.0 Has WRITE and ALL
cluster|meet 4.0.0 Takes the port of the cluster bus
cluster|slots 4.0.0 Shows the ids of nodes
cluster|slots 7.0.0 Shows other addresses of nodes
command|info 7.0.0 Describes all commands if none is named
config|get 7.0.0 Takes several patterns
config|set 7.0.0 Sets several directives at once
exists 3.0.3 Takes several keys
expire 7.0.0 Has NX, XX, GT and LT
expireat 7.0.0 Has NX, XX, GT and LT
flushall 4.0.0 Has ASYNC
flushall 6.2.0 Has SYNC
flushdb 4.0.0 Has ASYNC
flushdb 6.2.0 Has SYNC
geoadd 6.2.0 Has CH, NX and XX
georadius 6.2.0 Has ANY behind COUNT
georadius 7.0.0 Takes units in capitals
georadius_ro 6.2.0 Has ANY behind COUNT
georadius_ro 7.0.0 Takes units in capitals
georadiusbymember 6.2.0 Has ANY behind COUNT
georadiusbymember 7.0.0 Takes units in capitals
georadiusbymember_ro 6.2.0 Has ANY behind COUNT
georadiusbymember_ro 7.0.0 Takes units in capitals
geosearch 7.0.0 Takes units in capitals
geosearchstore 7.0.0 Takes units in capitals
hdel 2.4.0 Takes several fields
hello 6.2.0 Leaves the protocol as it is if none is named
hset 4.0.0 Takes several fields with their values
info 7.0.0 Takes several sections
lpop 6.2.0 Takes a count
lpush 2.4.0 Takes several elements
lpushx 4.0.0 Takes several elements
migrate 3.0.0 Has COPY and REPLACE
migrate 3.0.6 Has KEYS
migrate 4.0.7 Has AUTH
migrate 6.0.0 Has AUTH2
pexpire 7.0.0 Has NX, XX, GT and LT
pexpireat 7.0.0 Has NX, XX, GT and LT
pttl 2.8.0 Answers -2 if there is no such key
renamenx 3.2.0 Accepts a new name that is the old one
restore 3.0.0 Has REPLACE
restore 5.0.0 Has ABSTTL
restore 5.0.0 Has IDLETIME and FREQ
restore-asking 3.0.0 Has REPLACE
restore-asking 5.0.0 Has ABSTTL
restore-asking 5.0.0 Has IDLETIME and FREQ
rpop 6.2.0 Takes a count
rpush 2.4.0 Takes several elements
rpushx 4.0.0 Takes several elements
sadd 2.4.0 Takes several members
scan 6.0.0 Has TYPE
script|flush 6.2.0 Has ASYNC and SYNC
set 2.6.12 Has EX, PX, NX and XX
set 6.0.0 Has KEEPTTL
set 6.2.0 Has GET, EXAT and PXAT
set 7.0.0 Takes NX together with GET
shutdown 7.0.0 Has NOW, FORCE and ABORT
slowlog|get 4.0.0 Shows the client's address and name
spop 3.2.0 Takes a count
srandmember 2.6.0 Takes a count
srem 2.4.0 Takes several members
ttl 2.8.0 Answers -2 if there is no such key
xadd 6.2.0 Has NOMKSTREAM, MINID and LIMIT
xadd 7.0.0 Takes ids that name the time only, as 5-*
xautoclaim 7.0.0 Answers which of the entries had been deleted
xgroup|create 7.0.0 Has ENTRIESREAD
xgroup|setid 7.0.0 Has ENTRIESREAD
xinfo|consumers 7.2.0 Shows inactive; idle counts from the last attempt
xinfo|groups 7.0.0 Shows entries-read and lag
xinfo|stream 6.0.0 Has FULL
xinfo|stream 7.0.0 Shows how many entries there have been, and how far groups are behind
xinfo|stream 7.2.0 Shows active-time; seen-time is that of the last attempt
xpending 6.2.0 Has IDLE, and ranges without their ends
xrange 6.2.0 Takes ranges without their ends
xrevrange 6.2.0 Takes ranges without their ends
xsetid 7.0.0 Has ENTRIESADDED and MAXDELETEDID
xtrim 6.2.0 Has MINID and LIMIT
zadd 2.4.0 Takes several members
zadd 3.0.2 Has XX, NX, CH and INCR
zadd 6.2.0 Has GT and LT
zrange 6.2.0 Has REV, BYSCORE, BYLEX and LIMIT
zrangebyscore 2.0.0 Has WITHSCORES
zrank 7.2.0 Has WITHSCORE
zrem 2.4.0 Takes several members
zrevrangebyscore 2.1.6 Takes ranges without their ends
zrevrank 7.2.0 Has WITHSCORE
`
