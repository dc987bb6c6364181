package lua

import (
	"sync"

	glua "github.com/yuin/gopher-lua"
)

// Limits of a cache. The last entry may exceed them.
const (
	maxScripts     = 1000
	maxScriptBytes = 16 << 20 // of texts
	// maxCodeBytes bounds the compiled code, which may take over a hundred times its text. It has
	// room for slotmap.MaxLibraryBytes of ordinary code, so that FCALL need not compile again.
	maxCodeBytes = 128 << 20
)

// cache keeps compiled scripts or libraries by their text. It is emptied when it is full: those in
// use are soon compiled again.
type cache[T any] struct {
	codeLimit int // bytes

	mu                   sync.Mutex // guards what follows
	entries              map[string]*T
	textBytes, codeBytes int
}

func newCache[T any]() *cache[T] {
	return &cache[T]{codeLimit: maxCodeBytes, entries: map[string]*T{}}
}

// cached returns the entry of a text, or nil. It does not copy the text.
func cached[T any, Text string | []byte](c *cache[T], text Text) *T {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.entries[string(text)]
}

func (c *cache[T]) add(text string, entry *T, textBytes, codeBytes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries[text] != nil { // several clients have compiled it at the same time
		return
	}
	if len(c.entries) >= maxScripts || c.textBytes > maxScriptBytes || c.codeBytes > c.codeLimit {
		clear(c.entries)
		c.textBytes, c.codeBytes = 0, 0
	}
	c.entries[text] = entry
	c.textBytes += textBytes
	c.codeBytes += codeBytes
}

// What the parts of compiled code take on a 64-bit machine, without the bytes of strings.
const (
	bytesPerSite        = 40
	bytesPerString      = 24  // its header, and what the allocator adds to a short one
	bytesPerFunction    = 800 // with the room for 32 constants that clip cannot reach
	bytesPerInstruction = 12  // with its site
	bytesPerConstant    = 64
	bytesPerLocal       = 40
	bytesPerCall        = 24
)

// size estimates the bytes that a chunk takes, without its text.
func (c *chunk) size() int {
	n := codeSize(c.proto) + cap(c.sites)*bytesPerSite
	for _, site := range c.sites {
		for _, name := range site.Names {
			n += bytesPerString + len(name)
		}
	}
	return n
}

func codeSize(p *glua.FunctionProto) int {
	n := bytesPerFunction + len(p.Code)*bytesPerInstruction + len(p.DbgLocals)*bytesPerLocal +
		len(p.DbgCalls)*bytesPerCall + len(p.DbgUpvalues)*bytesPerString
	for _, constant := range p.Constants {
		text, _ := constant.(glua.LString)
		n += bytesPerConstant + len(text)
	}
	for _, inner := range p.FunctionPrototypes {
		n += codeSize(inner)
	}
	return n
}
