package wal

import "github.com/redoubtdb/redoubt/persistence/internal/storetest"

var (
	check       = storetest.Check
	entry       = storetest.Entry
	entries     = storetest.Entries
	checkLog    = storetest.CheckLog
	checkTerm   = storetest.CheckTerm
	usedBytes   = storetest.UsedBytes
	eventually  = storetest.Eventually
	onlySegment = storetest.OnlySegment
)

const smallSegmentBytes = storetest.SmallSegmentBytes
