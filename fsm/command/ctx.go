package command

import (
	"math"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/fsm/command/hll"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Ctx is what a handler sees of the world: its arguments, the reply, the keys.
// One Ctx may serve many commands one after another; it is not for concurrent use.
//
// The accessors hide expired keys, so that handlers need not deal with expiry; fields.go does the
// same for fields of hashes. Accessors that write may be called only while Applying; they panic
// otherwise, because a view that writes is our bug.
type Ctx struct {
	Args [][]byte     // the name included; valid during Run only
	W    *resp.Writer // muted on members whose client is elsewhere

	Keys     *keyspace.Keyspace
	Database uint32         // that the command runs in
	Dict     *keyspace.Dict // of the slot of the command's keys; nil: none, or several slots
	// Databases returns the number of databases. It is nil while an entry is applied: the database
	// numbers in an entry were checked before it was proposed.
	Databases func() int
	// HasAllSlots, if set, reports whether this group serves every slot.
	HasAllSlots func() bool
	// Borrowed, if set, reports whether a key is another group's: see cross.go.
	Borrowed func(key []byte) bool

	// Compact returns the limits of Redis' compact encodings, which only OBJECT ENCODING and the
	// like look at: members may have different ones. nil: the defaults.
	Compact func() keyspace.CompactLimits
	// Estimates, if set, saves PFCOUNT work. Contexts may share it.
	Estimates *Estimates

	Now        int64 // ms since 1970: the entry's time when applying, the trusted time in a view
	MachineNow int64 // ms: the time up to which expiry has been agreed on
	Rand       *Rand
	Nodes      keyspace.NodeLimits // of streams, as the entry says
	Level      slotmap.Level       // of the entry: what a level means never changes

	// ExpiryPaused says that no key or field expires: see ExpiryNow.
	ExpiryPaused bool

	// Micros, if set, returns Now with microseconds, for TIME.
	Micros func() int64

	// Applying tells a committed command from a read-only view.
	Applying bool
	// NeedTick is set when a key or field was hidden because it expired by Now, while the
	// members have not yet agreed that it did (view only): the reply must not
	// leave the node before a tick has been applied.
	NeedTick bool

	// MaxElements is how many elements a read may look at, 0: any number. NeedCopy is set if it
	// wants more: it will be run again, on a copy of its keys. See work.go.
	MaxElements int
	NeedCopy    bool
	// Looked is how many elements a write or a transaction has looked at, Before how many the
	// commands before the present one have. See work.go.
	Looked, Before int
	// Frozen is such a copy of all keys, for commands without keys; nil: Keys has them.
	Frozen *keyspace.Frozen
	// Gate is set for a command without keys that was sent to the owner of a slot: see
	// scan_cluster.go. It returns the epoch of a slot's gate, and whether the group serves the slot.
	Gate func(slot uint16) (epoch uint64, open bool)

	// Prepared, if set, returns the value that a write is about to build, provided it was built in
	// advance. OnBuilt is set during that advance run and receives the value. See build.
	Prepared func(c *Ctx) (v any, ok bool)
	OnBuilt  func(v any)
	// ValidUntil is lowered to the expire time of each key and field that is found alive.
	ValidUntil int64

	// Untouched says that lookups do not count as uses for LRU and LFU; see keyspace.Usage.
	Untouched bool

	// Full says that the keys take more memory than they may and nothing can be evicted. Only
	// scripts that are evaluated look at it, and AllowFull lets them go on all the same.
	Full, AllowFull bool

	// OtherSlots is set by a script that may use all slots that are served here, each call one.
	OtherSlots bool

	// Lookups, if set, counts hits and misses: of all lookups in a view, and of Read in a write.
	// OnlyReads counts all lookups even while Applying: the command is a read in a transaction or
	// script that may write. OnMiss, if set, is called for each key that is counted as a miss.
	Lookups   *Lookups
	OnlyReads bool
	OnMiss    func(database uint32, key []byte)

	// OnFieldsExpired, if set, is told how many expired fields of a hash a write has deleted.
	OnFieldsExpired func(n int)

	// Call runs another command inside this one and writes its reply to w.
	Call func(args [][]byte, w *resp.Writer)

	// User is the name of the script's user; "" for all who may do everything.
	User string
	// Permits reports whether the script's user may run a command, and whether the command is
	// known; nil: all commands are allowed.
	Permits func(args [][]byte) (yes, known bool)

	// Again says that this script has run before and was undone: MONITOR has shown its commands
	// already.
	Again bool
	// Stopped, if not nil, tells a script to stop. A script that is cut short, or cannot begin for
	// no fault of its own, sets Aborted. Then its writes are undone, with those of its transaction.
	Stopped *atomic.Bool
	Aborted bool
	// Libraries are those that the first FCALL of a transaction has found; the others use them too.
	Libraries []slotmap.Library
	// ErrorCounted is set by a script whose reply is the error of a command that it has called.
	ErrorCounted bool
	// Made is the bytes of values that a script's commands have created. The script engine resets
	// it to 0 when it reads it.
	Made int64

	// OnEvent, if set, is called for each change. See Event.
	OnEvent func(e Event, database uint32, key []byte)
	// Wants reports whether there is a listener for an event that takes extra work to detect; nil:
	// there is none.
	Wants func(e Event) bool
	// Publish sends a message once what the command at hand does is committed, and returns how many
	// clients would get it now.
	Publish func(sharded bool, channel, message []byte) (receivers int)

	// OnChange and OnClear are set while clients wait for keys. OnChange is called for each change
	// that may end a wait, OnClear when a database, or EveryDatabase, is flushed. OnClear returns
	// how many awaited keys count as compared.
	OnChange func(database uint32, key []byte)
	OnClear  func(database uint32) (compared int)

	// OnWait takes what the command waits for; nil: it must not wait. Handlers call Wait.
	OnWait func(w Wait)
	// Ready is the key with which a command that has waited is run again, nil the first time.
	Ready []byte

	request Args // of the command at hand: see Parsed
}

// Estimates is what PFCOUNT remembers. The zero value is empty.
type Estimates = hll.Estimates

// EncodingOf returns the encoding that Redis would have chosen for v.
func (c *Ctx) EncodingOf(v keyspace.Value) string {
	if c.Compact == nil {
		return keyspace.DefaultCompactLimits().Encoding(v)
	}
	return c.Compact().Encoding(v)
}

// Caller is the user who runs a script, and decides which commands it may call. It is asked only on
// the member where the script runs.
type Caller interface {
	Name() string
	May(spec *Spec, args [][]byte) bool
	Refuse(spec *Spec, args [][]byte) (text string) // the error, "" if allowed; logs a denial
}

// Lookups is how many keys were found, and how many were not.
type Lookups struct{ Hits, Misses uint64 }

func (l *Lookups) count(found bool) {
	if found {
		l.Hits++
	} else {
		l.Misses++
	}
}

// Get returns the value of key to read from, nil if there is none.
func (c *Ctx) Get(key []byte) keyspace.Value {
	v, _ := c.lookup(key)
	return v
}

// Read is Get for a key whose lookup Redis counts as a hit or miss even if the command writes: the
// source of SUNIONSTORE, the key of GETDEL. A command that has waited was counted before it did.
func (c *Ctx) Read(key []byte) keyspace.Value {
	before := c.OnlyReads
	c.OnlyReads = c.Ready == nil
	v, _ := c.lookup(key)
	c.OnlyReads = before
	return v
}

// uncounted is Peek for a lookup that is neither a hit nor a miss.
func (c *Ctx) uncounted(key []byte) (v keyspace.Value, expire int64) {
	before := c.Lookups
	c.Lookups = nil
	v, expire = c.Peek(key)
	c.Lookups = before
	return v, expire
}

// Peek returns value and expire time of key, nil and 0 if there is none, for commands that ask
// about a key without using it.
func (c *Ctx) Peek(key []byte) (v keyspace.Value, expire int64) {
	before := c.Untouched
	c.Untouched = true
	v, expire = c.lookup(key)
	c.Untouched = before
	return v, expire
}

// stored returns the value of key even if it has expired, nil if there is none. The lookup counts
// neither as a use of the key nor as a hit or miss.
func (c *Ctx) stored(key []byte) keyspace.Value {
	if v, _, ok := c.DictOf(key).Lookup(key); ok {
		return v
	}
	return nil
}

// Edit returns the value of key to change in place, nil if there is none. Call
// Touched after the change, or Del if the value became empty.
func (c *Ctx) Edit(key []byte) keyspace.Value {
	if v, _ := c.lookup(key); v == nil {
		return nil
	}
	return c.editThere(key)
}

// editThere is Edit for a key that was just found.
func (c *Ctx) editThere(key []byte) keyspace.Value {
	c.mustApply()
	return c.DictOf(key).Edit(key)
}

// Put stores v at key without an expire time.
func (c *Ctx) Put(key []byte, v keyspace.Value, e Event) { c.PutExpireAt(key, v, 0, e) }

// PutExpireAt stores v at key with the expire time ms, 0 for none.
func (c *Ctx) PutExpireAt(key []byte, v keyspace.Value, ms int64, e Event) {
	c.notifyNew(key)
	c.put(key, v, ms, e)
}

func (c *Ctx) put(key []byte, v keyspace.Value, ms int64, e Event) {
	c.mustApply()
	c.DictOf(key).Put(key, v, ms)
	c.Notify(e, key)
}

// putLoan stores the copy of a borrowed key, without an event. A read may borrow too.
func (c *Ctx) putLoan(key []byte, v keyspace.Value, ms int64) { c.DictOf(key).Put(key, v, ms) }

// GiveBack deletes the copy of a borrowed key, whatever the command has made of it.
func (c *Ctx) GiveBack(l *Loan) { c.DictOf(l.Key).Delete(l.Key) }

// PutString stores a copy of the string b at key with the expire time ms, 0 for none.
func (c *Ctx) PutString(key, b []byte, ms int64, e Event) {
	c.mustApply()
	c.notifyNew(key)
	c.DictOf(key).PutString(key, b, ms)
	c.Notify(e, key)
}

// PutStringKeepTTL stores a copy of the string b at key and keeps the expire time that key has.
func (c *Ctx) PutStringKeepTTL(key, b []byte, e Event) {
	_, expire := c.lookup(key)
	c.PutString(key, b, expire, e)
}

// Del removes key and reports whether it was there.
func (c *Ctx) Del(key []byte, e Event) bool {
	c.mustApply()
	v, _ := c.lookup(key)
	if !c.DictOf(key).Delete(key) || v == nil {
		return false
	}
	c.Notify(e, key)
	return true
}

// ExpireAt returns the expire time of key in ms, 0 if it has none; false if
// there is no such key.
func (c *Ctx) ExpireAt(key []byte) (int64, bool) {
	v, expire := c.lookup(key)
	return expire, v != nil
}

// SetExpireAt gives key the expire time ms and reports whether key is there.
func (c *Ctx) SetExpireAt(key []byte, ms int64) bool {
	c.mustApply()
	if v, _ := c.lookup(key); v == nil {
		return false
	}
	c.DictOf(key).SetExpire(key, ms)
	c.Notify(EventExpire, key)
	return true
}

// Persist removes the expire time of key and reports whether it had one.
func (c *Ctx) Persist(key []byte) bool {
	c.mustApply()
	if v, expire := c.lookup(key); v == nil || expire == 0 {
		return false
	}
	c.DictOf(key).SetExpire(key, 0)
	c.Notify(EventPersist, key)
	return true
}

// groupsChanged is Touched for a change of consumer groups, which WATCH does not see.
func (c *Ctx) groupsChanged(key []byte) { c.DictOf(key).UpdateSize(key) }

// Touched marks key as changed after its value was changed in place.
func (c *Ctx) Touched(key []byte, e Event) {
	c.mustApply()
	c.DictOf(key).Touch(key)
	c.Notify(e, key)
}

// Gone reports whether a key with this value and expire time has expired, or is a hash whose fields
// have all expired. Handlers that iterate over keys call it for each; it sets NeedTick where Get
// would.
func (c *Ctx) Gone(v keyspace.Value, expire int64) bool { return c.Expired(expire) || c.emptied(v) }

// ExpiryNow returns the time by which keys and fields expire: Now, or 0 while expiry is paused.
func (c *Ctx) ExpiryNow() int64 {
	if c.ExpiryPaused {
		return 0
	}
	return c.Now
}

// passed reports whether a command that gives this deadline, in the form f, deletes at once.
func (c *Ctx) passed(deadline int64, f expireForm) bool {
	if f.absolute() {
		return deadline <= c.ExpiryNow()
	}
	return deadline <= c.Now
}

// Expired reports whether a key or a field with this expire time has expired.
func (c *Ctx) Expired(expire int64) bool {
	if expire == 0 {
		return false
	}
	if c.ExpiryNow() <= expire {
		c.ValidUntil = min(c.ValidUntil, expire)
		return false
	}
	if c.MachineNow <= expire {
		c.NeedTick = true
	}
	return true
}

// bytesOf returns about how much memory a key takes. The key must be there.
func (c *Ctx) bytesOf(key []byte) int64 {
	d := c.DictOf(key)
	return d.BytesAt(d.Find(key))
}

// tracked returns what this member keeps about the use of keys, nil if nothing.
func (c *Ctx) tracked() *keyspace.Usage { return c.Keys.Tracked() }

// idle returns for how many ms a key was not used, 0 if that is not kept. The key must be there.
func (c *Ctx) idle(key []byte) int64 {
	d := c.DictOf(key)
	return d.Idle(d.Find(key), c.Now)
}

// frequency returns how often a key is used, up to 255; 0 if that is not kept. The key must be
// there.
func (c *Ctx) frequency(key []byte) int64 {
	d := c.DictOf(key)
	return d.Frequency(d.Find(key), c.Now)
}

// setLastUse notes that a key was last used at a time in ms, if such times are kept.
func (c *Ctx) setLastUse(key []byte, ms int64) { c.DictOf(key).SetIdle(key, ms) }

// setFrequency notes how often a key is used, if that is kept.
func (c *Ctx) setFrequency(key []byte, frequency uint8) {
	c.DictOf(key).SetFrequency(key, frequency, c.Now)
}

// In returns a context for another database. All else is the same.
func (c *Ctx) In(database uint32) *Ctx {
	c.mustApply()
	other := *c
	if other.Database = database; c.Dict != nil {
		other.Dict = other.DictIn(c.Dict.Slot())
	}
	return &other
}

// DictOf returns the dictionary of a key. It is for the accessors in this file and for the state
// machine, not for handlers.
func (c *Ctx) DictOf(key []byte) *keyspace.Dict {
	if c.Dict != nil {
		return c.Dict
	}
	return c.findDict(key)
}

func (c *Ctx) findDict(key []byte) *keyspace.Dict {
	if c.borrows(key) {
		return c.Keys.Slot(slotmap.KeySlot(key)).Make(keyspace.LoanDatabase)
	}
	return c.DictIn(slotmap.KeySlot(key))
}

// DictIn returns the dictionary of a slot. It is for the state machine, not for handlers.
func (c *Ctx) DictIn(slot uint16) *keyspace.Dict {
	s := c.Keys.Slot(slot)
	if c.Applying {
		return s.Make(c.Database)
	}
	return s.In(c.Database)
}

// Len returns the number of keys in the database, expired ones included.
func (c *Ctx) Len() int {
	if c.Frozen != nil {
		return c.Frozen.DB(c.Database).Keys
	}
	return c.Keys.DB(c.Database).Len()
}

// Scan visits keys of the database from a cursor on, about count of them, and returns where to go
// on, 0 at the end. Handlers ask Gone about each.
func (c *Ctx) Scan(
	cursor uint64, count int, visit func(key []byte, v keyspace.Value, expire int64),
) (next uint64) {
	if c.Frozen != nil {
		return c.Frozen.Scan(c.Database, cursor, count, visit)
	}
	return c.Keys.DB(c.Database).Scan(cursor, count, visit)
}

// allGatesOpen reports whether Gate is known to find every slot served. A copy of the keys has the
// gates of its own time.
func (c *Ctx) allGatesOpen() bool {
	return c.Frozen == nil && c.HasAllSlots != nil && c.HasAllSlots()
}

// EachKey visits all keys of the database. Handlers ask Gone about each.
func (c *Ctx) EachKey(visit func(key []byte, v keyspace.Value, expire int64)) {
	if c.Frozen == nil {
		c.Scan(0, math.MaxInt, visit)
		return
	}
	c.Frozen.Each(c.Database, visit)
}

// eachKeyOfAll visits the keys of all databases, and calls begin before those of each database that
// has some. Handlers ask Gone or Expired about each key.
func (c *Ctx) eachKeyOfAll(
	begin func(database uint32), visit func(key []byte, v keyspace.Value, expire int64),
) {
	const keysAtOnce = 1000
	for _, db := range c.Keys.DBs() {
		if db.Len() == 0 {
			continue
		}
		begin(db.Number())
		for cursor := db.Scan(0, keysAtOnce, visit); cursor != 0; {
			cursor = db.Scan(cursor, keysAtOnce, visit)
		}
	}
}

// build returns the new value that a command is about to store: the prepared one if there is one,
// otherwise the result of fresh. The number of elements is how many fresh will read. If ok is false
// the handler must return at once: the command is refused, or is not being applied.
func build[T any](c *Ctx, elements int, fresh func() T) (v T, ok bool) {
	if c.tooManyToCombine(elements) {
		return v, false
	}
	c.looks(elements)
	v, found := inAdvance(c, elements, fresh)
	if c.Applying && !found {
		v = fresh()
	}
	return v, c.Applying
}

// inAdvance returns the result of fresh, if this member has computed it before the entry
// (fsm/prepared.go). fresh must not count work, reply or notify: on such a member it does not run
// when the entry is applied. Unless c.Applying, the handler must return at once: that run only
// measures the work, or computes the result on copies of the keys.
func inAdvance[T any](c *Ctx, elements int, fresh func() T) (v T, found bool) {
	switch {
	case elements <= LongRead:
	case c.OnBuilt != nil:
		c.OnBuilt(fresh())
	case !c.Applying:
		c.needsCopy(elements)
	case c.Prepared != nil:
		if made, ok := c.Prepared(c); ok {
			return made.(T), true
		}
	}
	return v, false
}

// KeyAt returns the key of a rank, 0 to Len()-1, its value and its expire time. The ranks change
// with every write.
func (c *Ctx) KeyAt(rank int) (key []byte, v keyspace.Value, expire int64) {
	return c.Keys.DB(c.Database).KeyAt(rank)
}

// firstKey returns the key of the lowest rank that is not Gone; false if there is none.
func (c *Ctx) firstKey() (first []byte, found bool) {
	c.Keys.DB(c.Database).Each(func(key []byte, v keyspace.Value, expire int64) bool {
		c.alsoLooks(1)
		if !c.Gone(v, expire) {
			first, found = key, true
		}
		return !found
	})
	return first, found
}

// Clear removes all keys of the database.
func (c *Ctx) Clear() {
	c.mustApply()
	c.Keys.DB(c.Database).Clear()
	c.cleared(c.Database)
}

// ClearAll removes all keys of all databases.
func (c *Ctx) ClearAll() {
	c.mustApply()
	c.Keys.Clear()
	c.cleared(EveryDatabase)
}

// EveryDatabase stands for all databases in OnClear.
const EveryDatabase = math.MaxUint32

func (c *Ctx) cleared(database uint32) {
	c.looks(clearSteps)
	if c.OnClear != nil {
		c.alsoLooks(c.OnClear(database) / comparedSteps)
	}
}

// lookup returns the value and expire time of key, nil and 0 if there is none.
func (c *Ctx) lookup(key []byte) (keyspace.Value, int64) {
	d := c.DictOf(key)
	var pos int
	if c.Applying {
		pos = d.FindToWrite(key)
	} else {
		pos = d.Find(key)
	}
	if u := c.tracked(); u != nil && pos >= 0 && !c.Untouched {
		var entropy uint64
		if u.Frequency { // the first look at the generator costs its seeding
			entropy = c.Rand.Peek()
		}
		d.Use(pos, c.Now, entropy)
	}
	v, expire, ok := d.ValueAt(pos)
	ok = ok && !c.Gone(v, expire)
	if c.Lookups != nil && (!c.Applying || c.OnlyReads) {
		c.Lookups.count(ok)
		if !ok && c.OnMiss != nil {
			c.OnMiss(c.Database, key)
		}
	}
	if !ok {
		return nil, 0
	}
	return v, expire
}

func (c *Ctx) mustApply() {
	if !c.Applying {
		panic("command: a read-only view must not change anything")
	}
}

// anySlot reports whether the command runs as one whose patterns may name keys in any slot.
func (c *Ctx) anySlot() bool {
	return c.Dict == nil && c.HasAllSlots != nil && c.Level >= slotmap.LevelThird
}
