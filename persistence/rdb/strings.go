package rdb

// Strings decodes the values of string keys that ReadRaw has given. Unlike Restore it makes no
// garbage. The zero value is ready.
type Strings struct {
	src source
	r   Reader
}

// Text returns the string of v, which needs Encoded. It is valid until the next call.
func (s *Strings) Text(v *Value) (_ []byte, err error) {
	s.src = source{buf: v.Encoded, end: len(v.Encoded), base: v.Offset}
	s.r.src, s.r.longest = &s.src, maxStringBytes
	s.r.a, err = s.r.string(s.r.a)
	return s.r.a, s.r.located(err)
}
