package aof

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
)

// readAll returns the commands of r with their words joined, and the last offset and error.
func readAll(r io.Reader) (commands []string, offset int64, err error) {
	reader := NewReader(r, 0)
	for {
		args, err := reader.Next()
		if err != nil {
			return commands, reader.Offset(), err
		}
		commands = append(commands, string(bytes.Join(args, []byte(" "))))
	}
}

const getK = "*2\r\n$3\r\nGET\r\n$1\r\nk\r\n"

func TestReader(t *testing.T) {
	long := strings.Repeat("x", 3*keptBufferBytes)
	for _, c := range []struct {
		input  string
		want   []string
		offset int
		err    error
	}{
		{"", nil, 0, io.EOF},
		{"#TS:1\r\n" + getK + "\n" + getK, []string{"GET k", "GET k"}, 48, io.EOF},
		{"*1\r\n$3145728\r\n" + long + "\r\n" + getK, []string{long, "GET k"}, len(long) + 36, io.EOF},
		{getK + getK[:19], []string{"GET k"}, 20, ErrTruncated},
		{getK + "#TS", []string{"GET k"}, 20, ErrTruncated},
		{getK + "*1\r\n$2000000000\r\nx", []string{"GET k"}, 20, ErrTruncated},
		{getK + "GET k\r\n", []string{"GET k"}, 20, ErrCorrupt},
		{getK + "\x00\x00", []string{"GET k"}, 20, ErrCorrupt},
		{"*2\n$3\nGET\n$1\nk\n", nil, 0, ErrCorrupt},
		{"#TS:1\r*1\r$1\rx\r", nil, 0, ErrCorrupt},
		{"#TS:1\x00\x00\r\n" + getK, nil, 0, ErrCorrupt},
		{"* a list", nil, 0, ErrCorrupt},
		{"*1\r\nGET", nil, 0, ErrCorrupt},
		{"*1\r\n$3\x00\x00", nil, 0, ErrCorrupt},
		{"*1\r\n$3\r\nG\x00\x00\x00\x00", nil, 0, ErrCorrupt},
		{"*1\r\n$99999999999", nil, 0, ErrCorrupt},
		{"*0\r\n", nil, 0, ErrCorrupt},
		{"*1\r\n:1\r\n", nil, 0, ErrCorrupt},
	} {
		got, offset, err := readAll(strings.NewReader(c.input))
		if !slices.Equal(got, c.want) || offset != int64(c.offset) || !errors.Is(err, c.err) {
			t.Errorf("%.60q: %.60q up to byte %d, %v", c.input, got, offset, err)
		}
	}
}

// The result does not depend on the pieces in which the input arrives.
func FuzzReader(f *testing.F) {
	f.Add([]byte("#TS:1\r\n" + getK + getK[:7]))
	f.Add([]byte("*4\r\n$4\r\nXADD\r\n$1\r\ns\r\n$6\r\nMAXLEN\r\n$1\r\n=\r\n"))
	f.Fuzz(func(t *testing.T, input []byte) {
		whole, end, err := readAll(bytes.NewReader(input))
		pieces, offset, late := readAll(iotest.OneByteReader(bytes.NewReader(input)))
		if !slices.Equal(whole, pieces) || end != offset ||
			errors.Is(err, ErrCorrupt) != errors.Is(late, ErrCorrupt) {
			t.Errorf("%q up to %d at once, %q up to %d byte by byte", whole, end, pieces, offset)
		}
		if args, err := NewReader(bytes.NewReader(input), 0).Next(); err == nil {
			Rewrite(args)
		}
	})
}

func TestRewrite(t *testing.T) {
	for written, want := range map[string]string{
		"SET k v":                                "SET k v",
		"restore-asking k 0 p":                   "restore k 0 p",
		"XADD s idmp p i 1-1 f v":                "XADD s 1-1 f v",
		"XADD s MAXLEN = 5 IDMPAUTO p 1-1 f v":   "XADD s MAXLEN = 5 1-1 f v",
		"XADD s IDMP p i ACKED MINID 1 2-1 f v":  "XADD s ACKED MINID 1 2-1 f v",
		"XADD s IDMP p i * f v":                  "",
		"XADD s * IDMP a b c":                    "XADD s * IDMP a b c",
		"XADD idmp MAXLEN 1 1-1 idmpauto a b c":  "XADD idmp MAXLEN 1 1-1 idmpauto a b c",
		"XADD s MAXLEN = 5 limit 9 1-1 LIMIT 2":  "XADD s MAXLEN = 5 1-1 LIMIT 2",
		"XTRIM limit LIMIT 9 MINID = 5 ACKED":    "XTRIM limit MINID = 5 ACKED",
		"XTRIM s MAXLEN = 5 LIMIT 0":             "XTRIM s MAXLEN = 5",
		"SET k v IFEQ xx XX KEEPTTL nx":          "SET k v IFEQ xx KEEPTTL",
		"SET k ifeq NX":                          "SET k ifeq NX",
		"XCFGSET s IDMP-DURATION 1":              "",
		"XIDMPRECORD s producer name 1799000-15": "",
	} {
		if got := bytes.Join(Rewrite(bytes.Fields([]byte(written))), []byte(" ")); string(got) != want {
			t.Errorf("%s: %q, want %q", written, got, want)
		}
	}
}
