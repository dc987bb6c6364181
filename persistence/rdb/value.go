package rdb

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"strconv"
)

// key reads a key and its value.
func (r *Reader) key(valueType byte) (err error) {
	r.shrink()
	kind, unknown := r.kindOf(valueType)
	if errors.Is(unknown, ErrCorrupt) {
		return unknown
	}
	if r.name, err = r.string(r.name); err != nil {
		return err
	}
	k := Key{DB: r.db, Kind: kind, Name: r.name, ExpireMs: r.expireMs}
	usage := r.usage
	r.expireMs, r.usage = 0, unknownUsage()
	if unknown != nil {
		return r.lackingKey(valueType)
	}
	if r.raw != nil {
		return r.rawKey(k, usage, valueType)
	}
	return r.nameUnsupported(k.Name, r.whole(k, valueType))
}

// nameUnsupported adds the key to an ErrUnsupported, so that the user can delete it at the source.
func (r *Reader) nameUnsupported(key []byte, err error) error {
	if !errors.Is(err, ErrUnsupported) {
		return err
	}
	return fmt.Errorf("key %.200q of database %d: %w", key, r.db, err)
}

// whole reads the value of a key to its end.
func (r *Reader) whole(k Key, valueType byte) error {
	r.elements, r.expanded, r.lastMs, r.fieldsMs = 0, 0, 0, 0
	r.mended, r.lacks = false, ""
	if err := r.value(k, valueType); err != nil {
		return err
	}
	if r.elements == 0 && r.raw == nil {
		return corrupt("empty %s", k.Kind)
	}
	return fromHandler(r.h.EndKey())
}

// kindOf returns the data type that a value's type is an encoding of.
func (r *Reader) kindOf(valueType byte) (Kind, error) {
	newer := r.isNewerRedis()
	switch valueType {
	case typeHashTimed:
		if r.version >= VersionValkey || newer && !r.frozen {
			return Hash, nil
		}
	case typeHashPackEarly, typeTemplatePack, typeTemplatePackRef, typeTemplate, typeTemplateRef:
		if newer && !r.frozen {
			return Hash, nil
		}
	case typeHashMeta, typeHashPackMeta:
		if newer {
			return Hash, nil
		}
	case typeStream4, typeStream5:
		if newer {
			return Stream, nil
		}
	case typeString:
		return String, nil
	case typeList, typeListZiplist, typeQuicklist, typeQuicklist2:
		return List, nil
	case typeSet, typeSetIntset, typeSetListpack:
		return Set, nil
	case typeHash, typeHashZiplist, typeHashListpack:
		return Hash, nil
	case typeZSet, typeZSetText, typeZSetZiplist, typeZSetListpack:
		return ZSet, nil
	case typeModule, typeModule2:
		return 0, unsupported("module value")
	case typeStream, typeStream2, typeStream3:
		return Stream, nil
	case typeZipmap:
		if !r.frozen {
			return Hash, nil
		}
	}
	if r.version > versionCommon {
		return 0, unsupported("type %d", valueType)
	}
	return 0, corrupt("type %d", valueType)
}

// value reads the value of k.
func (r *Reader) value(k Key, valueType byte) error {
	switch valueType {
	case typeString:
		return r.stringValue(k)
	case typeList, typeSet, typeHash, typeZSet, typeZSetText:
		return r.plain(k, valueType)
	case typeHashTimed:
		if r.isNewerRedis() {
			return r.hashMeta(k, valueType)
		}
		return r.plain(k, valueType)
	case typeTemplatePack, typeTemplatePackRef, typeTemplate, typeTemplateRef:
		return r.templateHash(k, valueType)
	case typeQuicklist, typeQuicklist2:
		return r.quicklist(k, valueType == typeQuicklist2)
	case typeStream, typeStream2, typeStream3, typeStream4, typeStream5:
		return r.stream(k, valueType)
	case typeHashMeta, typeHashPackMeta, typeHashPackEarly:
		return r.hashMeta(k, valueType)
	}
	b, err := r.string(r.blob)
	if err != nil {
		return err
	}
	r.blob = b
	elements, size, err := unpack(valueType, b)
	if err != nil {
		return err
	}
	if k.Kind == Hash || k.Kind == ZSet {
		size /= 2
	}
	k.Len = int64(size)
	if err := fromHandler(r.h.BeginKey(k)); err != nil {
		return err
	}
	return r.walk(k.Kind, elements)
}

