package long

// sharedBytes is the length from which writing a slice by itself costs less than copying it.
const sharedBytes = 128 << 10

// Parts is a message on its way to a file or a connection. It refers to long slices and does not
// copy them. The zero value is empty.
type Parts struct {
	End []byte // the last part, to which the caller appends what is short

	before [][]byte
	size   int // of before
}

// Add appends b, which must not change until Reset.
func (p *Parts) Add(b []byte) {
	if len(b) < sharedBytes {
		p.End = append(p.End, b...)
		return
	}
	p.before, p.size = append(p.before, p.End, b), p.Len()+len(b)
	p.End = p.End[len(p.End):]
}

// Len returns the length of the message.
func (p *Parts) Len() int { return p.size + len(p.End) }

// All yields the parts in their order.
func (p *Parts) All(yield func([]byte) bool) {
	for _, b := range p.before {
		if !yield(b) {
			return
		}
	}
	yield(p.End)
}

// Reset empties the message. It keeps a buffer of up to keepBytes for the next one.
func (p *Parts) Reset(keepBytes int) {
	if cap(p.End) > keepBytes || p.before != nil { // then End may be the rest of a larger buffer
		p.End = nil
	}
	*p = Parts{End: p.End[:0]}
}
