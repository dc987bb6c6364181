package rdb_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/persistence/rdb"
)

// fieldTimes notes the fields of hashes and when they expire.
type fieldTimes struct {
	*model
	seen []string
}

func (f *fieldTimes) Element(e rdb.Element) error {
	f.seen = append(f.seen, fmt.Sprintf("%s=%s@%d", e.A, e.B, e.Expire))
	return f.model.Element(e)
}

// timedFile has one hash, of which a field expires.
func timedFile(t *testing.T, version int) []byte {
	var buf bytes.Buffer
	w := rdb.NewWriter(&buf)
	w.Header(version)
	w.SelectDB(0)
	w.Begin(rdb.TimedHash, []byte("h"), 2)
	w.Element(rdb.Element{A: []byte("a"), B: []byte("1"), Expire: 2_000_000})
	w.Element(rdb.Element{A: []byte("b"), B: []byte("2")})
	if err := w.Footer(); err != nil {
		t.Fatal(err)
	}
	return buf.Bytes()
}

// Hashes with field times have the form of Valkey 9, which only its files may have: Redis 7.4 has
// another type with the same number.
func TestFieldTimes(t *testing.T) {
	file := timedFile(t, rdb.VersionValkey)
	const want = "VALKEY080\xfe\x00\x16\x01h\x02" + "\x01a\x011\x80\x84\x1e\x00\x00\x00\x00\x00" +
		"\x01b\x012\xff\xff\xff\xff\xff\xff\xff\xff" + "\xff"
	if got := string(file); !strings.HasPrefix(got, want) || len(got) != len(want)+8 {
		t.Errorf("got  %q\nwant %q", got, want)
	}
	f := &fieldTimes{model: newModel()}
	if err := rdb.NewReader(bytes.NewReader(file)).Read(f); err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(f.seen, " "); got != "a=1@2000000 b=2@0" || f.keys["h"].kind != rdb.Hash {
		t.Errorf("%s, %v", got, f.keys["h"])
	}
	for n := range file {
		checkRefused(t, file[:n], rdb.ErrTruncated, "")
	}
	checkRefused(t, timedFile(t, rdb.Version), rdb.ErrCorrupt, "")
	checkRefused(t, timedFile(t, rdb.VersionValkey-1), rdb.ErrTruncated, "") // Redis' type 22
	newer := rdb.NewReader(bytes.NewReader(timedFile(t, rdb.VersionValkey+1)))
	if err := newer.Read(newModel()); err != nil {
		t.Errorf("a newer version: %v", err)
	}
}
