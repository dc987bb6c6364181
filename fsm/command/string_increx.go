package command

import (
	"math"
	"math/big"
	"strconv"

	"github.com/redoubtdb/redoubt/fsm/command/cfloat"
	"github.com/redoubtdb/redoubt/resp"
)

// INCREX counts within bounds and lets the counter expire, which takes a script otherwise: a rate
// limiter is one command. It is of Redis 8.8; NX and XX are of Valkey 9.2.

func increxSpecs() []*Spec {
	return []*Spec{
		{Name: "increx", Arity: -2, Flags: Write | DenyOOM | Fast, Do: Parsed(parseIncrex, runIncrex),
			Level: stringIfLevel, Keys: oneKey("RW access update"), Since: "8.8.0", Group: "string",
			Complexity: "O(1)",
			Summary:    "Adds to a number within bounds, and changes when it expires"},
	}
}

const (
	errIncrexENX      = "ERR ENX flag requires an expiration"
	errIncrexBounds   = "ERR LBOUND can't be greater than UBOUND"
	errIncrexInt      = " is not an integer or out of range"
	errIncrexFloat    = " is not a valid float"
	errIncrexOverflow = "ERR applied increment would overflow"
	errIncrexInfinity = "ERR applied increment would be Infinity"
	errIncrexByInf    = "ERR BYFLOAT increment cannot be Infinity"
	errIncrexValueInf = "ERR value cannot be Infinity"
)

// increxOptions are those of INCREX. Numbers are in the fields that belong to the form of the
// increment.
type increxOptions struct {
	setOptions      // NX, XX, and when it expires
	onlyFirst  bool // ENX: unless it expires already
	saturate   bool

	ints   struct{ by, low, high int64 }
	floats struct{ by, low, high *big.Float } // by is nil for integers
}

func parseIncrex(a *Args) (o increxOptions) {
	var by, low, high []byte
	isFloat := false
	for rest := a.All[2:]; len(rest) > 0 && !a.Failed(); {
		used := 2
		switch word := rest[0]; {
		case EqualFold(word, "SATURATE"):
			o.saturate, used = true, 1
		case EqualFold(word, "NX") && !o.onlyOld:
			o.onlyNew, used = true, 1
		case EqualFold(word, "XX") && !o.onlyNew:
			o.onlyOld, used = true, 1
		case EqualFold(word, "ENX") && !o.persist:
			o.onlyFirst, used = true, 1
		case EqualFold(word, "PERSIST") && o.form == noExpire && !o.onlyFirst:
			o.persist, used = true, 1
		case len(rest) == 1:
			a.Fail(resp.ErrSyntax)
		case EqualFold(word, "BYINT") && !isFloat:
			by = rest[1]
		case EqualFold(word, "BYFLOAT") && (by == nil || isFloat):
			by, isFloat = rest[1], true
		case EqualFold(word, "LBOUND"):
			low = rest[1]
		case EqualFold(word, "UBOUND"):
			high = rest[1]
		default:
			o.expireOption(a, word, rest[1])
		}
		rest = rest[min(used, len(rest)):]
	}
	if o.onlyFirst && o.form == noExpire {
		a.Fail(errIncrexENX)
	}
	o.readExpire(a, "increx")
	if isFloat {
		o.readFloats(a, by, low, high)
	} else {
		o.readInts(a, by, low, high)
	}
	return o
}

// expireOption takes EX and the like.
func (o *increxOptions) expireOption(a *Args, word, value []byte) {
	f := parseExpireForm(word)
	if f == noExpire || o.persist || o.form != noExpire && o.form != f {
		a.Fail(resp.ErrSyntax)
		return
	}
	o.form, o.expire = f, value
}

func (o *increxOptions) readInts(a *Args, by, low, high []byte) {
	read := func(b []byte, name string, without int64) int64 {
		if b == nil {
			return without
		}
		n, ok := ParseInt(b)
		if !ok {
			a.Fail("ERR " + name + errIncrexInt)
		}
		return n
	}
	o.ints.by = read(by, "Increment", 1)
	o.ints.low = read(low, "LBOUND", math.MinInt64)
	o.ints.high = read(high, "UBOUND", math.MaxInt64)
	if o.ints.low > o.ints.high {
		a.Fail(errIncrexBounds)
	}
}