// unpack opens a packed collection and returns how many elements its header announces, 0 if it does
// not.
func unpack(valueType byte, b []byte) (p packed, size int, err error) {
	const unknown = math.MaxUint16
	switch valueType {
	case typeZipmap:
		p, err = newZipmap(b)
	case typeSetIntset:
		p, err = newIntset(b)
		if err == nil {
			size = int(binary.LittleEndian.Uint32(b[4:]))
		}
	case typeListZiplist, typeHashZiplist, typeZSetZiplist:
		p, err = newZiplist(b)
		if err == nil {
			size = int(binary.LittleEndian.Uint16(b[8:]))
		}
	case typeHashListpack, typeZSetListpack, typeSetListpack:
		p, err = newListpack(b)
		if err == nil {
			size = int(binary.LittleEndian.Uint16(b[4:]))
		}
	default:
		panic(fmt.Sprintf("rdb: type %d is not packed", valueType))
	}
	if size == unknown && valueType != typeSetIntset {
		size = 0
	}
	return p, size, err
}

func (r *Reader) stringValue(k Key) (err error) {
	if r.raw != nil { // nobody wants its content
		r.elements, r.lastMs = 1, math.MaxInt64
		r.expanded, err = r.passString(true)
		return err
	}
	if err := fromHandler(r.h.BeginKey(k)); err != nil {
		return err
	}
	if r.a, err = r.string(r.a); err != nil {
		return err
	}
	return r.emit(Element{A: r.a})
}

// plain reads a collection whose elements are stored one after the other.
func (r *Reader) plain(k Key, valueType byte) (err error) {
	if k.Len, err = r.src.count(); err != nil {
		return err
	}
	if err := fromHandler(r.h.BeginKey(k)); err != nil {
		return err
	}
	for range k.Len {
		var e Element
		if r.a, err = r.string(r.a); err != nil {
			return err
		}
		e.A = r.a
		switch valueType {
		case typeHash:
			r.b, err = r.string(r.b)
			e.B = r.b
		case typeHashTimed:
			if r.b, err = r.string(r.b); err == nil {
				e.B = r.b
				e.Expire, err = r.fieldExpire()
			}
		case typeZSet:
			e.Score, err = r.score()
		case typeZSetText:
			e.Score, err = r.scoreText()
		}
		if err != nil {
			return err
		}
		if err := r.emit(e); err != nil {
			return err
		}
	}
	return nil
}

// hashMeta reads a hash with expiring fields in the format of Redis 7.4, which begins with the
// earliest expiry time. In the hash table encoding each field has its offset from that time plus
// one, or 0 if it does not expire. In a listpack each field has its absolute time as a third
// element.
func (r *Reader) hashMeta(k Key, valueType byte) (err error) {
	first := uint64(1) // the release candidates have absolute times
	if valueType >= typeHashMeta {
		if first, err = r.src.uint64(); err != nil {
			return err
		}
	}
	if err := fromHandler(r.h.BeginKey(k)); err != nil {
		return err
	}
	if valueType == typeHashPackMeta || valueType == typeHashPackEarly {
		return r.packedMeta()
	}
	n, err := r.src.count()
	for ; n > 0 && err == nil; n-- {
		var e Element
		later, err := r.src.count()
		if err != nil {
			return err
		}
		if later != 0 {
			e.Expire = int64(first) + later - 1
		}
		if r.a, err = r.string(r.a); err != nil {
			return err
		}
		if r.b, err = r.string(r.b); err != nil {
			return err
		}
		e.A, e.B = r.a, r.b
		if err := r.emit(e); err != nil {
			return err
		}
	}
	return err
}

