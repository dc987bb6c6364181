package describe

import (
	"strconv"
	"strings"
	"sync"

	"github.com/redoubtdb/redoubt/resp"
)

// COMMAND DOCS describes the arguments of each command. argumentNotes lists them in a usage
// notation, one command per line; a line that begins with a space is a continuation:
//
//	name          a string            name=TOKEN      after that word
//	name:integer  another type        TOKEN           that word alone; name==TOKEN: called otherwise
//	name#0        a key, that of the first key specification; name:pattern#1: what names keys
//	[name]        may be left out     +name, *name    may be repeated, the word in front too
//	name(a b)     all of these        name(a|b)       one of these
//	name@6.2.0    since that version; name@6.2.0-7.0.0: until that one

// argument is one argument of a command, or a group of arguments.
type argument struct {
	name, kind, token string
	hasToken          bool
	key               string // number of the key specification
	since, until      string
	flags             []string
	parts             []argument
}

// allArguments returns the arguments of the commands that have any, by name. redis-cli asks for all
// of them as it connects.
var allArguments = sync.OnceValue(func() map[string][]argument {
	all := map[string][]argument{}
	for line := range strings.Lines(strings.ReplaceAll(argumentNotes, "\n ", " ")) {
		if name, rest, ok := strings.Cut(strings.TrimSpace(line), " "); ok {
			all[name], _ = (&argumentParser{rest: rest}).list()
		}
	}
	return all
})

// argumentParser reads the notation above, which a test compares with Redis.
type argumentParser struct{ rest string }

// take skips spaces, and c if it is next, and reports whether it was.
func (p *argumentParser) take(c string) bool {
	p.rest = strings.TrimLeft(p.rest, " \n")
	rest, ok := strings.CutPrefix(p.rest, c)
	p.rest = rest
	return ok
}

// list reads arguments up to the end of the text or a bracket.
func (p *argumentParser) list() (all []argument, choice bool) {
	for !p.take(")") && p.rest != "" {
		all = append(all, p.argument())
		choice = p.take("|") || choice
	}
	return all, choice
}

func (p *argumentParser) argument() (a argument) {
	optional := p.take("[")
	if optional {
		a.flags = append(a.flags, "optional")
	}
	if p.take("+") {
		a.flags = append(a.flags, "multiple")
	}
	if p.take("*") {
		a.flags = append(a.flags, "multiple_token")
	}
	end := strings.IndexAny(p.rest+" ", "()[]| \n")
	a.read(p.rest[:end])
	p.rest = p.rest[end:]
	if strings.HasPrefix(p.rest, "(") {
		p.take("(")
		var choice bool
		if a.parts, choice = p.list(); choice {
			a.kind = "oneof"
		} else {
			a.kind = "block"
		}
	}
	if optional {
		p.take("]")
	}
	return a
}

// read reads what stands before the parts of an argument.
func (a *argument) read(text string) {
	text, versions, _ := strings.Cut(text, "@")
	a.since, a.until, _ = strings.Cut(versions, "-")
	text, a.token, a.hasToken = strings.Cut(text, "=")
	text, a.key, _ = strings.Cut(text, "#")
	a.name, a.kind = text, "string"
	if a.key != "" {
		a.kind = "key"
	}
	for _, kind := range [...]string{"key", "integer", "double", "pattern", "unix-time"} {
		if name, ok := strings.CutSuffix(text, ":"+kind); ok {
			a.name, a.kind = name, kind
		}
	}
	switch {
	case strings.HasPrefix(a.token, "="):
		a.token, a.kind = a.token[1:], "pure-token"
	case !a.hasToken && text == strings.ToUpper(text):
		a.name, a.token, a.hasToken, a.kind = strings.ToLower(text), text, true, "pure-token"
	}
}

// WriteArguments writes the arguments of a command as COMMAND DOCS shows them, and nothing if it
// has none.
func WriteArguments(w *resp.Writer, name string) {
	if all := allArguments()[name]; all != nil {
		writeArguments(w, all)
	}
}

