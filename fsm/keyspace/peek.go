//go:build !go1.28 && !plainruntime

package keyspace

import (
	"sync"
	"sync/atomic"
	"unsafe"
)

// peekLock brings a mutex into the cache. Its first four bytes are only ever changed atomically.
func peekLock(mu *sync.RWMutex) uint32 { return atomic.LoadUint32((*uint32)(unsafe.Pointer(mu))) }
