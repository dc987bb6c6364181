package persistence

import "github.com/redoubtdb/redoubt/persistence/internal/storetest"

var (
	check             = storetest.Check
	entry             = storetest.Entry
	entries           = storetest.Entries
	checkLog          = storetest.CheckLog
	checkTerm         = storetest.CheckTerm
	addSnapshot       = storetest.AddSnapshot
	beginSnapshot     = storetest.BeginSnapshot
	testConfiguration = storetest.Configuration
	readSnapshot      = storetest.ReadSnapshot
	ids               = storetest.SnapshotIDs
	usedBytes         = storetest.UsedBytes
	eventually        = storetest.Eventually
	onlySegment       = storetest.OnlySegment
)

const smallSegmentBytes = storetest.SmallSegmentBytes

// NewMemory is memstore.New. That package imports this one, so memory_test.go sets the variable.
var NewMemory func() Storage

// The stored format of the engine wal, for tests that damage its files.
const (
	lastSyncName       = "last_sync"
	segmentSuffix      = ".wal"
	segmentHeaderBytes = 32
	frameHeaderBytes   = 8
)

// endOfSegment returns the offset behind the last frame of an intact segment.
func endOfSegment(b []byte) int64 {
	return (usedBytes(b) + frameHeaderBytes - 1) / frameHeaderBytes * frameHeaderBytes
}
