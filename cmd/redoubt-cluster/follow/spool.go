package follow

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"
)

// segmentBytes is the size of a spool's files. One that has been read is given back to the disk.
const segmentBytes = 64 << 20

var (
	// errDrained is returned by a spool that has nothing to read now.
	errDrained = errors.New("nothing more has arrived")
	// errScratch is returned when a temporary file cannot be written.
	errScratch = errors.New("set TMPDIR to a directory with room for the source's data")
)

// scratch is a temporary file without a name, so that nothing is left however the program ends.
type scratch struct {
	file *os.File
	size int64
}

func newScratch() (*scratch, error) {
	file, err := os.CreateTemp("", "redoubt-follow-")
	if err == nil {
		err = os.Remove(file.Name())
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", err, errScratch)
	}
	return &scratch{file: file}, nil
}

func (s *scratch) Write(b []byte) (int, error) {
	n, err := s.file.Write(b)
	if s.size += int64(n); err != nil {
		err = fmt.Errorf("%w: %w", err, errScratch)
	}
	return n, err
}

func (s *scratch) reader() *io.SectionReader { return io.NewSectionReader(s.file, 0, s.size) }

func (s *scratch) close() { _ = s.file.Close() } // nothing more is read of it

// spool is a queue of bytes in temporary files, for one writer and one reader. Neither waits for
// the other.
type spool struct {
	limit int64 // of a segment, in bytes
	more  chan struct{}

	mu       sync.Mutex // guards what is below
	segments []*scratch
	read     int64 // of the first segment
	ended    bool
}

func newSpool(limit int64) *spool { return &spool{limit: limit, more: make(chan struct{}, 1)} }

func (s *spool) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended {
		return 0, os.ErrClosed
	}
	if n := len(s.segments); n == 0 || s.segments[n-1].size >= s.limit {
		segment, err := newScratch()
		if err != nil {
			return 0, err
		}
		s.segments = append(s.segments, segment)
	}
	defer s.wake()
	return s.segments[len(s.segments)-1].Write(b)
}

// Read returns errDrained if nothing is there, and io.EOF if nothing more will come.
func (s *spool) Read(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.segments) > 1 && s.read == s.segments[0].size {
		s.segments[0].close()
		s.segments, s.read = s.segments[1:], 0
	}
	if len(s.segments) == 0 || s.read == s.segments[0].size {
		if s.ended {
			return 0, io.EOF
		}
		return 0, errDrained
	}
	first := s.segments[0]
	n, err := first.file.ReadAt(b[:min(int64(len(b)), first.size-s.read)], s.read)
	s.read += int64(n)
	return n, err
}

func (s *spool) wake() {
	select {
	case s.more <- struct{}{}:
	default:
	}
}

// wait waits no longer than limit, and reports whether there may be more to read.
func (s *spool) wait(ctx context.Context, limit time.Duration) bool {
	select {
	case <-s.more:
		return true
	case <-ctx.Done():
	case <-time.After(limit):
	}
	return false
}

// end says that nothing more is written.
func (s *spool) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = true
	s.wake()
}

// hasEnded reports whether nothing more is written.
func (s *spool) hasEnded() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ended
}

// close drops what was not read.
func (s *spool) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, segment := range s.segments {
		segment.close()
	}
	s.segments, s.ended = nil, true
}
