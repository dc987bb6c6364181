package persistence

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"maps"
	"os"
	"sync"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
)

// stableStore keeps what a member must never forget, its term and its vote, in a
// small checksummed file that is replaced as a whole. A member that forgot its
// vote could vote twice, so damage has to be seen; a general database without
// checksums (bolt) reads a flipped bit in a key as "not found".
type stableStore struct {
	path      string
	spaceWait *disk.SpaceWait

	mu     sync.Mutex // guards values, and orders the writing of the file
	values map[string][]byte
	closed bool
}

var _ raft.StableStore = (*stableStore)(nil)

// createStable makes the file, without values.
func createStable(path string) error {
	s := &stableStore{path: path}
	return s.save(map[string][]byte{})
}

func openStable(path string, spaceWait *disk.SpaceWait) (*stableStore, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	s := &stableStore{path: path, spaceWait: spaceWait}
	body, err := disk.Unseal(b)
	if err == nil {
		err = json.Unmarshal(body, &s.values)
	}
	if err != nil {
		return nil, disk.Damaged(path, err)
	}
	return s, nil
}

// Close makes later calls fail.
func (s *stableStore) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	return nil
}

// Set stores a value.
func (s *stableStore) Set(key, value []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return ErrClosed
	}
	values := map[string][]byte{}
	maps.Copy(values, s.values)
	values[string(key)] = append([]byte{}, value...)
	if err := s.save(values); err != nil {
		return err
	}
	s.values = values
	return nil
}

// save replaces the file. It is synced whatever GroupOptions.NoSync says: a lost
// vote is worse than a lost entry, and is written once in an election.
//
// It does not wait for space if the file has these values already (durably: see syncNames). Raft
// stores its term again at each start, when nothing could end the wait. With space it does write
// them: a member goes by the time of that write when it sets the length of an election.
func (s *stableStore) save(values map[string][]byte) error {
	body, err := json.Marshal(values)
	if err != nil {
		return err
	}
	unchanged := s.values != nil && maps.EqualFunc(values, s.values, bytes.Equal) // nil: no file yet
	return s.spaceWait.Await(func() error {
		err := disk.ReplaceFile(s.path, disk.Seal(body), disk.FileMode)
		if unchanged && IsDiskFull(err) {
			return nil
		}
		return err
	})
}

// Get returns a value, or ErrKeyNotFound.
func (s *stableStore) Get(key []byte) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, ErrClosed
	}
	v, ok := s.values[string(key)]
	if !ok {
		return nil, ErrKeyNotFound
	}
	return append([]byte{}, v...), nil
}

// SetUint64 stores a number.
func (s *stableStore) SetUint64(key []byte, n uint64) error {
	return s.Set(key, binary.BigEndian.AppendUint64(nil, n))
}

// GetUint64 returns a number, or ErrKeyNotFound.
func (s *stableStore) GetUint64(key []byte) (uint64, error) {
	b, err := s.Get(key)
	if err != nil {
		return 0, err
	}
	return raftstore.ParseUint64(key, b)
}
