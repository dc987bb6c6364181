package command

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc64"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

const payloadFooter = 2 + 8 // bytes of version and checksum

// FuzzRestore: no payload makes RESTORE panic, and what it accepts is the same after DUMP and
// another RESTORE.
func FuzzRestore(f *testing.F) {
	for _, kind := range []keyspace.Kind{
		keyspace.KindString, keyspace.KindList, keyspace.KindSet, keyspace.KindHash, keyspace.KindZSet,
	} {
		v, err := keyspace.NewValue(kind)
		if err != nil {
			f.Fatal(err)
		}
		for i, name := range []string{"a", "b", strings.Repeat("long", 20)} {
			v.Take(keyspace.Element{A: []byte(name), Score: float64(i) / 2})
		}
		payload := dumped(v)
		f.Add(payload[:len(payload)-payloadFooter])
	}
	for _, packed := range []string{
		"\x0c\x1d\x1d\x00\x00\x00\x1a\x00\x00\x00\x06\x00" + // a ziplist
			"\x00\x01a\x03\xf2\x02\x01b\x03\x032.5\x05\x01c\x03\xf4\xff",
		"\x11\x19\x19\x00\x00\x00\x06\x00" + // a listpack
			"\x81a\x02\x01\x01\x81b\x02\x832.5\x04\x81c\x02\x03\x01\xff",
	} {
		f.Add([]byte(packed))
	}
	for _, payload := range streamPayloads() {
		f.Add([]byte(payload))
	}
	for _, first := range []string{"\x00", "\x80"} { // Redis 8's field times, also a negative one
		f.Add([]byte("\x18\x00\x00\x00\x00\x00\x04\x00" + first + "\x01\x01\x01f\x01v"))
	}
	f.Fuzz(func(t *testing.T, value []byte) {
		const redis8 = 14
		foreign := sealedAs(redis8, value)
		if len(value) > 0 && value[0] < 0x18 { // a type that Valkey has
			foreign = sealed(value)
		}
		r := restorer{level: slotmap.NewestLevel}
		if rdb.Restore(foreign, &r) != nil {
			return
		}
		if s, ok := r.value.(*keyspace.Stream); ok {
			useStream(t, s.Clone().(*keyspace.Stream))
		}
		payload := dumped(r.value)
		again := restorer{level: slotmap.NewestLevel}
		if err := rdb.Restore(payload, &again); err != nil {
			t.Fatal(err)
		}
		if string(dumped(again.value)) != string(payload) {
			t.Fatalf("%q\n%q", payload, dumped(again.value))
		}
	})
}

// streamPayloads are streams of one entry as Redis 5.0, 7.0 and 7.2 write them. The entry, 5-1, is
// pending for the one consumer of a group.
func streamPayloads() []string {
	const (
		id    = "\x00\x00\x00\x00\x00\x00\x00\x05\x00\x00\x00\x00\x00\x00\x00\x01"
		nodes = "\x01\x10" + id +
			"\x1d\x1d\x00\x00\x00\x0a\x00\x01\x01\x00\x01\x01\x01\x81f\x02\x00\x01" +
			"\x02\x01\x00\x01\x00\x01\x81v\x02\x04\x01\xff"
		last    = "\x01\x05\x01"
		group   = "\x01\x01g\x05\x01"
		time    = "\x07\x00\x00\x00\x00\x00\x00\x00"
		pending = "\x01" + id + time + "\x02\x01\x01c" + time
		owned   = "\x01" + id
		since7  = "\x05\x01\x00\x00\x01"
	)
	return []string{
		"\x0f" + nodes + last + group + pending + owned,
		"\x13" + nodes + last + since7 + group + "\x01" + pending + owned,
		"\x15" + nodes + last + since7 + group + "\x01" + pending + time + owned,
	}
}

