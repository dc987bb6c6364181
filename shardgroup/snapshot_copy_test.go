package shardgroup

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"testing"
	"testing/iotest"
	"time"
)

// countedFile is a snapshot that counts how often it is open.
type countedFile struct {
	io.Reader
	open *int
}

func (f countedFile) Close() error { *f.open--; return nil }

// A receiver asks again for a part whose answer was lost. It gets the whole snapshot then, or an
// error if the source has another one by now: never a mixture.
func TestSnapshotCopyAsksAgain(t *testing.T) {
	whole := make([]byte, 2*copyPart+100)
	_, _ = rand.NewChaCha8([32]byte{}).Read(whole)
	for name, c := range map[string]struct {
		about string // of the newest snapshot, from the second part on
		data  []byte
		want  error
	}{
		"the same snapshot": {"old", whole, nil},
		"a newer one":       {"new", whole[1:], ErrSnapshotChanged},
		"a shorter one":     {"new", whole[:100], ErrSnapshotChanged},
	} {
		t.Run(name, func(t *testing.T) {
			var source SnapshotSource
			about, data, files := "old", whole, 0
			open := func() ([]byte, io.ReadCloser, error) {
				files++
				return []byte(about), countedFile{bytes.NewReader(data), &files}, nil
			}
			snapshot, err := CopySnapshot(func(offset uint64) ([]byte, error) {
				_, _ = source.Part(offset, open) // this answer is lost
				return source.Part(offset, open)
			})
			if err != nil {
				t.Fatal(err)
			}
			about, data = c.about, c.data
			got, err := io.ReadAll(snapshot)
			if !errors.Is(err, c.want) || err == nil && !bytes.Equal(got, whole) {
				t.Errorf("%d bytes of %d, error %v, want %v", len(got), len(whole), err, c.want)
			}
			if err != nil {
				source.Close()
			}
			if files != 0 {
				t.Errorf("%d files are open", files)
			}
		})
	}
}

// A file that was cut short fails with io.ErrUnexpectedEOF. That is not the end of the snapshot.
func TestSnapshotSourceReportsAShortFile(t *testing.T) {
	var source SnapshotSource
	files := 1
	_, err := source.Part(0, func() ([]byte, io.ReadCloser, error) {
		return []byte("about"), countedFile{iotest.ErrReader(io.ErrUnexpectedEOF), &files}, nil
	})
	if !errors.Is(err, io.ErrUnexpectedEOF) || files != 0 {
		t.Errorf("error %v, %d files are open", err, files)
	}
}

// A member dies while it copies the snapshot of another one, which does not keep the file for good:
// it takes its space on the disk as long as it is open.
func TestCopyThatEndsMidway(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		if _, err := g.followers()[0].copies.copyFrom(t.Context(), l.opt.ServerID, 1); err != nil {
			t.Fatal(err)
		}
		open := func() int {
			l.copies.sources.mu.Lock()
			defer l.copies.sources.mu.Unlock()
			return len(l.copies.sources.idle)
		}
		if open() != 1 {
			t.Fatal("no snapshot is being copied: the test shows nothing")
		}
		time.Sleep(copyTimeout + time.Second)
		if open() != 0 {
			t.Error("the snapshot is still open")
		}
	})
}
