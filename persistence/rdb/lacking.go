package rdb

import "fmt"

// Lacking is a key of a type that Redis or Valkey have, and Redoubt does not.
type Lacking struct {
	DB     int
	Name   []byte // valid until Reader.Skip returns
	Type   string // such as "array", or "module ReJSON-RL"
	Offset int64  // of its value in the file
}

// lack passes a key to Skip. Without that it is an error, which names the key, so that the user can
// delete it at the source.
func (r *Reader) lack(l Lacking) error {
	if r.Skip == nil {
		return r.nameUnsupported(l.Name, unsupported("%s", l.Type))
	}
	return fromHandler(r.Skip(l))
}

// lackingKey steps over the value of a key whose type has no Kind.
func (r *Reader) lackingKey(valueType byte) error {
	l := Lacking{DB: r.db, Name: r.name, Offset: r.src.offset()}
	// The streamReader is used for its numbers and loops, which stop at the first error.
	s := &streamReader{Reader: r}
	text := func() {
		if s.err == nil {
			s.err = r.skipString()
		}
	}
	const firstWithBitmaps = 16
	switch redis := r.isNewerRedis(); {
	case valueType == typeModule || valueType == typeModule2:
		l.Type = moduleName(s.length())
		if s.err == nil && valueType == typeModule { // only the module knows where it ends
			return r.nameUnsupported(l.Name, unsupported("%s, as Redis 4.0-rc wrote it", l.Type))
		}
		if s.err == nil {
			s.err = r.skipModuleParts()
		}
	case !redis && valueType == typePathHash:
		l.Type = "path hash"
		s.times(s.length(), func() {
			text()
			s.times(s.length(), func() { text(); text() })
		})
	case redis && valueType == typeArray:
		l.Type = "array"
		s.skipArray(text)
	case redis && valueType == typeBitmap && r.version >= firstWithBitmaps:
		l.Type = "roaring bitmap"
		s.length()
		text()
	case redis && (valueType == typeLimiter || valueType == typeBitmap): // its number has changed
		l.Type = "GCRA rate limiter"
		s.length()
	case redis && valueType == typeSetPackMeta:
		l.Type = timedSet
		s.fixed()
		text()
	case redis && valueType == typeSetMeta:
		l.Type = timedSet
		s.fixed()
		s.times(s.length(), func() { s.length(); text() })
	default:
		return r.nameUnsupported(l.Name, unsupported(
			"type %d of version %d, which is unknown and so cannot be left out", valueType, r.version))
	}
	if s.err != nil {
		return s.err
	}
	return r.lack(l)
}

const (
	timedSet  = "set with members that expire"
	givenBack = "stream with entries that XNACK has given back"
)

// skipArray steps over a sparse array: its elements have an index, a tag and a value.
func (s *streamReader) skipArray(text func()) {
	const tagText, tagInteger, tagFloat, tagShortText = 0, 1, 2, 3
	elements := s.length()
	if s.length() != 0 {
		s.length() // where ARINSERT goes on
	}
	s.times(elements, func() {
		s.length()
		switch tag := s.length(); tag {
		case tagText, tagShortText:
			text()
		case tagInteger, tagFloat:
			s.fixed()
		default:
			s.fail(corrupt("an array's element has the tag %d", tag))
		}
	})
}

// moduleName reads the id of a module's type: nine characters of six bits, and ten bits of version.
func moduleName(id uint64) string {
	const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
	var name [9]byte
	for i := range name {
		name[i] = alphabet[id>>(58-6*i)&63]
	}
	if string(name[:]) == "vectorset" {
		return "vector set"
	}
	return fmt.Sprintf("module %s", name)
}

// skipModuleAux skips what a module keeps besides keys: its id, and parts.
func (r *Reader) skipModuleAux() error {
	if _, _, err := r.src.length(); err != nil {
		return err
	}
	return r.skipModuleParts()
}

// skipKeyMeta skips what modules have attached to the next key: a class and parts for each.
func (r *Reader) skipKeyMeta() error {
	n, err := r.src.count()
	for ; n > 0 && err == nil; n-- {
		if _, err = r.src.uint32(); err == nil {
			err = r.skipModuleParts()
		}
	}
	return err
}

func (r *Reader) skipModuleParts() error {
	for {
		part, err := r.src.count()
		if err != nil || part == moduleEnd {
			return err
		}
		switch part {
		case moduleSigned, moduleUnsigned:
			_, _, err = r.src.length()
		case moduleFloat:
			_, err = r.src.uint32()
		case moduleDouble:
			_, err = r.src.uint64()
		case moduleString:
			err = r.skipString()
		default:
			err = corrupt("part %d of a module's data", part)
		}
		if err != nil {
			return err
		}
	}
}

// skipSlotImport skips a migration that a node of Valkey had begun: its name, and ranges of slots.
func (r *Reader) skipSlotImport() error {
	if err := r.skipString(); err != nil {
		return err
	}
	n, err := r.src.count()
	for ; n > 0 && err == nil; n-- {
		err = r.skipCounts(2)
	}
	return err
}