// What Redis 8.6 remembers of producers is dropped, and not decompressed first: the second id is no
// LZF at all.
func TestRestoreSkipsProducers(t *testing.T) {
	const producers = "\x01\x01\x01" + "\x01p\x02" + "\xc0\x07\x05\x01" +
		"\xc3\x02\x3f\xff\xff\x05\x01" + "\x02\x00"
	payload := sealedAs(13, []byte("\x1a"+streamPayloads()[2][1:]+producers))
	if err := rdb.Restore(payload, &restorer{level: slotmap.NewestLevel}); err != nil {
		t.Error(err)
	}
}

// TestRestoreStreams: streams of all versions of Redis become the same.
func TestRestoreStreams(t *testing.T) {
	var want string
	for _, payload := range streamPayloads() {
		r := restorer{level: slotmap.NewestLevel}
		if err := rdb.Restore(sealed([]byte(payload)), &r); err != nil {
			t.Fatalf("type %d: %v", payload[0], err)
		}
		got := string(dumped(r.value))
		if want == "" {
			want = got
		}
		if got != want {
			t.Errorf("type %d: %q\nwant %q", payload[0], got, want)
		}
	}
}

// RESTORE takes payloads of the versions 6 to 11, with the encodings that servers wrote then.
func TestRestoreVersions(t *testing.T) {
	const ( // both hold a and 1
		ziplist  = "\x10\x10\x00\x00\x00\x0d\x00\x00\x00\x02\x00" + "\x00\x01a\x03\xf2\xff"
		listpack = "\x0c\x0c\x00\x00\x00\x02\x00" + "\x81a\x02\x01\x01\xff"
	)
	table := newTestTable(t)
	for _, tt := range []struct {
		version           uint16
		value, read, want string
	}{
		{6, "\x00\x01a", "get k", "$1 a"},
		{6, "\x03\x01\x01a\x032.5", "zscore k a", "$3 2.5"},
		{6, "\x0a" + ziplist, "lrange k 0 -1", "*2 $1 a $1 1"},
		{6, "\x0b\x0a\x02\x00\x00\x00\x01\x00\x00\x00\x07\x00", "smembers k", "*1 $1 7"},
		{6, "\x0c" + ziplist, "zscore k a", "$1 1"},
		{6, "\x0d" + ziplist, "hgetall k", "*2 $1 a $1 1"},
		{7, "\x0e\x01" + ziplist, "lrange k 0 -1", "*2 $1 a $1 1"},
		{8, "\x05\x01\x01a\x00\x00\x00\x00\x00\x00\x04\x40", "zscore k a", "$3 2.5"},
		{9, streamPayloads()[0], "xrange k - +", "*1 *2 $3 5-1 *2 $1 f $1 v"},
		{10, "\x10" + listpack, "hgetall k", "*2 $1 a $1 1"},
		{11, "\x14" + listpack, "smismember k a 1 b", "*3 :1 :1 :0"},
		{11, streamPayloads()[2], "xrange k - +", "*1 *2 $3 5-1 *2 $1 f $1 v"},
	} {
		db, w := keyspace.New(), &resp.Writer{}
		for _, args := range [][][]byte{
			{[]byte("restore"), []byte("k"), []byte("0"), sealedAs(tt.version, []byte(tt.value))},
			bytes.Fields([]byte(tt.read)),
		} {
			table.Lookup(args[0]).Run(&Ctx{W: w, Keys: db, Dict: db.Slot(0).In(0), Args: args,
				Level: slotmap.NewestLevel, Applying: true})
		}
		if got := strings.Join(strings.Fields(string(w.Bytes())), " "); got != "+OK "+tt.want {
			t.Errorf("version %d, type %d: %s, want +OK %s", tt.version, tt.value[0], got, tt.want)
		}
	}
}

