package persistence

import (
	"sync/atomic"

	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// The engine goes on reading a full segment through its writer, which keeps a buffer of up to twice
// its largest append. A log of large entries would take more memory than disk. So we replace the
// writer of a segment that is sealed by a reader of the same handle. That leaves out the few
// segments that a start has found unfinished, or a truncation has sealed.

// segmentFiler is the engine's, except that it makes a sealingWriter for each new segment.
type segmentFiler struct {
	*segment.Filer
	dir   string
	files types.VFS
}

func newSegmentFiler(dir string, files types.VFS) *segmentFiler {
	return &segmentFiler{segment.NewFiler(dir, files), dir, files}
}

// Create begins a segment.
func (f *segmentFiler) Create(info types.SegmentInfo) (types.SegmentWriter, error) {
	own := segment.NewFiler(f.dir, &oneFile{VFS: f.files})
	inner, err := own.Create(info)
	if err != nil {
		return nil, err
	}
	w := &sealingWriter{filer: own, info: info}
	w.current.Store(&inner)
	return w, nil
}

// oneFile is a file system that creates one file, and gives its readers the same handle.
type oneFile struct {
	types.VFS
	file types.WritableFile
}

// Create creates the file.
func (o *oneFile) Create(dir, name string, size uint64) (_ types.WritableFile, err error) {
	o.file, err = o.VFS.Create(dir, name, size)
	return o.file, err
}

// OpenReader returns the file.
func (o *oneFile) OpenReader(_, _ string) (types.ReadableFile, error) { return o.file, nil }

// sealingWriter is the engine's writer until its segment is full, and a sealedSegment after that.
type sealingWriter struct {
	filer   *segment.Filer // of this segment alone
	info    types.SegmentInfo
	current atomic.Pointer[types.SegmentWriter] // GetLog and LastIndex run beside Append
}

func (w *sealingWriter) inner() types.SegmentWriter { return *w.current.Load() }

func (w *sealingWriter) Close() error                  { return w.inner().Close() }
func (w *sealingWriter) LastIndex() uint64             { return w.inner().LastIndex() }
func (w *sealingWriter) Sealed() (bool, uint64, error) { return w.inner().Sealed() }
func (w *sealingWriter) ForceSeal() (uint64, error)    { return w.inner().ForceSeal() }

// GetLog reads an entry.
func (w *sealingWriter) GetLog(index uint64) (*types.PooledBuffer, error) {
	return w.inner().GetLog(index)
}

// Append writes entries, and drops the engine's writer if they have filled the segment.
func (w *sealingWriter) Append(entries []types.LogEntry) error {
	if err := w.inner().Append(entries); err != nil {
		return err
	}
	sealed, indexStart, err := w.Sealed()
	if err != nil || !sealed {
		return err
	}
	info := w.info
	info.IndexStart, info.MaxIndex = indexStart, w.LastIndex()
	if r, err := w.filer.Open(info); err == nil { // or else the writer stays, which only costs memory
		w.current.Store(new(types.SegmentWriter(sealedSegment{r, info})))
	}
	return nil
}

// sealedSegment answers as the writer of a full segment does.
type sealedSegment struct {
	types.SegmentReader
	info types.SegmentInfo
}

func (s sealedSegment) Append([]types.LogEntry) error { return types.ErrSealed }
func (s sealedSegment) LastIndex() uint64             { return s.info.MaxIndex }
func (s sealedSegment) Sealed() (bool, uint64, error) { return true, s.info.IndexStart, nil }
func (s sealedSegment) ForceSeal() (uint64, error)    { return s.info.IndexStart, nil }
