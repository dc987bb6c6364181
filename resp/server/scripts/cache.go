package scripts

import (
	"crypto/sha1"
	"encoding/hex"
	"slices"
	"sync"

	"github.com/redoubtdb/redoubt/resp/long"
)

// Limits of the script cache. An evicted script is answered with NOSCRIPT, as after a restart.
const (
	maxCachedScripts     = 10_000
	maxCachedScriptBytes = 64 << 20
)

// SHABytes is the length of a script's name.
const SHABytes = 2 * sha1.Size

// Cache holds the scripts that EVALSHA may name. It is local to this node: the log carries the
// writes of scripts and never refers to the cache.
type Cache struct {
	mu     sync.RWMutex      // guards all below
	bodies map[string][]byte // by SHA1, lower-case hex
	order  []string          // oldest first
	loaded map[string]bool   // by SCRIPT LOAD
	bytes  int

	evicted int64
}

// NewCache returns an empty cache.
func NewCache() *Cache {
	return &Cache{bodies: map[string][]byte{}, loaded: map[string]bool{}}
}

// Size returns how many scripts there are, and their bytes.
func (s *Cache) Size() (scripts, bytes int) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return len(s.bodies), s.bytes
}

// Evicted returns how many scripts were dropped for lack of room.
func (s *Cache) Evicted() int64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.evicted
}

// SHAOf is the name of a script.
func SHAOf(body []byte) string {
	h := sha1.New()
	long.Write(h, body)
	return hex.EncodeToString(h.Sum(nil))
}

// Find returns a script by its name, in whatever case, or nil.
func (s *Cache) Find(sha []byte) []byte {
	var lower [SHABytes]byte
	if len(sha) != len(lower) {
		return nil
	}
	for i, b := range sha {
		if 'A' <= b && b <= 'F' {
			b += 'a' - 'A'
		}
		lower[i] = b
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.bodies[string(lower[:])]
}

// Add compiles a script that is new and keeps it. It returns its name, or why it does not compile.
func (s *Cache) Add(body []byte, compile func([]byte) error) (sha string, err error) {
	sha = SHAOf(body)
	if s.Find([]byte(sha)) != nil {
		return sha, nil
	}
	if err := compile(body); err != nil {
		return "", err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.bodies[sha] != nil {
		return sha, nil
	}
	s.bodies[sha] = append([]byte{}, body...) // non-nil even for an empty script
	s.order = append(s.order, sha)
	s.bytes += len(body)
	for len(s.order) > maxCachedScripts || s.bytes > maxCachedScriptBytes && len(s.order) > 1 {
		s.evictLocked()
	}
	return sha, nil
}

// Load is Add for SCRIPT LOAD. Its client may never send the script again, so others go first.
func (s *Cache) Load(body []byte, compile func([]byte) error) (sha string, err error) {
	sha, err = s.Add(body, compile)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.bodies[sha] != nil {
		s.loaded[sha] = true
	}
	return sha, err
}

// evictLocked drops the oldest script that came by EVAL, or else the oldest. The newer half stays.
func (s *Cache) evictLocked() {
	older := s.order[:len(s.order)/2]
	i := max(0, slices.IndexFunc(older, func(sha string) bool { return !s.loaded[sha] }))
	sha := s.order[i]
	s.bytes -= len(s.bodies[sha])
	delete(s.bodies, sha)
	delete(s.loaded, sha)
	copy(s.order[1:], s.order[:i])
	s.order = s.order[1:]
	s.evicted++
}

// Flush empties the cache.
func (s *Cache) Flush() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.bodies, s.order, s.bytes = map[string][]byte{}, nil, 0
	clear(s.loaded)
}