// What the third level has added to RESTORE stays an error in entries of the second.
func TestNewerPayloadsWaitForLevel(t *testing.T) {
	const zipmap, template = "\x09\x07\x01\x01a\x01\x001\xff", "\x1f\x01\x01\x01a\x011"
	for _, payload := range [][]byte{
		sealedAs(17, []byte("\x00\x01a")), sealedAs(81, []byte("\x00\x01a")),
		sealedAs(6, []byte(zipmap)), sealedAs(14, []byte(template)),
	} {
		second, third := restorer{level: slotmap.LevelSecond}, restorer{level: slotmap.LevelThird}
		if before, now := second.read(payload), third.read(payload); before == nil || now != nil {
			t.Errorf("%q: %v, and then %v", payload, before, now)
		}
	}
}

// useStream does what commands do with a stream.
func useStream(t *testing.T, s *keyspace.Stream) {
	n := 0
	s.Range(keyspace.StreamID{}, keyspace.LastStreamID(), func(e *keyspace.StreamEntry) bool {
		e.Each(func(_, _ []byte) { n++ })
		return true
	})
	s.RangeBack(keyspace.StreamID{}, keyspace.LastStreamID(), func(e *keyspace.StreamEntry) bool {
		e.Each(func(_, _ []byte) { n-- })
		return true
	})
	if n != 0 {
		t.Fatalf("%d fields more upwards", n)
	}
	for _, g := range s.Groups() {
		for p, ok := g.PendingFrom(keyspace.StreamID{}); ok; p, ok = g.PendingFrom(keyspace.StreamID{}) {
			g.Owner(p).Len()
			g.Acknowledge(p.ID)
		}
	}
	if id, ok := s.Last().Next(); ok {
		s.Add(id, [][]byte{[]byte("f"), []byte("v")}, keyspace.NodeLimits{})
	}
	s.Delete(s.First())
	s.Trim(&keyspace.Trimming{MaxLen: uint64(s.Len() / 2)})
	s.Trim(&keyspace.Trimming{})
	if s.Len() != 0 {
		t.Fatalf("%d entries are left", s.Len())
	}
}

func dumped(v keyspace.Value) []byte {
	return rdb.Dump(DumpKind(v), v.Count(), func(put func(rdb.Element)) {
		v.Elements(0, v.Count(), func(e keyspace.Element) bool {
			put(rdb.Element(e))
			return true
		})
	})
}

// sealed makes a payload of a value: Redis' checksum begins at zero and is not inverted.
func sealed(value []byte) []byte { return sealedAs(rdb.VersionValkey, value) }

func sealedAs(version uint16, value []byte) []byte {
	b := binary.LittleEndian.AppendUint16(append([]byte(nil), value...), version)
	table := crc64.MakeTable(0x95ac9329ac4bc9b5)
	return binary.LittleEndian.AppendUint64(b, ^crc64.Update(^uint64(0), table, b))
}

// TestRestoreAsksTheLevel: an entry of a cluster that did not know sorted sets and streams yet
// means the same to builds that do.
func TestRestoreAsksTheLevel(t *testing.T) {
	z := keyspace.NewZSet()
	z.Set([]byte("m"), 1)
	for _, v := range []keyspace.Value{z, keyspace.NewStream()} {
		for level, want := range map[slotmap.Level]string{
			zsetLevel - 1: "-" + errPayloadData + "\r\n", zsetLevel: "+OK\r\n",
		} {
			db := keyspace.New()
			c := &Ctx{W: &resp.Writer{}, Keys: db, Dict: db.Slot(0).In(0), Level: level, Applying: true}
			c.Args = [][]byte{[]byte("RESTORE"), []byte("k"), []byte("0"), dumped(v)}
			newTestTable(t).Lookup([]byte("restore")).Run(c)
			if got := string(c.W.Bytes()); got != want || (db.Len() == 1) != (level == zsetLevel) {
				t.Errorf("%s at level %d: %q, %d keys", v.Kind(), level, got, db.Len())
			}
		}
	}
}