func writeArguments(w *resp.Writer, all []argument) {
	w.Array(len(all))
	for i := range all {
		all[i].write(w)
	}
}

func (a *argument) write(w *resp.Writer) {
	at, fields := w.Len(), 2
	w.Pair("name", a.name)
	w.Pair("type", a.kind)
	if a.parts == nil {
		w.Pair("display_text", a.name)
		fields++
	}
	if a.key != "" {
		n, _ := strconv.Atoi(a.key)
		writeSigned(w, "key_spec_index", n)
		fields++
	}
	for _, f := range [...]struct {
		name, value string
		has         bool
	}{
		{"token", a.token, a.hasToken},
		{"since", a.since, a.since != ""},
		{"deprecated_since", a.until, a.until != ""},
	} {
		if f.has {
			w.Pair(f.name, f.value)
			fields++
		}
	}
	if a.flags != nil {
		w.BulkString("flags")
		writeStatusSet(w, a.flags)
		fields++
	}
	if a.parts != nil {
		w.BulkString("arguments")
		writeArguments(w, a.parts)
		fields++
	}
	w.InsertMap(at, fields)
}

const argumentNotes = `
acl|cat [categoryname]
acl|deluser +username
acl|dryrun username command [+arg]
acl|genpass [bits:integer]
acl|getuser username
acl|log [operation(count:integer|RESET)]
acl|setuser username [+rule]
append key#0 value
auth [username@6.0.0] password
bgsave [SCHEDULE@3.2.2]
bitcount key#0 [index(start:integer end:integer [index_unit@7.0.0(BYTE|BIT)])]
bitfield key#0 [+operation(encoding_offset=GET(encoding
  offset:integer)|write([wrap_sat_fail=OVERFLOW(WRAP|SAT|FAIL)]
  write_operation(encoding_offset_value=SET(encoding offset:integer
  value:integer)|encoding_offset_increment=INCRBY(encoding offset:integer increment:integer))))]
bitfield_ro key#0 [+*encoding_offset=GET(encoding offset:integer)]
bitop operation destkey#0 +key#1
bitpos key#0 bit:integer [index(start:integer [end_index(end:integer
  [index_unit@7.0.0(BYTE|BIT)])])]
blmove source#0 destination#1 wherefrom(LEFT|RIGHT) whereto(LEFT|RIGHT) timeout:double
blmpop timeout:double numkeys:integer +key#0 where(LEFT|RIGHT) [count:integer=COUNT]
blpop +key#0 timeout:double
brpop +key#0 timeout:double
brpoplpush source#0 destination#1 timeout:double
bzmpop timeout:double numkeys:integer +key#0 where(MIN|MAX) [count:integer=COUNT]
bzpopmax +key#0 timeout:double
bzpopmin +key#0 timeout:double
client|caching mode(YES|NO)
client|capa +capability
client|kill filter(ip:port@-2.8.12|+new-format([client-id:integer=ID@2.8.12]|
  [normal_master_slave_pubsub=TYPE@2.8.12(NORMAL|MASTER@3.2.0|SLAVE|REPLICA@5.0.0|PUBSUB)]|
  [username=USER]|[ip:port=ADDR]|[ip:port=LADDR@6.2.0]|[yes/no=SKIPME]|
  [maxage:integer=MAXAGE@8.0.0]|[name=NAME@9.0.0]|[idle:integer=IDLE@9.0.0]|[flags=FLAGS@9.0.0]|
  [lib-name=LIB-NAME@9.0.0]|[lib-ver=LIB-VER@9.0.0]|[db:integer=DB@9.0.0]|[capa=CAPA@9.0.0]|
  [ip=IP@9.0.0]|[not-type=NOT-TYPE@9.0.0(NORMAL|MASTER|REPLICA|PUBSUB)]|
  [+not-id:integer=NOT-ID@9.0.0]|[not-username=NOT-USER@9.0.0]|[not-addr=NOT-ADDR@9.0.0]|
  [not-laddr=NOT-LADDR@9.0.0]|[not-name=NOT-NAME@9.0.0]|[not-flags=NOT-FLAGS@9.0.0]|
  [not-lib-name=NOT-LIB-NAME@9.0.0]|[not-lib-ver=NOT-LIB-VER@9.0.0]|[not-db:integer=NOT-DB@9.0.0]|
  [not-capa=NOT-CAPA@9.0.0]|[not-ip=NOT-IP@9.0.0]))
client|list [normal_master_replica_pubsub=TYPE@5.0.0(NORMAL|MASTER|REPLICA|PUBSUB)]
  [id=ID@6.2.0(+client-id:integer)] [username=USER@8.1.0] [addr=ADDR@8.1.0] [laddr=LADDR@8.1.0]
  [skipme=SKIPME@8.1.0(YES|NO)] [maxage:integer=MAXAGE@8.1.0] [name=NAME@9.0.0]
  [idle:integer=IDLE@9.0.0] [flags=FLAGS@9.0.0] [lib-name=LIB-NAME@9.0.0] [lib-ver=LIB-VER@9.0.0]
  [db:integer=DB@9.0.0] [capa=CAPA@9.0.0] [ip=IP@9.0.0]
  [not-type=NOT-TYPE@9.0.0(NORMAL|MASTER|REPLICA|PUBSUB)] [+not-id:integer=NOT-ID@9.0.0]
  [not-username=NOT-USER@9.0.0] [not-addr=NOT-ADDR@9.0.0] [not-laddr=NOT-LADDR@9.0.0]
  [not-name=NOT-NAME@9.0.0] [not-flags=NOT-FLAGS@9.0.0] [not-lib-name=NOT-LIB-NAME@9.0.0]
  [not-lib-ver=NOT-LIB-VER@9.0.0] [not-db:integer=NOT-DB@9.0.0] [not-capa=NOT-CAPA@9.0.0]
  [not-ip=NOT-IP@9.0.0]
client|no-evict enabled(ON|OFF)
client|no-touch enabled(ON|OFF)
client|pause timeout:integer [mode@6.2.0(WRITE|ALL)]
client|reply on_off_skip(ON|OFF|SKIP)
client|setinfo attr(libname=LIB-NAME|libver=LIB-VER)
client|setname connection-name
client|tracking status(ON|OFF) [client-id:integer=REDIRECT] [+*prefix=PREFIX] [BCAST] [OPTIN]
  [OPTOUT] [NOLOOP]
client|unblock client-id:integer [timeout_error(TIMEOUT|ERROR)]
cluster|addslots +slot:integer
cluster|addslotsrange +start-slot_end-slot(start-slot:integer end-slot:integer)
cluster|backup subcommand(begin=BEGIN([max-pause-ms:integer])|read=READ(id file:integer))
cluster|count-failure-reports node-id
cluster|countkeysinslot slot:integer
cluster|delslots +slot:integer
cluster|delslotsrange +start-slot_end-slot(start-slot:integer end-slot:integer)
cluster|failover [options(FORCE|TAKEOVER)]
cluster|forget node-id
cluster|getkeysinslot slot:integer count:integer
cluster|keyslot key
cluster|meet ip port:integer [cluster_bus_port:integer@4.0.0]
cluster|migrateslots +migration(SLOTSRANGE +range(start-slot:integer end-slot:integer)
  node-id=NODE)
cluster|migration subcommand(+import=IMPORT(start-slot:integer end-slot:integer)|
  cancel=CANCEL(task-id=ID|ALL)|pause=PAUSE(task-id=ID|ALL)|resume=RESUME(task-id=ID|ALL)|
  status=STATUS(task-id=ID|ALL))
cluster|recover subcommand(prepare=PREPARE([METADATA] [+node-id=LOST])|plan-id=COMMIT|
  cancel=CANCEL([plan-id]))
cluster|replicas node-id
cluster|replicate node-id
cluster|reset [hard_soft(HARD|SOFT)]
cluster|set-config-epoch config-epoch:integer
cluster|setslot slot:integer subcommand(node-id=IMPORTING|node-id=MIGRATING|node-id=NODE|STABLE)
cluster|slaves node-id
cluster|slot-stats filter(slotsrange=SLOTSRANGE(start-slot:integer end-slot:integer)|
  orderby=ORDERBY(metric [limit:integer=LIMIT] [order(ASC|DESC)]))
command|docs [+command-name]
command|info [+command-name]
command|list [filterby=FILTERBY(module-name=MODULE|category=ACLCAT|pattern:pattern=PATTERN)]
commandlog|get count:integer type(SLOW|LARGE-REQUEST|LARGE-REPLY)
commandlog|len type(SLOW|LARGE-REQUEST|LARGE-REPLY)
commandlog|reset type(SLOW|LARGE-REQUEST|LARGE-REPLY)
config|get +parameter(parameter)
config|set +parameter_value(parameter value)
copy source#0 destination#1 [destination-db:integer=DB] [REPLACE]
decr key#0
decrby key#0 decrement:integer
del +key#0
delex key#0 [condition(ifeq-value=IFEQ|ifne-value=IFNE|ifdeq-digest=IFDEQ|ifdne-digest=IFDNE)]
delifeq key#0 value
digest key#0
dump key#0
echo message
eval script numkeys:integer [+key#0] [+arg]
eval_ro script numkeys:integer [+key#0] [+arg]
evalsha sha1 numkeys:integer [+key#0] [+arg]
evalsha_ro sha1 numkeys:integer [+key#0] [+arg]
exists +key#0
expire key#0 seconds:integer [condition@7.0.0(NX|XX|GT|LT)]
expireat key#0 unix-time-seconds:unix-time [condition@7.0.0(NX|XX|GT|LT)]
expiretime key#0
expiry|pause name seconds:integer
expiry|renew name seconds:integer
expiry|resume name
failover [target=TO(host port:integer [FORCE])] [ABORT] [milliseconds:integer=TIMEOUT]
fcall function numkeys:integer [+key#0] [+arg]
fcall_ro function numkeys:integer [+key#0] [+arg]
flushall [async(ASYNC@4.0.0|SYNC@6.2.0)]
flushdb [async(ASYNC@4.0.0|SYNC@6.2.0)]
function|delete library-name
function|flush [async(ASYNC|SYNC)]
function|list [library-name-pattern=LIBRARYNAME] [WITHCODE]
function|load [REPLACE] function-code
function|restore serialized-value [policy(FLUSH|APPEND|REPLACE)]
geoadd key#0 [condition@6.2.0(NX|XX)] [change==CH@6.2.0]
  +longitude_latitude_member(longitude:double latitude:double member)
geodist key#0 member1 member2 [unit(M|KM|FT|MI)]
geohash key#0 +member
geopos key#0 +member
georadius key#0 longitude:double latitude:double radius:double unit(M|KM|FT|MI) [WITHCOORD]
  [WITHDIST] [WITHHASH] [count(count:integer=COUNT [ANY@6.2.0])] [order(ASC|DESC)] [key#1=STORE]
  [key#2=STOREDIST]
georadius_ro key#0 longitude:double latitude:double radius:double unit(M|KM|FT|MI) [WITHCOORD]
  [WITHDIST] [WITHHASH] [count(count:integer=COUNT [ANY@6.2.0])] [order(ASC|DESC)]
georadiusbymember key#0 member radius:double unit(M|KM|FT|MI) [WITHCOORD] [WITHDIST] [WITHHASH]
  [count(count:integer=COUNT [ANY])] [order(ASC|DESC)] [key#1=STORE] [key#2=STOREDIST]
georadiusbymember_ro key#0 member radius:double unit(M|KM|FT|MI) [WITHCOORD] [WITHDIST]
  [WITHHASH] [count(count:integer=COUNT [ANY])] [order(ASC|DESC)]
geosearch key#0 from(member=FROMMEMBER|longitude_latitude=FROMLONLAT(longitude:double
  latitude:double)) by(circle(radius:double=BYRADIUS unit(M|KM|FT|MI))|box(width:double=BYBOX
  height:double unit(M|KM|FT|MI))) [order(ASC|DESC)] [count(count:integer=COUNT [ANY])]
  [WITHCOORD] [WITHDIST] [WITHHASH]
geosearchstore destination#0 source#1
  from(member=FROMMEMBER|longitude_latitude=FROMLONLAT(longitude:double latitude:double))
  by(circle(radius:double=BYRADIUS unit(M|KM|FT|MI))|box(width:double=BYBOX height:double
  unit(M|KM|FT|MI))) [order(ASC|DESC)] [count(count:integer=COUNT [ANY])] [STOREDIST]
get key#0
getbit key#0 offset:integer
getdel key#0
getex key#0
  [expiration(seconds:integer=EX|milliseconds:integer=PX|unix-time-seconds:unix-time=EXAT|
  unix-time-milliseconds:unix-time=PXAT|PERSIST)]
getrange key#0 start:integer end:integer
getset key#0 value
hdel key#0 +field
hello [arguments(protover:integer [username_password=AUTH(username password)]
  [clientname=SETNAME])]
hexists key#0 field
hexpire key#0 seconds:integer [condition(NX|XX|GT|LT)] fields=FIELDS(numfields:integer +field)
hexpireat key#0 unix-time-seconds:unix-time [condition(NX|XX|GT|LT)] fields=FIELDS(numfields:integer
  +field)
hexpiretime key#0 fields=FIELDS(numfields:integer +field)
hget key#0 field
hgetall key#0
hgetdel key#0 fields=FIELDS(numfields:integer +field)
hgetex key#0 [expiration(seconds:integer=EX|milliseconds:integer=PX|
  unix-time-seconds:unix-time=EXAT|unix-time-milliseconds:unix-time=PXAT|PERSIST)]
  fields=FIELDS(numfields:integer +field)
hincrby key#0 field increment:integer
hincrbyfloat key#0 field increment:double
hkeys key#0
hlen key#0
hmget key#0 +field
hmset key#0 +field_value(field value)
hotkeys|start metrics=METRICS(count:integer [CPU] [NET]) [k:integer=COUNT]
  [seconds:integer=DURATION] [ratio:integer=SAMPLE] [slots=SLOTS(count:integer +slot:integer)]
hpersist key#0 fields=FIELDS(numfields:integer +field)
hpexpire key#0 milliseconds:integer [condition(NX|XX|GT|LT)] fields=FIELDS(numfields:integer +field)
hpexpireat key#0 unix-time-milliseconds:unix-time [condition(NX|XX|GT|LT)]
  fields=FIELDS(numfields:integer +field)
hpexpiretime key#0 fields=FIELDS(numfields:integer +field)
hpttl key#0 fields=FIELDS(numfields:integer +field)
hrandfield key#0 [options(count:integer [WITHVALUES])]
hscan key#0 cursor:integer [pattern:pattern=MATCH] [count:integer=COUNT] [NOVALUES@7.4.0]
hset key#0 +field_value(field value)
hsetex key#0 [key-condition(NX|XX)] [fields-condition(FNX|FXX)] [expiration(seconds:integer=EX|
  milliseconds:integer=PX|unix-time-seconds:unix-time=EXAT|unix-time-milliseconds:unix-time=PXAT|
  KEEPTTL)] fields=FIELDS(numfields:integer +data(field value))
hsetnx key#0 field value
hstrlen key#0 field
httl key#0 fields=FIELDS(numfields:integer +field)
hvals key#0
incr key#0
incrby key#0 increment:integer
incrbyfloat key#0 increment:double
increx key#0 [condition(NX|XX)] [increment(integer:integer=BYINT|float:double=BYFLOAT)]
  [lowerbound=LBOUND] [upperbound=UBOUND] [SATURATE] [expiration(seconds:integer=EX|
  milliseconds:integer=PX|unix-time-seconds:unix-time=EXAT|unix-time-milliseconds:unix-time=PXAT|
  PERSIST)] [ENX]
info [+section]
keys pattern:pattern
latency|graph event
latency|histogram [+command]
latency|history event
latency|reset [+event]
lcs key1#0 key2#0 [LEN] [IDX] [len:integer=MINMATCHLEN] [WITHMATCHLEN]
lindex key#0 index:integer
linsert key#0 where(BEFORE|AFTER) pivot element
llen key#0
lmove source#0 destination#1 wherefrom(LEFT|RIGHT) whereto(LEFT|RIGHT)
lmpop numkeys:integer +key#0 where(LEFT|RIGHT) [count:integer=COUNT]
lolwut [version:integer=VERSION]
lpop key#0 [count:integer@6.2.0]
lpos key#0 element [rank:integer=RANK] [num-matches:integer=COUNT] [len:integer=MAXLEN]
lpush key#0 +element
lpushx key#0 +element
lrange key#0 start:integer stop:integer
lrem key#0 count:integer element
lset key#0 index:integer element
ltrim key#0 start:integer stop:integer
memory|usage key#0 [count:integer=SAMPLES]
mget +key#0
migrate host port:integer key_or_empty_string(key#0|empty_string==) destination-db:integer
  timeout:integer [COPY@3.0.0] [REPLACE@3.0.0]
  [authentication([password=AUTH@4.0.7]|[username_password=AUTH2@6.0.0(username password)])]
  [+key#1=KEYS@3.0.6]
module|load path [+arg]
module|loadex path [+*configs=CONFIG(name value)] [+args=ARGS(arg)]
module|unload name
move key#0 db:integer
mset +key_value(key#0 value)
msetex numkeys:integer +key_value(key#0 value) [condition(NX|XX)] [expiration(seconds:integer=EX|
  milliseconds:integer=PX|unix-time-seconds:unix-time=EXAT|unix-time-milliseconds:unix-time=PXAT|
  KEEPTTL)]
msetnx +key_value(key#0 value)
object|encoding key#0
object|freq key#0
object|idletime key#0
object|refcount key#0
persist key#0
pexpire key#0 milliseconds:integer [condition@7.0.0(NX|XX|GT|LT)]
pexpireat key#0 unix-time-milliseconds:unix-time [condition@7.0.0(NX|XX|GT|LT)]
pexpiretime key#0
pfadd key#0 [+element]
pfcount +key#0
pfdebug subcommand key#0
pfmerge destkey#0 +sourcekey#1
ping [message]
psetex key#0 milliseconds:integer value
psubscribe +pattern(pattern:pattern)
psync replicationid offset:integer
pttl key#0
publish channel message
pubsub|channels [pattern:pattern]
pubsub|numsub [+channel]
pubsub|shardchannels [pattern:pattern]
pubsub|shardnumsub [+shardchannel]
punsubscribe [+pattern:pattern]
rename key#0 newkey#1
renamenx key#0 newkey#1
replicaof args(host-port(host port:integer)|no-one(NO ONE))
restore key#0 ttl:integer serialized-value [REPLACE@3.0.0] [ABSTTL@5.0.0]
  [seconds:integer=IDLETIME@5.0.0] [frequency:integer=FREQ@5.0.0]
restore-asking key#0 ttl:integer serialized-value [REPLACE@3.0.0] [ABSTTL@5.0.0]
  [seconds:integer=IDLETIME@5.0.0] [frequency:integer=FREQ@5.0.0]
rpop key#0 [count:integer@6.2.0]
rpoplpush source#0 destination#1
rpush key#0 +element
rpushx key#0 +element
sadd key#0 +member
scan cursor:integer [pattern:pattern=MATCH] [count:integer=COUNT] [type=TYPE@6.0.0]
scard key#0
script|debug mode(YES|SYNC|NO)
script|exists +sha1
script|flush [async@6.2.0(ASYNC|SYNC)]
script|load script
sdiff +key#0
sdiffstore destination#0 +key#1
select index:integer
set key#0 value [condition@2.6.12(NX|XX|ifeq-value=IFEQ@8.1.0|ifne-value=IFNE@8.4.0|
  ifdeq-digest=IFDEQ@8.4.0|ifdne-digest=IFDNE@8.4.0)] [GET@6.2.0]
  [expiration(seconds:integer=EX@2.6.12|milliseconds:integer=PX@2.6.12|
  unix-time-seconds:unix-time=EXAT@6.2.0|unix-time-milliseconds:unix-time=PXAT@6.2.0|
  KEEPTTL@6.0.0)]
setbit key#0 offset:integer value:integer
setex key#0 seconds:integer value
setnx key#0 value
setrange key#0 offset:integer value
shutdown [nosave_save(NOSAVE|SAVE)] [NOW@7.0.0] [FORCE@7.0.0] [ABORT@7.0.0]
sinter +key#0
sintercard numkeys:integer +key#0 [limit:integer=LIMIT]
sinterstore destination#0 +key#1
sismember key#0 member
slaveof args(host-port(host port:integer)|no-one(NO ONE))
slowlog|get [count:integer]
smembers key#0
smismember key#0 +member
smove source#0 destination#1 member
sort key#0 [pattern:pattern#1=BY] [offset_count=LIMIT(offset:integer count:integer)]
  [+*pattern:pattern#1=GET] [order(ASC|DESC)] [sorting==ALPHA] [destination#2=STORE]
sort_ro key#0 [pattern:pattern#1=BY] [offset_count=LIMIT(offset:integer count:integer)]
  [+*pattern:pattern#1=GET] [order(ASC|DESC)] [sorting==ALPHA]
spop key#0 [count:integer@3.2.0]
spublish shardchannel message
srandmember key#0 [count:integer@2.6.0]
srem key#0 +member
sscan key#0 cursor:integer [pattern:pattern=MATCH] [count:integer=COUNT]
ssubscribe +shardchannel
strlen key#0
subscribe +channel
substr key#0 start:integer end:integer
sunion +key#0
sunionstore destination#0 +key#1
sunsubscribe [+shardchannel]
swapdb index1:integer index2:integer
touch +key#0
ttl key#0
type key#0
unlink +key#0
unsubscribe [+channel]
wait numreplicas:integer timeout:integer
waitaof numlocal:integer numreplicas:integer timeout:integer
watch +key#0
xack key#0 group +id
xackdel key#0 group [mode(KEEPREF|DELREF|ACKED)] ids=IDS(numids:integer +id)
xadd key#0 [NOMKSTREAM@6.2.0] [mode@8.2.0(KEEPREF|DELREF|ACKED)]
  [trim(strategy(MAXLEN|MINID@6.2.0)
  [operator(equal===|approximately==~)] threshold [count:integer=LIMIT@6.2.0])]
  id_or_auto(auto_id==*|id) +field_value(field value)
xautoclaim key#0 group consumer min-idle-time start [count:integer=COUNT] [JUSTID]
xclaim key#0 group consumer min-idle-time +id [ms:integer=IDLE]
  [unix-time-milliseconds:unix-time=TIME] [count:integer=RETRYCOUNT] [FORCE] [JUSTID] [id=LASTID]
xdel key#0 +id
xdelex key#0 [mode(KEEPREF|DELREF|ACKED)] ids=IDS(numids:integer +id)
xgroup|create key#0 groupname id(id|new_id==$) [MKSTREAM] [entries_read:integer=ENTRIESREAD]
xgroup|createconsumer key#0 groupname consumername
xgroup|delconsumer key#0 groupname consumername
xgroup|destroy key#0 groupname
xgroup|setid key#0 groupname id(id|new_id==$) [entries_read:integer=ENTRIESREAD]
xinfo|consumers key#0 groupname
xinfo|groups key#0
xinfo|stream key#0 [full=FULL([count:integer=COUNT])]
xlen key#0
xpending key#0 group [filters([min-idle-time:integer=IDLE@6.2.0] start end count:integer
  [consumer])]
xrange key#0 start end [count:integer=COUNT]
xread [count:integer=COUNT] [milliseconds:integer=BLOCK] streams=STREAMS(+key#0 +id)
xreadgroup group_consumer=GROUP(group consumer) [count:integer=COUNT]
  [milliseconds:integer=BLOCK] [NOACK] streams=STREAMS(+key#0 +id)
xrevrange key#0 end start [count:integer=COUNT]
xsetid key#0 last-id [entries_added:integer=ENTRIESADDED@7.0.0]
  [max_deleted_entry_id=MAXDELETEDID@7.0.0]
xtrim key#0 trim(strategy(MAXLEN|MINID@6.2.0) [operator(equal===|approximately==~)] threshold
  [count:integer=LIMIT@6.2.0] [mode@8.2.0(KEEPREF|DELREF|ACKED)])
zadd key#0 [condition@3.0.2(NX|XX)] [comparison@6.2.0(GT|LT)] [change==CH@3.0.2]
  [increment==INCR@3.0.2] +score_member(score:double member)
zcard key#0
zcount key#0 min:double max:double
zdiff numkeys:integer +key#0 [WITHSCORES]
zdiffstore destination#0 numkeys:integer +key#1
zincrby key#0 increment:integer member
zinter numkeys:integer +key#0 [+weight:integer=WEIGHTS] [aggregate=AGGREGATE(SUM|MIN|MAX)]
  [WITHSCORES]
zintercard numkeys:integer +key#0 [limit:integer=LIMIT]
zinterstore destination#0 numkeys:integer +key#1 [+weight:integer=WEIGHTS]
  [aggregate=AGGREGATE(SUM|MIN|MAX)]
zlexcount key#0 min max
zmpop numkeys:integer +key#0 where(MIN|MAX) [count:integer=COUNT]
zmscore key#0 +member
zpopmax key#0 [count:integer]
zpopmin key#0 [count:integer]
zrandmember key#0 [options(count:integer [WITHSCORES])]
zrange key#0 start stop [sortby@6.2.0(BYSCORE|BYLEX)] [REV@6.2.0]
  [offset_count=LIMIT@6.2.0(offset:integer count:integer)] [WITHSCORES]
zrangebylex key#0 min max [offset_count=LIMIT(offset:integer count:integer)]
zrangebyscore key#0 min:double max:double [WITHSCORES@2.0.0] [offset_count=LIMIT(offset:integer
  count:integer)]
zrangestore dst#0 src#1 min max [sortby(BYSCORE|BYLEX)] [REV] [offset_count=LIMIT(offset:integer
  count:integer)]
zrank key#0 member [WITHSCORE@7.2.0]
zrem key#0 +member
zremrangebylex key#0 min max
zremrangebyrank key#0 start:integer stop:integer
zremrangebyscore key#0 min:double max:double
zrevrange key#0 start:integer stop:integer [WITHSCORES]
zrevrangebylex key#0 max min [offset_count=LIMIT(offset:integer count:integer)]
zrevrangebyscore key#0 max:double min:double [WITHSCORES] [offset_count=LIMIT(offset:integer
  count:integer)]
zrevrank key#0 member [WITHSCORE@7.2.0]
zscan key#0 cursor:integer [pattern:pattern=MATCH] [count:integer=COUNT]
zscore key#0 member
zunion numkeys:integer +key#0 [+weight:integer=WEIGHTS] [aggregate=AGGREGATE(SUM|MIN|MAX)]
  [WITHSCORES]
zunionstore destination#0 numkeys:integer +key#1 [+weight:integer=WEIGHTS]
  [aggregate=AGGREGATE(SUM|MIN|MAX)]
`
