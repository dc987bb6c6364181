package keyspace

import "math"

// The layout of a collection here is independent of Redis' encodings. OBJECT ENCODING reports the
// encoding that Redis would have chosen under this node's configured limits. These are read only
// for such a reply; no replicated state depends on them.

// CompactLimits are the sizes up to which Redis keeps containers in a compact encoding.
type CompactLimits struct {
	HashLen, HashValue       int64 // fields; bytes of the longest field or value
	ZSetLen, ZSetValue       int64 // members; bytes of the longest one
	SetLen                   int64 // integers
	TextSetLen, TextSetValue int64 // members of any other set; bytes of the longest one
	ListSize                 int64 // elements, or -1 to -5 for 4 to 64 KiB
}

// DefaultCompactLimits returns Redis' defaults. A value's sticky flag always refers to these.
func DefaultCompactLimits() CompactLimits {
	return CompactLimits{
		HashLen: hashListpackLen, HashValue: hashListpackValue,
		ZSetLen: blockMembers, ZSetValue: blockMember,
		SetLen: intsetLen, TextSetLen: 128, TextSetValue: 64, ListSize: -2,
	}
}

// Encoding returns the encoding of v as OBJECT ENCODING prints it. With other limits than the
// defaults it is that of a value that has just been made of the same elements. So is that of every
// list, and of every set that is no intset.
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
		if own.keeps(v, v.Len(), usual, v.others) {
			return "intset"
		}
		packed := int64(v.Len()) <= l.TextSetLen && int64(v.longest()) <= l.TextSetValue
		return pick(packed, "listpack", "hashtable")
	case *List:
		return pick(v.fitsNode(l.ListSize), "listpack", "quicklist")
	}
	return v.Encoding()
}

// fitsNode reports whether the list makes one listpack within a list-max-listpack-size.
func (l *List) fitsNode(size int64) bool {
	room := 8 << 10 // beside a number of elements
	if size < 0 {
		room = 2 << 10 << min(-size, 5)
	} else if int64(l.Len()) > max(size, 1) {
		return false
	}
	room -= packHead + 1
	var buf []byte
	l.Range(0, l.Len(), func(_ int, e []byte) bool {
		buf = appendText(buf[:0], e[:min(len(e), room+1)])
		room -= len(buf)
		return room >= 0
	})
	return room >= 0
}

func (s *Set) longest() (n int) {
	s.Each(func(m []byte) bool {
		n = max(n, len(m))
		return true
	})
	return n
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