// TestRestoreIsBounded: a payload of some megabytes must not take gigabytes of every member.
func TestRestoreIsBounded(t *testing.T) {
	payload := sealed(appendZeros([]byte{0}, maxStringBytes+1)) // a string
	r := restorer{level: slotmap.NewestLevel}
	if err := rdb.Restore(payload, &r); err == nil {
		t.Errorf("%d bytes become a string of %d", len(payload), r.value.Size())
	}
	r = restorer{level: boundsLevel, value: keyspace.NewList(), bytes: maxValueBytes - 100}
	if err := r.Element(rdb.Element{A: make([]byte, 100)}); !errors.Is(err, errTooLarge) {
		t.Error(err)
	}
	long := rdb.Element{A: make([]byte, maxElementBytes+1)}
	for _, v := range []keyspace.Value{keyspace.NewList(), keyspace.NewString(nil)} {
		r = restorer{level: boundsLevel, value: v}
		if err := r.Element(long); errors.Is(err, errTooLarge) != (v.Kind() == keyspace.KindList) {
			t.Errorf("a long element of a %s: %v", v.Kind(), err)
		}
	}
}

// Entries of a node share the names of their fields. Where a long node is cut each entry may get
// them for itself: what counts is what the stream takes then, and not what the payload does.
func TestRestoredStreamIsBounded(t *testing.T) {
	const nameBytes, entries = 100 << 10, 1000
	from, name := keyspace.NewStream(), make([]byte, nameBytes)
	for i := range uint64(entries) {
		from.Add(keyspace.StreamID{Ms: i + 1}, [][]byte{name, nil},
			keyspace.NodeLimits{Entries: entries, Bytes: keyspace.MaxNodeBytes})
	}
	const room = 10 * nameBytes
	payload := dumped(from)
	r := restorer{level: boundsLevel, bytes: maxValueBytes - room}
	if err := r.read(payload); !errors.Is(err, errTooLarge) || r.value.Size() > 2*room {
		t.Errorf("%d bytes become a stream of %d: %v", len(payload), r.value.Size(), err)
	}
	if r = (restorer{level: boundsLevel}); r.read(payload) != nil {
		t.Error("it is refused although there is room")
	}
}

// appendZeros appends a compressed string of so many zeros to a payload.
func appendZeros(payload []byte, size int) []byte {
	payload = append(payload, 0xC3)
	packed := []byte{0, 0} // one zero
	for left := size - 1; left > 0; {
		n := min(left, 264) // the longest copy, of what stands one byte before
		if n < 9 {
			packed = append(packed, make([]byte, n+1)...) // or as it is
			packed[len(packed)-n-1] = byte(n - 1)
		} else {
			packed = append(packed, 7<<5, byte(n-9), 0)
		}
		left -= n
	}
	for _, n := range []int{len(packed), size} {
		payload = binary.BigEndian.AppendUint32(append(payload, 0x80), uint32(n))
	}
	return append(payload, packed...)
}

// The oldest build has no bounds. What it has restored must not be missing on a member of this
// build that applies the same entry.
func TestRestoreBoundsWaitForLevel(t *testing.T) {
	list := appendZeros([]byte{1, 1}, maxElementBytes+1) // of one element
	payload := sealedAs(rdb.Version, list)
	for level, want := range map[slotmap.Level]string{
		slotmap.LevelFirst: "+OK\r\n", slotmap.LevelSecond: "-" + errValueLarge + "\r\n",
	} {
		db := keyspace.New()
		c := &Ctx{W: &resp.Writer{}, Keys: db, Dict: db.Slot(0).In(0), Level: level, Applying: true}
		c.Args = [][]byte{[]byte("RESTORE"), []byte("k"), []byte("0"), payload}
		newTestTable(t).Lookup([]byte("restore")).Run(c)
		if got := string(c.W.Bytes()); got != want {
			t.Errorf("at level %d: %q", level, got)
		}
	}
}
