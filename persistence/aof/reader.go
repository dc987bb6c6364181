// Package aof reads the commands that redis-server and Valkey write into append-only files and
// send to their replicas (reader.go), and finds the files that hold a server's data (files.go).
//
// It runs no command: package replay does. It writes no file.
package aof

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/redoubtdb/redoubt/resp"
)

// What can be wrong with commands; an *Error wraps one of them, or an error of the io.Reader.
var (
	// ErrTruncated is returned when the input ends inside a command.
	ErrTruncated = errors.New("it ends inside a command")
	// ErrCorrupt is returned when bytes make no sense.
	ErrCorrupt = errors.New("damaged")
)

// Error tells where reading has failed.
type Error struct {
	Offset int64 // of the command's first byte
	Err    error
}

func (e *Error) Error() string { return fmt.Sprintf("at byte %d: %v", e.Offset, e.Err) }

// Unwrap returns what is wrong.
func (e *Error) Unwrap() error { return e.Err }

const (
	bufferBytes     = 64 << 10
	keptBufferBytes = 1 << 20 // a buffer that a long command has grown beyond this is dropped
	quotedBytes     = 16      // of damage, in an error
)

// Reader reads commands. Its memory grows with the bytes of the longest one that has arrived, never
// by a length that is merely announced.
type Reader struct {
	r      io.Reader
	parser resp.Parser
	buf    []byte
	pos    int   // of the first byte in buf that was not taken
	offset int64 // of that byte in the input
}

// NewReader returns a Reader of r, which it buffers. offset is that of r's first byte.
func NewReader(r io.Reader, offset int64) *Reader { return &Reader{r: r, offset: offset} }

// Offset returns the offset behind the last command that Next has returned.
func (r *Reader) Offset() int64 { return r.offset }

// Buffered returns how many bytes have arrived behind Offset.
func (r *Reader) Buffered() int { return len(r.buf) - r.pos }

// Next returns the next command, which has at least its name. The words are valid until the next
// call. It passes over annotations, such as timestamps, and over the empty lines with which a
// master keeps a link alive. The error is io.EOF if the input ends between two commands, and else
// an *Error. After an error of the io.Reader, such as a time-out, Next may be called again.
func (r *Reader) Next() ([][]byte, error) {
	r.parser.Recycle()
	for {
		args, n, err := r.parse(r.buf[r.pos:])
		if err != nil {
			return nil, &Error{r.offset, fmt.Errorf("%w: %w", ErrCorrupt, err)}
		}
		r.pos, r.offset = r.pos+n, r.offset+int64(n)
		if len(args) > 0 {
			return args, nil
		}
		if n > 0 {
			continue
		}
		switch err := r.fill(); {
		case err == nil:
		case err != io.EOF:
			return nil, &Error{r.offset, err}
		case r.Buffered() > 0:
			return nil, &Error{r.offset, ErrTruncated}
		default:
			return nil, io.EOF
		}
	}
}

// parse returns the command or the line at the head of b, and its length; 0 if it is incomplete.
func (r *Reader) parse(b []byte) (args [][]byte, n int, err error) {
	switch {
	case len(b) == 0:
		return nil, 0, nil
	case b[0] == '\n':
		return nil, 1, nil
	case b[0] == '#':
		if n = bytes.IndexByte(b, '\n') + 1; n == 0 && len(b) > resp.DefaultMaxInlineBytes {
			err = errors.New("an annotation has no end")
		}
		return nil, n, err
	case b[0] != '*':
		return nil, 0, fmt.Errorf("no command begins with %q", b[:min(len(b), quotedBytes)])
	}
	limits := resp.DefaultLimits()
	limits.MaxBulk = math.MaxInt32 // the server may have had any proto-max-bulk-len
	if args, n, err = r.parser.Next(b, limits); n > 0 && len(args) == 0 {
		err = errors.New("a command has no name")
	}
	return args, n, err
}

// fill reads at least one more byte.
func (r *Reader) fill() error {
	if r.pos > 0 {
		rest := r.buf[r.pos:]
		if cap(r.buf) > keptBufferBytes {
			r.buf = nil
		}
		r.buf, r.pos = append(r.buf[:0], rest...), 0
	}
	if cap(r.buf)-len(r.buf) < bufferBytes/2 {
		r.buf = slices.Grow(r.buf, max(len(r.buf), bufferBytes))
	}
	n, err := io.ReadAtLeast(r.r, r.buf[len(r.buf):cap(r.buf)], 1)
	r.buf = r.buf[:len(r.buf)+n]
	return err
}

// Rewrite returns a command that a server has written in the form in which Redoubt takes it, or
// nil if it changes nothing that Redoubt keeps. It may reuse args. Most commands stay as they are.
//
// Redis 8.6 remembers the ids that producers give to XADD, to drop duplicates. The entries are
// kept, and that memory is not.
func Rewrite(args [][]byte) [][]byte {
	switch name := args[0]; {
	case is(name, "XADD"):
		return withoutProducer(args)
	case is(name, "RESTORE-ASKING"):
		args[0] = name[:len("RESTORE")]
	case is(name, "XCFGSET"), is(name, "XIDMPRECORD"):
		return nil
	}
	return args
}

// withoutProducer removes the option IDMP or IDMPAUTO of XADD. A server writes the id of each
// entry that it has added, so a command that still leaves the id open was a duplicate.
func withoutProducer(args [][]byte) [][]byte {
	found := false
	for at := 2; at < len(args); {
		switch word := args[at]; {
		case is(word, "IDMP") && at+3 < len(args):
			args, found = slices.Delete(args, at, at+3), true
		case is(word, "IDMPAUTO") && at+2 < len(args):
			args, found = slices.Delete(args, at, at+2), true
		case is(word, "MAXLEN"), is(word, "MINID"), is(word, "LIMIT"):
			if at += 2; at <= len(args) && (is(args[at-1], "=") || is(args[at-1], "~")) {
				at++
			}
		case is(word, "NOMKSTREAM"), is(word, "KEEPREF"), is(word, "DELREF"), is(word, "ACKED"):
			at++
		case found && is(word, "*"):
			return nil
		default:
			return args
		}
	}
	return args
}

func is(word []byte, name string) bool {
	return len(word) == len(name) && bytes.EqualFold(word, []byte(name))
}
