package lua

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"unsafe"

	"github.com/tinylib/msgp/msgp"
	glua "github.com/yuin/gopher-lua"
)

// maxPackDepth is where nested tables become nil in MessagePack; maxUnpackDepth is where reading
// ends.
const (
	maxPackDepth   = 16
	maxUnpackDepth = 1000
)

// msgpackLibrary is cmsgpack.
func (s *state) msgpackLibrary() *glua.LTable {
	t := s.library([]entry{
		{"pack", s.msgpackPack},
		{"unpack", func(L *glua.LState) int { return s.msgpackUnpack(L, 0, 0) }},
		{"unpack_one", func(L *glua.LState) int {
			return s.msgpackUnpack(L, 1, s.optPosition(L, 2, 0))
		}},
		{"unpack_limit", func(L *glua.LState) int {
			return s.msgpackUnpack(L, s.checkPosition(L, 2), s.optPosition(L, 3, 0))
		}},
	})
	t.RawSetString("_NAME", glua.LString("cmsgpack"))
	t.RawSetString("_VERSION", glua.LString("lua-cmsgpack 0.4.0"))
	return t
}

func (s *state) msgpackPack(L *glua.LState) int {
	n := L.GetTop()
	if n == 0 {
		s.argError(L, 0, "MessagePack pack needs input.")
	}
	var out []byte
	for i := 1; i <= n; i++ {
		out = s.pack(L, out, L.Get(i), 0)
	}
	return push(L, s.newString(string(out)))
}

func (s *state) pack(L *glua.LState, out []byte, v glua.LValue, depth int) []byte {
	s.tick(L)
	text, _ := v.(glua.LString)
	s.fits(L, len(out)+len(text))
	switch v := v.(type) {
	case glua.LBool:
		return msgp.AppendBool(out, bool(v))
	case glua.LNumber:
		f := float64(v)
		switch {
		case f != math.Trunc(f) || f < math.MinInt64 || f >= math.MaxInt64:
			return msgp.AppendFloat(out, f)
		case f < 0:
			return msgp.AppendInt64(out, int64(f))
		}
		return msgp.AppendUint64(out, uint64(f))
	case glua.LString:
		return msgp.AppendString(out, string(v))
	case *glua.LTable:
		if depth < maxPackDepth {
			return s.packTable(L, out, s.real(v), depth+1)
		}
	}
	return msgp.AppendNil(out)
}

// packTable writes an array if the keys are 1..n, else a map.
func (s *state) packTable(L *glua.LState, out []byte, t *glua.LTable, depth int) []byte {
	n, highest := 0, 0
	for k := range fields(t) {
		i, ok := arrayIndex(k)
		if !ok {
			i = math.MaxInt
		}
		n, highest = n+1, max(highest, i)
	}
	if highest == n {
		out = msgp.AppendArrayHeader(out, uint32(n))
		for i := range n {
			out = s.pack(L, out, t.RawGetInt(i+1), depth)
		}
		return out
	}
	out = msgp.AppendMapHeader(out, uint32(n))
	for k, v := range fields(t) {
		out = s.pack(L, s.pack(L, out, k, depth), v, depth)
	}
	return out
}

// msgpackUnpack unpacks up to limit values from an offset on. The offset of the rest comes first,
// -1 if nothing is left. If both are 0 it unpacks all values, and returns no offset.
func (s *state) msgpackUnpack(L *glua.LState, limit, offset int) int {
	text := s.checkString(L, 1)
	data := unsafe.Slice(unsafe.StringData(text), len(text)) // only read; a call may need few bytes
	switch {
	case offset < 0 || limit < 0:
		s.fail(L, fmt.Sprintf("Invalid request to unpack with offset of %d and limit of %d.",
			int32(offset), len(data)))
	case offset > len(data):
		s.fail(L, fmt.Sprintf("Start offset %d greater than input length %d.", int32(offset),
			len(data)))
	}
	var values []glua.LValue
	rest, all := data[offset:], limit == 0 && offset == 0
	for len(rest) > 0 && (all || len(values) < limit) {
		if len(values) >= maxResults-L.GetTop() {
			s.fail(L, "stack overflow (too many return values at once; use unpack_one or "+
				"unpack_limit instead.)")
		}
		v, left, err := s.unpack(L, rest, 0)
		if errors.Is(err, msgp.ErrShortBytes) {
			s.fail(L, "Missing bytes in input.")
		} else if err != nil {
			s.fail(L, "Bad data format in input.")
		}
		values, rest = append(values, v), left
	}
	if all {
		return push(L, values...)
	}
	next := len(data) - len(rest)
	if len(rest) == 0 {
		next = -1
	}
	return push(L, glua.LNumber(next)) + push(L, values...)
}

