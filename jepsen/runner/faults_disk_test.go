package runner

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// Tearing leaves a commit whole, even if its checksum ends in zeros. An empty log is not torn.
func TestTearLog(t *testing.T) {
	header, entry := bytes.Repeat([]byte{9}, 32), []byte("\x01\x00\x00\x00\x08\x00\x00\x00payload.")
	commit := []byte{3, 0, 0, 0, 7, 0, 0, 0}
	d := &disturber{rand: rand.New(rand.NewPCG(1, 0))}
	for want, written := range map[bool][]byte{true: slices.Concat(header, entry, commit), false: {}} {
		path := filepath.Join(t.TempDir(), "0.wal")
		before := slices.Concat(written, make([]byte, 8192))
		if err := os.WriteFile(path, before, 0o600); err != nil {
			t.Fatal(err)
		}
		torn, err := d.tearLog(path)
		after, _ := os.ReadFile(path)
		if err != nil || torn != want || bytes.Equal(before, after) == want {
			t.Errorf("a log of %d bytes is torn: %v, %v", len(written), torn, err)
		}
		if !bytes.HasPrefix(after, written) {
			t.Error("what was written has changed")
		}
	}
}
