package command

import (
	"slices"
	"strconv"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
)

// How a command runs whose keys belong to several groups. Its spec says which way, and package
// shardgroup/cross goes that way. The handler is the usual one, and runs where the keys are.

// Crossing is a way across groups. Every command with several keys, or over all slots, has one.
type Crossing uint8

// The ways.
const (
	// Each group runs the command with its own keys, or all groups if it has none.
	Sums    Crossing = iota + 1 // the replies are numbers, and are added
	Agrees                      // the replies are the same
	ByKey                       // they are arrays with an element for each key
	Gathers                     // they are arrays, and are joined
	Picks                       // one group answers: see Spec.Pick

	// ByStream runs the command once for each stream.
	ByStream

	// The command runs with the first key that exists, and wants a value of this kind.
	TakesList
	TakesZSet

	// Each group whose keys the command writes runs all of it, and borrows the other keys: it has
	// copies of them for that time. Of a key that is only overwritten it borrows the presence.
	Borrows       // whole values
	BorrowsEnds   // the first and the last element of lists
	BorrowsMember // whether sets have the member that is the last argument
)

// Awaits returns the kind of value that a blocking command which crosses in this way waits for.
func (x Crossing) Awaits() keyspace.Kind {
	switch x {
	case ByStream:
		return keyspace.KindStream
	case TakesZSet:
		return keyspace.KindZSet
	}
	return keyspace.KindList
}

// WithKeys returns a valid request with only some of its keys. all are the positions of its keys,
// and kept some of those.
func (s *Spec) WithKeys(args [][]byte, all, kept []int) [][]byte {
	k := &s.Keys[0]
	step := max(k.Step, 1)
	rest := args[all[len(all)-1]+step:]
	out := append(make([][]byte, 0, all[0]+len(kept)*step+len(rest)), args[:all[0]]...)
	for _, at := range kept {
		out = append(out, args[at:at+step]...)
	}
	if k.KeyNum {
		out[k.Index] = strconv.AppendInt(nil, int64(len(kept)), 10)
	}
	if s.Cross != ByStream {
		return append(out, rest...)
	}
	for _, at := range kept { // its id
		out = append(out, args[at+len(all)])
	}
	return out
}

// Share is how much of a key is lent. The numbers are on the bus.
type Share uint8

// The shares.
const (
	SharePresence Share = iota
	ShareWhole
	ShareEnds
	ShareMember
)

// ShareOf returns how much a command that borrows needs of a key.
func (s *Spec) ShareOf(use KeyUse) Share {
	switch {
	case s.Cross == BorrowsEnds:
		return ShareEnds
	case s.Cross == BorrowsMember:
		return ShareMember
	case use.Read:
		return ShareWhole
	}
	return SharePresence
}

// MaxLentBytes bounds the payloads that one command borrows.
const MaxLentBytes = 8 << 20

// Loan is a copy of a key for another group.
type Loan struct {
	Key     []byte
	Kind    keyspace.Kind // 0: there is no such key
	Expire  int64
	Payload []byte // as of DUMP; if it is empty, an empty string stands in for the value
}

// Lend returns a share of a key. ok is false if that is far larger than MaxLentBytes.
func (c *Ctx) Lend(key []byte, share Share, member []byte) (l Loan, ok bool) {
	counted := c.Lookups
	c.Lookups = nil // the borrower counts
	v, expire := c.lookup(key)
	c.Lookups = counted
	if l.Key = key; v == nil {
		return l, true
	}
	const overhead = 16 // a value may take that many times more memory than its payload
	if share == ShareWhole && c.bytesOf(key) > overhead*MaxLentBytes {
		return l, false
	}
	l.Kind, l.Expire = v.Kind(), expire
	if v = shareOf(v, share, member); v != nil {
		l.Payload = dump(v)
	}
	return l, len(l.Payload) <= MaxLentBytes
}

// shareOf returns a value that a command cannot tell from v, or nil if any other kind will do.
func shareOf(v keyspace.Value, share Share, member []byte) keyspace.Value {
	if l, ok := v.(*keyspace.List); ok && share == ShareEnds {
		ends := keyspace.NewList()
		ends.PushBack(l.Index(0))
		ends.PushBack(l.Index(l.Len() - 1))
		return ends
	}
	if s, ok := v.(*keyspace.Set); ok && share == ShareMember {
		if !s.Has(member) {
			member = append(slices.Clip(member), '.') // a set is never empty
		}
		one := keyspace.NewSet()
		one.Add(member)
		return one
	}
	if share == ShareWhole {
		return v
	}
	return nil
}

// Borrow stores the copy of a key, for which Ctx.Borrowed has to report true. The key was alive by
// the lender's time, so it is by this group's.
func (c *Ctx) Borrow(l *Loan) {
	if l.Kind == 0 {
		return
	}
	r := &restorer{level: c.Level, value: keyspace.NewString(nil)}
	if len(l.Payload) > 0 {
		if err := r.read(l.Payload); err != nil {
			panic("command: a borrowed value cannot be read: " + err.Error())
		}
	}
	expire := l.Expire
	if expire != 0 {
		expire = max(expire, c.Now)
	}
	c.putLoan(l.Key, r.value, expire)
}

func (c *Ctx) borrows(key []byte) bool { return c.Borrowed != nil && c.Borrowed(key) }