// unpack reads one value.
func (s *state) unpack(
	L *glua.LState, in []byte, depth int,
) (v glua.LValue, rest []byte, err error) {
	s.tick(L)
	if len(in) == 0 {
		return nil, nil, msgp.ErrShortBytes
	}
	switch msgp.NextType(in) {
	case msgp.NilType:
		rest, err = msgp.ReadNilBytes(in)
		return glua.LNil, rest, err
	case msgp.BoolType:
		b, rest, err := msgp.ReadBoolBytes(in)
		return glua.LBool(b), rest, err
	case msgp.IntType:
		n, rest, err := msgp.ReadInt64Bytes(in)
		return glua.LNumber(n), rest, err
	case msgp.UintType:
		n, rest, err := msgp.ReadUint64Bytes(in)
		return glua.LNumber(n), rest, err
	case msgp.Float32Type, msgp.Float64Type:
		f, rest, err := msgp.ReadFloat64Bytes(in)
		return glua.LNumber(f), rest, err
	case msgp.StrType:
		text, rest, err := msgp.ReadStringZC(in)
		return s.newString(string(text)), rest, err
	case msgp.ArrayType, msgp.MapType:
		if depth < maxUnpackDepth {
			return s.unpackTable(L, in, depth+1)
		}
	}
	return nil, nil, msgp.InvalidPrefixError(in[0])
}

func (s *state) unpackTable(
	L *glua.LState, in []byte, depth int,
) (v glua.LValue, rest []byte, err error) {
	read, isMap := msgp.ReadArrayHeaderBytes, msgp.NextType(in) == msgp.MapType
	if isMap {
		read = msgp.ReadMapHeaderBytes
	}
	n, rest, err := read(in)
	items, named := int(min(n, 64)), 0 // n comes from untrusted data
	if isMap {
		items, named = 0, items
	}
	t := L.CreateTable(items, named)
	for i := uint32(1); i <= n && err == nil; i++ {
		var k glua.LValue = glua.LNumber(i)
		if isMap {
			k, rest, err = s.unpack(L, rest, depth)
		}
		if err == nil {
			v, rest, err = s.unpack(L, rest, depth)
		}
		if err == nil {
			s.rawSet(L, t, k, v)
		}
	}
	return t, rest, err
}

// structLibrary is struct, which packs values as C lays them out.
func (s *state) structLibrary() *glua.LTable {
	return s.library([]entry{
		{"pack", s.structPack}, {"unpack", s.structUnpack}, {"size", s.structSize},
	})
}

// structFormat walks over a format of the library struct.
type structFormat struct {
	s     *state
	L     *glua.LState
	text  string
	big   bool // the most significant byte comes first
	align int
}

// structItem is one conversion.
type structItem struct {
	verb byte
	size int
	pad  int // bytes of alignment in front of it
}

func (s *state) structFormat(L *glua.LState) *structFormat {
	return &structFormat{s: s, L: L, text: s.checkString(L, 1), align: 1}
}

// next reads the next conversion that takes bytes, or returns false at the end. total is the number
// of bytes before it, for alignment.
func (f *structFormat) next(total int) (item structItem, ok bool) {
	for f.text != "" {
		f.s.tick(f.L)
		c := f.text[0]
		f.text = f.text[1:]
		switch c {
		case ' ':
		case '<', '>':
			f.big = c == '>'
		case '!':
			if f.align = f.number(8); f.align <= 0 || f.align&(f.align-1) != 0 {
				f.s.fail(f.L, fmt.Sprintf("alignment %d is not a power of 2", f.align))
			}
		default:
			item = structItem{verb: c, size: f.size(c)}
			if align := min(item.size, f.align); align > 0 && c != 'c' {
				item.pad = (align - total&(align-1)) & (align - 1)
			}
			return item, true
		}
	}
	return item, false
}

// size returns the bytes of a conversion, those of x86-64.
func (f *structFormat) size(c byte) int {
	switch c {
	case 's':
		return 0
	case 'B', 'b', 'x':
		return 1
	case 'H', 'h':
		return 2
	case 'f':
		return 4
	case 'L', 'l', 'T', 'd':
		return 8
	case 'c':
		return f.number(1)
	case 'i', 'I':
		n := f.number(4)
		if n > 32 {
			f.s.fail(f.L, fmt.Sprintf("integral size %d is larger than limit of 32", n))
		}
		return n
	}
	f.s.argError(f.L, 1, "invalid format option '"+string([]byte{c})+"'")
	return 0
}

