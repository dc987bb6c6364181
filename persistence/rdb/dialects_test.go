package rdb_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc64"
	"slices"
	"strings"
	"testing"

	"github.com/pierrec/lz4/v4"

	"github.com/redoubtdb/redoubt/persistence/rdb"
)

// These files are made by hand: no server that can be installed writes them.

const (
	noChecksum = "\xff\x00\x00\x00\x00\x00\x00\x00\x00"
	plainKey   = "\x00\x01k\x01v"
	eightBytes = "\x01\x02\x03\x04\x05\x06\x07\x00"
)

// pack returns a listpack of short texts, as a string of a file.
func pack(texts ...string) string {
	var body []byte
	for _, text := range texts {
		body = append(append(append(body, 0x80|byte(len(text))), text...), byte(len(text)+1))
	}
	size := byte(len(body) + 7)
	return string([]byte{size, size, 0, 0, 0, byte(len(texts)), 0}) + string(body) + "\xff"
}

func sealed(value string, version uint16) []byte {
	b := binary.LittleEndian.AppendUint16([]byte(value), version)
	sum := ^crc64.Update(1<<64-1, crc64.MakeTable(0x95ac9329ac4bc9b5), b)
	return binary.LittleEndian.AppendUint64(b, sum)
}

func TestEncodingsOfHashes(t *testing.T) {
	const template = "\xf2\x07\x02\x01a\x01b"
	for name, c := range map[string]struct {
		version uint16
		value   string // with its type
		inFile  bool   // only there
		second  string // b's element, if it expires
	}{
		"zipmap": {3, "\x09\x12\x02\x01a\x01\x021xx" +
			"\xfe\x01\x00\x00\x00b\x01\x002\xff", false, ""},
		"7.4-rc":           {12, "\x16\x02\x00\x01a\x011\x09\x01b\x012", false, "b=2@9"},
		"7.4-rc, packed":   {12, "\x17" + pack("a", "1", "0", "b", "2", "9"), false, "b=2@9"},
		"template, packed": {15, "\x1d\x00" + pack("a", "b") + pack("0", "1", "2"), false, ""},
		"template":         {17, "\x1f\x01\x02\x01a\x01b\x011\x012", false, ""},
		"its id, packed":   {15, "\x1e" + pack("7", "1", "2"), true, ""},
		"its id":           {17, "\x20\x07\x011\x012", true, ""},
	} {
		want := modelKey{kind: rdb.Hash, elements: []string{"a=1", "b=2"}}
		if c.second != "" {
			want.elements[1] = c.second
		}
		file := "REDIS0017" + template + c.value[:1] + "\x01h" + c.value[1:] + noChecksum
		for _, limit := range []int{0, 1000} {
			compareKeys(t, readRaw(t, []byte(file), limit).keys, map[string]modelKey{"h": want})
		}
		for n := range file {
			checkRefused(t, []byte(file[:n]), rdb.ErrTruncated, "")
		}
		payload := sealed(c.value, c.version)
		if err := rdb.Restore(payload, newModel()); (err != nil) != c.inFile {
			t.Errorf("%s: %v", name, err)
		}
		if rdb.RestoreAtSecond(payload, newModel()) == nil {
			t.Errorf("%s: the second level takes it", name)
		}
	}
}

func TestVersionsOfPayloads(t *testing.T) {
	for version, want := range map[uint16][2]bool{ // at the second and the third level
		14: {true, true}, 15: {false, true}, 17: {false, true}, 18: {}, 79: {},
		80: {true, true}, 81: {false, true}, 82: {},
	} {
		p := sealed("\x00\x01v", version)
		second, third := rdb.RestoreAtSecond(p, newModel()), rdb.Restore(p, newModel())
		if [2]bool{second == nil, third == nil} != want {
			t.Errorf("version %d: %v, %v", version, second, third)
		}
	}
	if err := rdb.Restore(sealed("\xf3\x01abcd\x02\x05\x00\x00\x01v", 13), newModel()); err != nil {
		t.Errorf("with a module's metadata: %v", err)
	}
}

// Each file has the key k, after something that is stepped over.
func TestWhatIsSteppedOver(t *testing.T) {
	const json = "\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03"
	for before, want := range map[string]string{
		"REDIS0001":                                    "",
		"REDIS0042":                                    "",
		"REDIS0009\x02\x01e\x00":                       "", // an empty set
		"REDIS0017\xf1\xf3\x01abcd\x05\x01x\x00":       "",
		"VALKEY081\xf3\x03job\x02\x01\x02\x05\x06":     "",
		"REDIS0009\x07\x01x" + json + "\x05\x02{}\x00": "module ReJSON-RL",
		"VALKEY081\x17\x01x\x01\x01p\x01\x01f\x01v":    "path hash",
		"REDIS0017\x21\x01x\x08\x02ab":                 "roaring bitmap",
		"REDIS0017\x24\x01x\x08":                       "GCRA rate limiter",

		"REDIS0017\xfc" + eightBytes + "\x22\x01x" + eightBytes + pack("a", "0"): "set with members",
		"REDIS0017\x23\x01x" + eightBytes + "\x01\x01\x01a":                      "set with members",
	} {
		file := []byte(before + plainKey + noChecksum)
		if before == "REDIS0001" {
			file = file[:len(file)-8]
		}
		var types []string
		r := rdb.NewReader(bytes.NewReader(file))
		r.Skip = func(l rdb.Lacking) error {
			types = append(types, l.Type)
			return nil
		}
		got := &rawModel{t: t, file: file, keys: map[string]modelKey{}}
		if err := r.ReadRaw(got, 100); err != nil {
			t.Errorf("%q: %v", before, err)
		}
		compareKeys(t, got.keys, map[string]modelKey{"k": {kind: rdb.String, elements: []string{"v"}}})
		if all := strings.Join(types, ","); !strings.HasPrefix(all, want) || want == "" && all != "" {
			t.Errorf("%q: %q were skipped", before, all)
		}
	}
}

func TestCompressedFile(t *testing.T) {
	m := newModel()
	m.keys = sample()
	out := bytes.NewBufferString("VCS\x01\x01\x00\x01")
	w := lz4.NewWriter(out)
	_, err := w.Write(m.write(t))
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	file := out.Bytes()
	compareKeys(t, readRaw(t, file, 1<<30).keys, m.keys)
	flipped := slices.Clone(file)
	flipped[len(file)-1] ^= 1
	for _, bad := range [][]byte{file[:len(file)/2], flipped} {
		r := &rawModel{t: t, keys: map[string]modelKey{}}
		if err := rdb.NewReader(bytes.NewReader(bad)).ReadRaw(r, 1<<30); err == nil {
			t.Errorf("no error for %d of %d bytes", len(bad), len(file))
		}
	}
}
