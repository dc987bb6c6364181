package keyspace

import (
	"fmt"

	"pgregory.net/rapid"
)

func drawBytes(t *rapid.T) []byte {
	return fmt.Appendf(nil, "%d", rapid.IntRange(0, 300).Draw(t, "element"))
}

func drawValue(t *rapid.T) Value {
	kind := rapid.SampledFrom([]Kind{KindString, KindList, KindSet, KindHash, KindZSet,
		KindStream}).Draw(t, "kind")
	v, err := NewValue(kind)
	if err != nil {
		t.Fatal(err)
	}
	for range rapid.IntRange(1, 5).Draw(t, "edits") {
		mutate(t, v)
	}
	return v
}

// mutate changes a value somehow.
func mutate(t *rapid.T, v Value) {
	n := rapid.SampledFrom([]int{1, 1, 1, 40, 300}).Draw(t, "times")
	grow := rapid.Bool().Draw(t, "grow")
	for range n {
		b := drawBytesFast(t, n)
		switch v := v.(type) {
		case *String:
			if grow {
				v.Append(b)
			} else {
				v.SetRange(len(b), b)
			}
		case *List:
			mutateList(v, b, grow)
		case *Set:
			if grow {
				v.Add(b)
			} else {
				v.Remove(b)
			}
		case *Hash:
			mutateHash(v, b, grow)
		case *ZSet:
			mutateZSet(v, b, grow)
		case *Stream:
			mutateStream(v, b, grow)
		}
	}
}

// drawBytesFast draws one number for many edits in a row.
func drawBytesFast(t *rapid.T, n int) []byte {
	if n == 1 {
		return drawBytes(t)
	}
	return fmt.Appendf(nil, "%d", rapid.Uint8().Draw(t, "element"))
}

// mutateHash lets some fields expire, and among them some not any more.
func mutateHash(h *Hash, b []byte, grow bool) {
	at := numberOf(b)
	_, there := h.Get(b)
	switch {
	case there && at%3 == 0:
		h.SetExpire(b, int64(at%20))
	case grow:
		h.Set(b, append(b, 'v'))
	case at%50 == 7:
		h.DeleteExpired(int64(at%20), &ExpiryBudget{h.Len() / 2, 1 << 30})
	default:
		h.Delete(b)
	}
}

func mutateList(l *List, b []byte, grow bool) {
	at := numberOf(b)
	switch {
	case grow && at%3 == 0:
		l.PushFront(b)
	case grow && at%3 == 1 && l.Len() > 0:
		l.InsertBefore(at%l.Len(), b)
	case grow:
		l.PushBack(b)
	case l.Len() == 0:
	case at%50 == 7:
		l.Trim(at%l.Len(), l.Len()-1-at%3)
	case at%4 == 0:
		l.PopFront()
	case at%4 == 1:
		l.PopBack()
	case at%4 == 2:
		l.Remove(at % l.Len())
	default:
		l.Set(at%l.Len(), append(b, 's'))
	}
}

// mutateZSet gives every third number the score of others, so that the order of bytes counts too.
func mutateZSet(z *ZSet, b []byte, grow bool) {
	at := numberOf(b)
	switch {
	case grow:
		z.Set(b, float64(at%3*z.Len()))
	case at%50 == 7 && z.Len() > 0:
		z.RemoveRange(at%z.Len(), z.Len())
	default:
		z.Remove(b)
	}
}

func numberOf(b []byte) (n int) {
	for _, c := range b {
		n = n*10 + int(c-'0')
	}
	return n
}
