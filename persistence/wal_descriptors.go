package persistence

import (
	"errors"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft-wal/types"
)

// The engine would keep every segment open. But a log grows with the data, and a node has a fixed
// reserve of file descriptors: it would end when it cannot open the next segment. So the engine
// reads through handles. Only the last segment and a few sealed ones have an open file behind their
// handle. Any other is opened when it is read, in place of the one that has been open longest.

// maxOpenSealed is how many sealed segments of a log are open: enough for a few lagging followers,
// each of which reads one segment after the other.
const maxOpenSealed = 4

// sealedFiles lists the sealed segments of a log that have an open file.
type sealedFiles struct {
	mu      sync.Mutex
	handles []*segmentHandle // oldest first; guarded by mu
}

// makeRoom closes the oldest file if the list is full. The caller holds mu.
func (s *sealedFiles) makeRoom() {
	if len(s.handles) == maxOpenSealed {
		_ = s.closeFile(s.handles[0]) // it has nothing unsynced
	}
}

// closeFile closes a handle's file, if it has one. The caller holds mu.
func (s *sealedFiles) closeFile(h *segmentHandle) error {
	s.handles = slices.DeleteFunc(s.handles, func(o *segmentHandle) bool { return o == h })
	if f := h.file.Swap(nil); f != nil {
		return (*f).Close()
	}
	return nil
}

// segmentHandle reads a segment, whose file may be closed between two reads.
type segmentHandle struct {
	path   string
	sealed *sealedFiles
	file   atomic.Pointer[types.ReadableFile] // nil: not open; changes under sealed.mu
	closed bool                               // by the engine, for good; guarded by sealed.mu
}

// unpin allows the file of what was the last segment to be closed. It must be synced.
func (h *segmentHandle) unpin() {
	h.sealed.mu.Lock()
	defer h.sealed.mu.Unlock()
	if !h.closed {
		h.sealed.makeRoom()
		h.sealed.handles = append(h.sealed.handles, h)
	}
}

// ReadAt implements io.ReaderAt. It holds no lock while it reads, so another reader may close the
// file first. Then it tries again.
func (h *segmentHandle) ReadAt(b []byte, off int64) (int, error) {
	for {
		if f := h.file.Load(); f != nil {
			if n, err := (*f).ReadAt(b, off); !errors.Is(err, os.ErrClosed) || h.file.Load() == f {
				return n, err
			}
		}
		if err := h.open(); err != nil {
			return 0, err
		}
	}
}

// open opens the file, unless it is open.
func (h *segmentHandle) open() error {
	h.sealed.mu.Lock()
	defer h.sealed.mu.Unlock()
	if h.closed {
		return os.ErrClosed
	}
	if h.file.Load() != nil {
		return nil
	}
	h.sealed.makeRoom()
	f, err := os.Open(h.path)
	if err != nil {
		return err
	}
	h.file.Store(new(types.ReadableFile(f)))
	h.sealed.handles = append(h.sealed.handles, h)
	return nil
}

// Close ends the reading. The segment may be deleted after that.
func (h *segmentHandle) Close() error {
	h.sealed.mu.Lock()
	defer h.sealed.mu.Unlock()
	h.closed = true
	return h.sealed.closeFile(h)
}