func (o *increxOptions) readFloats(a *Args, by, low, high []byte) {
	read := func(b []byte, name string, without *big.Float) *big.Float {
		if b == nil {
			return without
		}
		x, ok := cfloat.ParseLong(b)
		if !ok {
			a.Fail("ERR " + name + errIncrexFloat)
			return without
		}
		return x
	}
	largest := cfloat.LargestLong()
	o.floats.by = read(by, "Increment", new(big.Float))
	if o.floats.by.IsInf() {
		a.Fail(errIncrexByInf)
	}
	o.floats.low = read(low, "LBOUND", new(big.Float).Neg(largest))
	o.floats.high = read(high, "UBOUND", largest)
	if o.floats.low.Cmp(o.floats.high) > 0 {
		a.Fail(errIncrexBounds)
	}
}

func runIncrex(c *Ctx, o increxOptions) {
	deadline, ok := o.deadline(c, "increx")
	if !ok {
		return
	}
	s, ok := getString(c, c.Args[1])
	if !ok {
		return
	}
	text := []byte("0")
	if s != nil {
		text = s.Bytes()
	}
	declined := o.onlyNew && s != nil || o.onlyOld && s == nil
	var sum []byte
	e := EventIncrBy
	if o.floats.by != nil {
		sum, e = o.addFloat(c, text, declined), EventIncrByFloat
	} else {
		sum = o.addInt(c, text, declined)
	}
	if sum != nil {
		o.store(c, sum, deadline, e)
	}
}

// addInt replies, and returns the text of the new value, nil if there is none. declined says that
// the key does not meet NX or XX.
func (o *increxOptions) addInt(c *Ctx, text []byte, declined bool) []byte {
	old, ok := intArg(c, text)
	if !ok {
		return nil
	}
	by, low, high := o.ints.by, o.ints.low, o.ints.high
	sum, fits := addInts(old, by)
	outside := !fits || sum < low || sum > high
	switch {
	case declined || outside && !o.saturate:
		c.W.Array(2)
		c.W.Int(old)
		c.W.Int(0)
		return nil
	case outside && (!fits && by > 0 || fits && sum > high):
		sum = high
	case outside:
		sum = low
	}
	added := sum - old
	if (sum < old) != (added < 0) {
		c.W.Error(errIncrexOverflow)
		return nil
	}
	c.W.Array(2)
	c.W.Int(sum)
	c.W.Int(added)
	return strconv.AppendInt(nil, sum, 10)
}

// addFloat is addInt for C's long doubles (package cfloat).
func (o *increxOptions) addFloat(c *Ctx, text []byte, declined bool) []byte {
	old, ok := cfloat.ParseLong(text)
	switch {
	case !ok:
		c.W.Error(resp.ErrNotFloat)
		return nil
	case old.IsInf():
		c.W.Error(errIncrexValueInf)
		return nil
	}
	sum := cfloat.NewLong().Add(old, o.floats.by)
	above, below := sum.Cmp(o.floats.high) > 0, sum.Cmp(o.floats.low) < 0
	switch {
	case declined || (above || below) && !o.saturate:
		c.W.Array(2)
		c.W.DoubleText(cfloat.FormatLong(old))
		c.W.DoubleText([]byte("0"))
		return nil
	case above:
		sum = o.floats.high
	case below:
		sum = o.floats.low
	}
	added := cfloat.NewLong().Sub(sum, old)
	if cfloat.TooLarge(added) {
		c.W.Error(errIncrexInfinity)
		return nil
	}
	result := cfloat.FormatLong(sum)
	c.W.Array(2)
	c.W.DoubleText(result)
	c.W.DoubleText(cfloat.FormatLong(added))
	return result
}

// store puts the new value in place, and lets it expire as the options say.
func (o *increxOptions) store(c *Ctx, sum []byte, deadline int64, e Event) {
	key := c.Args[1]
	old, _ := c.ExpireAt(key)
	switch {
	case o.persist:
		c.PutString(key, sum, 0, e)
		if old != 0 {
			c.Notify(EventPersist, key)
		}
	case o.form == noExpire || o.onlyFirst && old != 0:
		c.PutString(key, sum, old, e)
	case deadline <= c.Now:
		c.Del(key, EventDel)
	default:
		c.PutString(key, sum, deadline, e)
		c.Notify(EventExpire, key)
	}
}
