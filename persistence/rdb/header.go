package rdb

import (
	"bytes"
	"errors"
	"io"
	"strconv"

	"github.com/pierrec/lz4/v4"
)

// Since Valkey 9.2 a file may be compressed as a whole. It then begins with an envelope:
//
//	"VCS" version:1 codec:1 0 kind:1
const (
	magicCompressed = "VCS"
	envelopeLZ4     = magicCompressed + "\x01\x01\x00\x01"
)

// IsCompressed reports whether a file is compressed as a whole. Offsets then count the bytes that
// come of it, so ReadElements cannot use the file.
func IsCompressed(file io.ReaderAt) bool {
	var head [len(magicCompressed)]byte
	_, _ = file.ReadAt(head[:], 0) // a Reader tells what is wrong
	return string(head[:]) == magicCompressed
}

// header reads the version. It refuses no newer one: only unknown types and records are errors.
func (r *Reader) header() error {
	s := r.src
	err := s.need(headerBytes)
	if err == nil && string(s.buf[:len(envelopeLZ4)]) == envelopeLZ4 {
		frame := io.MultiReader(bytes.NewReader(s.buf[len(envelopeLZ4):s.end]), s.r)
		s = newSource(unpacker{lz4.NewReader(frame)})
		r.src, err = s, s.need(headerBytes)
	}
	b := s.buf[:min(s.end, headerBytes)]
	begins := func(magic string) bool { return bytes.HasPrefix([]byte(magic), b[:min(len(b), 5)]) }
	switch {
	case err != nil && !errors.Is(err, ErrTruncated):
		return err
	case !begins(magicRedis) && !begins(magicValkey):
		return otherFile(b)
	case err != nil:
		return err
	}
	s.pos = headerBytes
	oldest, newest := 1, VersionValkey-1
	digits, ok := bytes.CutPrefix(b, []byte(magicRedis))
	if !ok {
		oldest, newest, digits = VersionValkey, 999, bytes.TrimPrefix(b, []byte(magicValkey))
	}
	r.version, err = strconv.Atoi(string(digits))
	if err != nil || r.version < oldest || r.version > newest {
		return corrupt("version %q", digits)
	}
	return nil
}

// otherFile is the error for a file that begins with head, and is no dump file.
func otherFile(head []byte) error {
	for magic, format := range map[string]string{
		"\x1f\x8b": "gzip", "\x28\xb5\x2f\xfd": "zstd", "\xfd7zXZ": "xz", "BZh": "bzip2",
		"PK\x03\x04": "zip", "\x04\x22\x4d\x18": "lz4",
	} {
		if bytes.HasPrefix(head, []byte(magic)) {
			return unsupported("it is packed with %s, and has to be unpacked first", format)
		}
	}
	if bytes.HasPrefix(head, []byte(magicCompressed)) {
		return unsupported("Valkey has compressed it, and not with LZ4 (%q): save it anew with "+
			"rdbcompression yes", head)
	}
	return corrupt("no dump file: it begins with %q", head)
}

// unpacker gives the errors of a compressed file the forms of this package.
type unpacker struct{ frame io.Reader }

func (u unpacker) Read(b []byte) (int, error) {
	n, err := u.frame.Read(b)
	if err != nil && !errors.Is(err, io.EOF) {
		err = corrupt("compressed file: %v", err)
	}
	return n, err
}