// number reads decimal digits, missing if there are none.
func (f *structFormat) number(missing int) int {
	rest := strings.TrimLeft(f.text, "0123456789")
	digits := f.text[:len(f.text)-len(rest)]
	f.text = rest
	if digits == "" {
		return missing
	}
	n, err := strconv.ParseInt(digits, 10, 32)
	if err != nil {
		f.s.fail(f.L, "integral size overflow")
	}
	return int(n)
}

func (s *state) structSize(L *glua.LState) int {
	f, total := s.structFormat(L), 0
	for {
		item, ok := f.next(total)
		switch {
		case !ok:
			return push(L, glua.LNumber(total))
		case item.verb == 's':
			s.argError(L, 1, "option 's' has no fixed size")
		case item.verb == 'c' && item.size == 0:
			s.argError(L, 1, "option 'c0' has no fixed size")
		}
		total += item.pad + item.size
	}
}

func (s *state) structPack(L *glua.LState) int {
	f, arg := s.structFormat(L), 1
	var out []byte
	L.Push(glua.LNil) // a missing argument is reported as nil
	for {
		item, ok := f.next(len(out))
		if !ok {
			return push(L, s.newString(string(out)))
		}
		s.fits(L, len(out)+item.size)
		out = append(out, make([]byte, item.pad)...)
		if item.verb == 'x' {
			out = append(out, 0)
			continue
		}
		arg++
		if item.verb != 's' && item.verb != 'c' {
			out = f.append(out, item, s.checkNumber(L, arg))
			continue
		}
		text := s.checkString(L, arg)
		s.fits(L, len(out)+len(text))
		switch {
		case item.verb == 's':
			text += "\x00"
		case len(text) < item.size:
			s.argError(L, arg+1, "string too short")
		case item.size > 0:
			text = text[:item.size]
		}
		out = append(out, text...)
	}
}

// append appends a number.
func (f *structFormat) append(out []byte, item structItem, n float64) []byte {
	var b [32]byte
	switch item.verb {
	case 'f':
		binary.LittleEndian.PutUint32(b[:], math.Float32bits(float32(n)))
	case 'd':
		binary.LittleEndian.PutUint64(b[:], math.Float64bits(n))
	default:
		binary.LittleEndian.PutUint64(b[:], toUint64(n))
	}
	if f.big {
		slices.Reverse(b[:item.size])
	}
	return append(out, b[:item.size]...)
}

func (s *state) structUnpack(L *glua.LState) int {
	f, data, pos := s.structFormat(L), s.checkString(L, 2), s.optInt(L, 3, 1)-1
	if pos < 0 {
		s.argError(L, 3, "offset must be 1 or greater")
	}
	for results := 0; ; {
		item, ok := f.next(pos)
		switch {
		case !ok:
			return results + push(L, glua.LNumber(pos+1))
		case L.GetTop()+2 > maxResults: // this one, and the position
			s.fail(L, "stack overflow (too many results)")
		}
		if item.verb == 'c' && item.size == 0 { // the number that was read before is the length
			n, ok := L.Get(-1).(glua.LNumber)
			if !ok || results == 0 {
				s.fail(L, "format 'c0' needs a previous size")
			}
			L.Pop(1)
			results--
			item.size = int(toInt64(float64(n)))
		}
		pos += item.pad
		if pos > len(data) || item.size < 0 || item.size > len(data)-pos {
			s.argError(L, 2, "data string too short")
		}
		text := data[pos:][:item.size]
		pos += item.size
		switch item.verb {
		case 'x':
			continue
		case 'c':
			L.Push(s.newString(text))
		case 's':
			n := strings.IndexByte(data[pos:], 0)
			if n < 0 {
				s.fail(L, "unfinished string in data")
			}
			L.Push(s.newString(data[pos:][:n]))
			pos += n + 1
		default:
			L.Push(glua.LNumber(f.read(text, item.verb)))
		}
		results++
	}
}

// read returns the number that a text stands for, of which eight bytes count.
func (f *structFormat) read(text string, verb byte) float64 {
	var b [32]byte
	if copy(b[:], text); f.big {
		slices.Reverse(b[:len(text)])
	}
	n := binary.LittleEndian.Uint64(b[:])
	unused := max(64-8*len(text), 0)
	switch {
	case verb == 'f':
		return float64(math.Float32frombits(uint32(n)))
	case verb == 'd':
		return math.Float64frombits(n)
	case 'a' <= verb && verb <= 'z': // signed
		return float64(int64(n<<unused) >> unused)
	}
	return float64(n)
}
