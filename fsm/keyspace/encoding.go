package keyspace

import "math"

// The layout of a collection here is independent of Redis' encodings. OBJECT ENCODING reports the
// encoding that Redis would have chosen under this node's configured limits. These are read only
// for such a reply; no replicated state depends on them.

// CompactLimits are the sizes up to which Redis keeps containers in a compact encoding.
type CompactLimits struct {
	HashLen, HashValue int64 // fields; bytes of the longest field or value
	ZSetLen, ZSetValue int64 // members; bytes of the longest one
	SetLen             int64 // integers
}

// DefaultCompactLimits returns Redis' defaults. A value's sticky flag always refers to these.
func DefaultCompactLimits() CompactLimits {
	return CompactLimits{
		HashLen: hashListpackLen, HashValue: hashListpackValue,
		ZSetLen: blockMembers, ZSetValue: blockMember,
		SetLen: intsetLen,
	}
}

// Encoding returns the encoding of v as OBJECT ENCODING prints it. With other limits than the
// defaults it is that of a value that has just been made of the same elements.
func (l CompactLimits) Encoding(v Value) string {
	d := DefaultCompactLimits()
	switch v := v.(type) {
	case *Hash:
		own, usual := limit{l.HashLen, l.HashValue}, limit{d.HashLen, d.HashValue}
		return pick(own.keeps(v, v.Len(), usual, v.longest), "listpack", "hashtable")
	case *ZSet:
		own, usual := limit{l.ZSetLen, l.ZSetValue}, limit{d.ZSetLen, d.ZSetValue}
		return pick(own.keeps(v, v.Len(), usual, v.longest), "listpack", "skiplist")
	case *Set:
		own, usual := limit{l.SetLen, 0}, limit{d.SetLen, 0}
		return pick(own.keeps(v, v.Len(), usual, v.others), "intset", "hashtable")
	}
	return v.Encoding()
}

func pick(compact bool, yes, no string) string {
	if compact {
		return yes
	}
	return no
}

// limit is the compact limit of one type: the number of elements, and the bytes of the longest.
type limit struct{ length, value int64 }

// keeps reports whether a value of n elements is compact. It looks at the elements only if usual,
// the default limit, does not tell.
func (l limit) keeps(v Sticky, n int, usual limit, longest func() int) bool {
	switch {
	case int64(n) > l.length:
		return false
	case v.Sticky() && l.length <= usual.length && l.value <= usual.value:
		return false
	case !v.Sticky() && l.value >= usual.value:
		return true
	}
	return int64(longest()) <= l.value
}

func (h *Hash) longest() (n int) {
	h.Each(func(field, value []byte) bool {
		n = max(n, len(field), len(value))
		return true
	})
	return n
}

func (z *ZSet) longest() (n int) {
	z.Range(0, z.Len(), func(member []byte, _ float64) bool {
		n = max(n, len(member))
		return true
	})
	return n
}

// others returns 0 if all members are integers, and math.MaxInt otherwise.
func (s *Set) others() (n int) {
	s.Each(func(m []byte) bool {
		if !isInt(m) {
			n = math.MaxInt
		}
		return n == 0
	})
	return n
}