func (r *Reader) packedMeta() error {
	p, err := r.listpack()
	if err != nil {
		return err
	}
	for {
		e, ok, err := r.packedElement(Hash, p)
		if err != nil || !ok {
			return err
		}
		at, ok, err := p.next(nil)
		if err == nil && !ok {
			err = corrupt("a field without when it expires")
		}
		if err == nil {
			e.Expire, err = strconv.ParseInt(string(at), 10, 64)
		}
		if err != nil {
			return err
		}
		if err := r.emit(e); err != nil {
			return err
		}
	}
}

func (r *Reader) fieldExpire() (int64, error) {
	ms, err := r.src.uint64()
	switch at := int64(ms); {
	case err != nil || at == noExpire:
		return 0, err
	case at <= 0:
		return 0, corrupt("a field expires at %d", at)
	default:
		return at, nil
	}
}

func (r *Reader) score() (float64, error) {
	bits, err := r.src.uint64()
	if err != nil {
		return 0, err
	}
	f := math.Float64frombits(bits)
	if math.IsNaN(f) {
		return 0, corrupt("score is not a number")
	}
	return f, nil
}

// quicklist reads a list in nodes, each a ziplist; or, in the second form, a
// listpack or a single element.
func (r *Reader) quicklist(k Key, second bool) error {
	nodes, err := r.src.count()
	if err != nil {
		return err
	}
	if err := fromHandler(r.h.BeginKey(k)); err != nil {
		return err
	}
	for range nodes {
		if err := r.node(second); err != nil {
			return err
		}
	}
	return nil
}

func (r *Reader) node(second bool) (err error) {
	container := int64(nodePacked)
	if second {
		if container, err = r.src.count(); err != nil {
			return err
		}
	}
	if r.blob, err = r.string(r.blob); err != nil {
		return err
	}
	switch {
	case !second:
		z, err := newZiplist(r.blob)
		if err != nil {
			return err
		}
		return r.walk(List, z)
	case container == nodePlain:
		return r.emit(Element{A: r.blob})
	case container == nodePacked:
		l, err := newListpack(r.blob)
		if err != nil {
			return err
		}
		return r.walk(List, l)
	}
	return corrupt("list node of type %d", container)
}

// walk passes the elements of a packed collection to the Handler.
func (r *Reader) walk(kind Kind, p packed) error {
	for {
		e, ok, err := r.packedElement(kind, p)
		if err != nil || !ok {
			return err
		}
		if err := r.emit(e); err != nil {
			return err
		}
	}
}

// packedElement reads one element: two packed entries for a hash or a sorted set, otherwise one.
func (r *Reader) packedElement(kind Kind, p packed) (e Element, ok bool, err error) {
	e.A, ok, err = p.next(r.digits[0][:0])
	if err != nil || !ok || kind == List || kind == Set {
		return e, ok, err
	}
	second, ok, err := p.next(r.digits[1][:0])
	switch {
	case err != nil:
		return e, false, err
	case !ok:
		return e, false, corrupt("%s with half an element", kind)
	case kind == Hash:
		e.B = second
	default:
		e.Score, err = parseScore(second)
	}
	return e, true, err
}

func (r *Reader) emit(e Element) error {
	if e.Expire < 0 {
		return corrupt("a field expires at %d", e.Expire)
	}
	r.elements++
	r.fieldsMs = max(r.fieldsMs, e.Expire)
	r.lastMs = max(r.lastMs, cmp.Or(e.Expire, math.MaxInt64))
	r.expanded += int64(len(e.A) + len(e.B))
	return fromHandler(r.h.Element(e))
}

// maxKeptBytes is the largest buffer kept from one key to the next.
const maxKeptBytes = 1 << 20

// shrink releases buffers that have grown beyond maxKeptBytes.
func (r *Reader) shrink() {
	for _, b := range []*[]byte{&r.name, &r.a, &r.b, &r.blob, &r.packed} {
		if cap(*b) > maxKeptBytes {
			*b = nil
		}
	}
}
