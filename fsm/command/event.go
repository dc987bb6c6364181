package command

import "github.com/redoubtdb/redoubt/slotmap"

// Event is what has happened to a key, by the name that keyspace notifications give it.
// Notifications, client side caching and clients that wait for a key all depend on events.
//
// A handler names each change it makes by Ctx.Notify, in the order in which redis-server does; a
// test compares the two. Each change of a key's revision has an event, and there is none without a
// change.
type Event string

// The events, by class.
const (
	EventDel        Event = "del"
	EventExpire     Event = "expire"
	EventPersist    Event = "persist"
	EventRenameFrom Event = "rename_from"
	EventRenameTo   Event = "rename_to"
	EventCopyTo     Event = "copy_to"
	EventMoveFrom   Event = "move_from"
	EventMoveTo     Event = "move_to"
	EventRestore    Event = "restore"

	EventExpired Event = "expired"
	EventEvicted Event = "evicted"

	EventNew     Event = "new"     // precedes the write's own event; see Ctx.Wants
	EventKeyMiss Event = "keymiss" // a read has not found the key; see Ctx.OnMiss

	EventSet         Event = "set"
	EventSetRange    Event = "setrange"
	EventAppend      Event = "append"
	EventIncrBy      Event = "incrby"
	EventIncrByFloat Event = "incrbyfloat"
	EventSetBit      Event = "setbit"
	EventPFAdd       Event = "pfadd"

	EventLPush   Event = "lpush"
	EventRPush   Event = "rpush"
	EventLPop    Event = "lpop"
	EventRPop    Event = "rpop"
	EventLSet    Event = "lset"
	EventLInsert Event = "linsert"
	EventLRem    Event = "lrem"
	EventLTrim   Event = "ltrim"

	EventSortStore Event = "sortstore"

	EventHSet         Event = "hset"
	EventHDel         Event = "hdel"
	EventHIncrBy      Event = "hincrby"
	EventHIncrByFloat Event = "hincrbyfloat"
	EventHExpire      Event = "hexpire"
	EventHExpired     Event = "hexpired"
	EventHPersist     Event = "hpersist"

	EventSAdd        Event = "sadd"
	EventSRem        Event = "srem"
	EventSPop        Event = "spop"
	EventSInterStore Event = "sinterstore"
	EventSUnionStore Event = "sunionstore"
	EventSDiffStore  Event = "sdiffstore"

	EventZAdd             Event = "zadd"
	EventZIncr            Event = "zincr"
	EventZRem             Event = "zrem"
	EventZPopMin          Event = "zpopmin"
	EventZPopMax          Event = "zpopmax"
	EventZRemRangeByRank  Event = "zremrangebyrank"
	EventZRemRangeByScore Event = "zremrangebyscore"
	EventZRemRangeByLex   Event = "zremrangebylex"
	EventZRangeStore      Event = "zrangestore"
	EventZUnionStore      Event = "zunionstore"
	EventZInterStore      Event = "zinterstore"
	EventZDiffStore       Event = "zdiffstore"
	EventGeoSearchStore   Event = "geosearchstore"
	EventGeoRadiusStore   Event = "georadiusstore"

	EventXAdd                 Event = "xadd"
	EventXTrim                Event = "xtrim"
	EventXDel                 Event = "xdel"
	EventXSetID               Event = "xsetid"
	EventXGroupCreate         Event = "xgroup-create"
	EventXGroupSetID          Event = "xgroup-setid"
	EventXGroupDestroy        Event = "xgroup-destroy"
	EventXGroupCreateConsumer Event = "xgroup-createconsumer"
	EventXGroupDelConsumer    Event = "xgroup-delconsumer"
)

// Class returns the letter of an event's class, as in notify-keyspace-events.
func (e Event) Class() byte {
	switch e {
	case EventExpired:
		return 'x'
	case EventEvicted:
		return 'e'
	case EventNew:
		return 'n'
	case EventKeyMiss:
		return 'm'
	case EventDel, EventExpire, EventPersist, EventRenameFrom, EventRenameTo, EventCopyTo,
		EventMoveFrom, EventMoveTo, EventRestore:
		return 'g'
	case EventSet, EventSetRange, EventAppend, EventIncrBy, EventIncrByFloat, EventSetBit,
		EventPFAdd:
		return '$'
	case EventLPush, EventRPush, EventLPop, EventRPop, EventLSet, EventLInsert, EventLRem, EventLTrim,
		EventSortStore:
		return 'l'
	case EventHSet, EventHDel, EventHIncrBy, EventHIncrByFloat, EventHExpire, EventHExpired,
		EventHPersist:
		return 'h'
	case EventSAdd, EventSRem, EventSPop, EventSInterStore, EventSUnionStore, EventSDiffStore:
		return 's'
	case EventZAdd, EventZIncr, EventZRem, EventZPopMin, EventZPopMax, EventZRemRangeByRank,
		EventZRemRangeByScore, EventZRemRangeByLex, EventZRangeStore, EventZUnionStore,
		EventZInterStore, EventZDiffStore, EventGeoSearchStore, EventGeoRadiusStore:
		return 'z'
	case EventXAdd, EventXTrim, EventXDel, EventXSetID, EventXGroupCreate, EventXGroupSetID,
		EventXGroupDestroy, EventXGroupCreateConsumer, EventXGroupDelConsumer:
		return 't'
	}
	return 0
}

// OnReplica returns the event that a Redis replica reports in place of this one: that of the
// command which its master propagates. So a client that listens to all nodes hears only once that a
// key has expired.
func (e Event) OnReplica() Event {
	switch e {
	case EventExpired, EventEvicted:
		return EventDel
	case EventHExpired:
		return EventHDel
	case EventSPop:
		return EventSRem
	}
	return e
}

// Notify says what has happened to a key.
func (c *Ctx) Notify(e Event, key []byte) {
	c.tell(e, key)
	if c.OnChange != nil && (e.mayEndWaits() || c.Level < slotmap.LevelThird) && !c.borrows(key) {
		c.OnChange(c.Database, key)
	}
}

// mayEndWaits reports whether a client that waits for the key may get an answer after the event.
func (e Event) mayEndWaits() bool {
	switch e {
	case EventExpire, EventPersist, EventXTrim, EventXDel, EventXSetID, EventXGroupCreateConsumer,
		EventXGroupDelConsumer:
		return false
	}
	return true
}

func (c *Ctx) tell(e Event, key []byte) {
	if c.OnEvent != nil && !c.borrows(key) {
		c.OnEvent(e, c.Database, key)
	}
}

// notifyNew sends EventNew if the key does not exist yet. Waiters are not notified: only some
// members may want this event, and all members must serve the same waiters.
func (c *Ctx) notifyNew(key []byte) {
	if c.Wants == nil || !c.Wants(EventNew) {
		return
	}
	if v, _ := c.Peek(key); v == nil {
		c.tell(EventNew, key)
	}
}

// notifyAdded sends EventNew even if the key exists: in Redis, RENAME, COPY and RESTORE delete the
// old key first.
func (c *Ctx) notifyAdded(key []byte) {
	if c.Wants != nil && c.Wants(EventNew) {
		c.tell(EventNew, key)
	}
}
