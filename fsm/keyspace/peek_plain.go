//go:build go1.28 || plainruntime

package keyspace

import "sync"

// peekLock reads nothing: the layout of a mutex is no promise of Go's.
func peekLock(*sync.RWMutex) uint32 { return 0 }
