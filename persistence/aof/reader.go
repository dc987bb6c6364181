// Package aof reads the commands that redis-server and Valkey write into append-only files and
// send to their replicas (reader.go), gives them the form that a client would send (rewrite.go),
// and finds the files that hold a server's data (files.go).
//
// It runs no command: package replay does. It writes no file.
package aof

import (
	"errors"
	"fmt"
	"io"
	"math"
	"regexp"
	"slices"

	"github.com/redoubtdb/redoubt/resp"
)

// What can be wrong with commands; an *Error wraps one of them, or an error of the io.Reader.
var (
	// ErrTruncated is returned when the input ends with the beginning of a well-formed command or
	// annotation.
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

	maxAnnotationBytes = resp.DefaultMaxInlineBytes
	lineEnd            = "\r\n"
)

// Reader reads commands. Its memory grows with the bytes of the longest one that has arrived, never
// by a length that is merely announced.
//
// It checks each byte around the words as soon as that arrives. resp.Parser does not: it waits for
// a CR and passes over the ends of lines, so that damage would look like a command that goes on.
type Reader struct {
	r      io.Reader
	buf    []byte
	pos    int   // of the first byte in buf that was not taken
	offset int64 // of that byte in the input

	// The command at hand, whose places count from pos.
	count int    // of its words; 0: not known yet
	spans []span // the words that have arrived
	next  int    // where the line of the next word begins
	args  [][]byte
}

// span is the place of a word.
type span struct{ start, end int }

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
		n, err = parseAnnotation(b)
		return nil, n, err
	case b[0] != '*':
		return nil, 0, fmt.Errorf("no command begins with %q", quoted(b))
	}
	if r.count == 0 {
		count, n, err := parseLength('*', b)
		if n == 0 {
			return nil, 0, err
		} else if count == 0 {
			return nil, 0, errors.New("a command has no name")
		}
		r.count, r.spans, r.next = count, r.spans[:0], n
	}
	for len(r.spans) < r.count {
		if whole, err := r.parseWord(b); !whole {
			return nil, 0, err
		}
	}
	clear(r.args) // or they would keep a former buffer alive
	r.args, r.count = r.args[:0], 0
	for _, s := range r.spans {
		r.args = append(r.args, b[s.start:s.end:s.end])
	}
	return r.args, r.next, nil
}

// parseWord adds the next word of the command b, and reports whether all of it has arrived.
func (r *Reader) parseWord(b []byte) (whole bool, err error) {
	size, n, err := parseLength('$', b[r.next:])
	start := r.next + n
	if n == 0 || size > len(b)-start {
		return false, err
	}
	end := start + size
	if whole, err = endsLine(b[end:]); whole {
		r.spans, r.next = append(r.spans, span{start, end}), end+len(lineEnd)
	}
	return whole, err
}

// parseLength returns the number in a line such as "$5", and the line's length; 0 if it is
// incomplete. The server may have had any proto-max-bulk-len.
func parseLength(kind byte, b []byte) (length, n int, err error) {
	if len(b) == 0 {
		return 0, 0, nil
	}
	var number int64
	for n = 1; n < len(b) && '0' <= b[n] && b[n] <= '9' && number <= math.MaxInt32; n++ {
		number = 10*number + int64(b[n]-'0')
	}
	if b[0] != kind || number > math.MaxInt32 || n == 1 && len(b) > 1 || n > 2 && b[1] == '0' {
		return 0, 0, fmt.Errorf("%q stands in place of %c and a length", quoted(b), kind)
	}
	if whole, err := endsLine(b[n:]); !whole {
		return 0, 0, err
	}
	return int(number), n + len(lineEnd), nil
}

// endsLine reports whether b begins with CR LF. It fails if more bytes cannot make it so.
func endsLine(b []byte) (bool, error) {
	switch n := min(len(b), len(lineEnd)); {
	case string(b[:n]) == lineEnd[:n]:
		return n == len(lineEnd), nil
	case b[0] == '\n':
		return false, errors.New("a line ends in LF without CR, as after a copy in text mode")
	}
	return false, fmt.Errorf("%q stands in place of the end of a line", quoted(b))
}

// parseAnnotation returns the length of a line of text; 0 if it is incomplete.
func parseAnnotation(b []byte) (n int, err error) {
	isControl := func(c byte) bool { return c < ' ' && c != '\t' }
	n = slices.IndexFunc(b[:min(len(b), maxAnnotationBytes)], isControl)
	switch {
	case n < 0 && len(b) >= maxAnnotationBytes:
		return 0, errors.New("an annotation has no end")
	case n < 0:
		return 0, nil
	case b[n] == '\n': // redis-server takes it
		return n + 1, nil
	}
	if whole, err := endsLine(b[n:]); !whole {
		return 0, err
	}
	return n + len(lineEnd), nil
}

func quoted(b []byte) []byte { return b[:min(len(b), quotedBytes)] }

var lengthLine = regexp.MustCompile(`\r\n[*$][0-9]+\r\n`)

// CheckCut follows an ErrTruncated. It fails if the unfinished word has the lines of further words
// or commands in it: a damaged length that reaches beyond the end of the input looks like that. So
// does a value in Redis' protocol that is really cut short, but to refuse that loses nothing.
func (r *Reader) CheckCut() error {
	if r.count == 0 || !lengthLine.Match(r.buf[r.pos+r.next:]) {
		return nil
	}
	return &Error{r.offset, fmt.Errorf("%w: a length reaches beyond the end of the file, "+
		"over what looks like more commands", ErrCorrupt)}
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
