package follow

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
)

var endMark = strings.Repeat("0123456789", 4)

// snapshotOf returns the snapshot at the head of a link, and what follows it.
func snapshotOf(link io.Reader) (snapshot, rest string, err error) {
	in := bufio.NewReaderSize(link, 64)
	var out bytes.Buffer
	var arrived atomic.Int64
	if err = readSnapshot(in, &out, &arrived); err == nil && arrived.Load() != int64(out.Len()) {
		err = errors.New("the bytes are counted wrongly")
	}
	tail, _ := io.ReadAll(in)
	return out.String(), string(tail), err
}

func TestSnapshotsOfBothForms(t *testing.T) {
	body := strings.Repeat("REDIS\n", 30) + endMark[:39]
	for _, c := range []struct{ link, rest string }{
		{fmt.Sprintf("\n\n$%d\r\n%s*1\r\n", len(body), body), "*1\r\n"},
		{"\n$EOF:" + endMark + "\r\n" + body + endMark, ""},
	} {
		for _, pieces := range []func(io.Reader) io.Reader{iotest.OneByteReader, iotest.HalfReader} {
			got, rest, err := snapshotOf(pieces(strings.NewReader(c.link)))
			if got != body || rest != c.rest || err != nil {
				t.Errorf("%q gives %q and %q, %v", c.link, got, rest, err)
			}
		}
		for n := range len(c.link) - len(c.rest) {
			if _, _, err := snapshotOf(strings.NewReader(c.link[:n])); err == nil {
				t.Errorf("%q is taken for a whole snapshot", c.link[:n])
			}
		}
	}
	for _, link := range []string{"-ERR no fork\r\n", "$-1\r\n", "$\r\n", "$EOF:short\r\n"} {
		if _, _, err := snapshotOf(strings.NewReader(link)); err == nil ||
			!strings.Contains(err.Error(), strings.TrimSpace(link)) {
			t.Errorf("%q: %v", link, err)
		}
	}
}

func FuzzSnapshot(f *testing.F) {
	f.Add("$3\r\nabc*1")
	f.Add("\n$EOF:" + endMark + "\r\nabc" + endMark)
	f.Fuzz(func(t *testing.T, link string) {
		got, rest, err := snapshotOf(strings.NewReader(link))
		if err == nil && (!strings.Contains(link, got) || !strings.HasSuffix(link, rest)) {
			t.Errorf("%q gives %q and %q", link, got, rest)
		}
	})
}

// A spool gives back what it was given, and keeps no file that has been read but the last.
func TestSpool(t *testing.T) {
	random, s := rand.NewChaCha8([32]byte{}), newSpool(100)
	defer s.close()
	var written, read []byte
	for range 2000 {
		b := make([]byte, 1+random.Uint64()%150)
		if random.Uint64()%2 == 0 {
			_, _ = random.Read(b)
			if _, err := s.Write(b); err != nil {
				t.Fatal(err)
			}
			written = append(written, b...)
			continue
		}
		n, err := s.Read(b)
		drained := len(read) == len(written)
		if drained != (err == errDrained) || !drained && n == 0 || drained && len(s.segments) > 1 {
			t.Fatalf("at %d of %d bytes in %d files: %d, %v", len(read), len(written), len(s.segments),
				n, err)
		}
		read = append(read, b[:n]...)
	}
	s.end()
	rest, err := io.ReadAll(s)
	if err != nil || !bytes.Equal(append(read, rest...), written) {
		t.Errorf("other bytes are read than were written: %v", err)
	}
}
