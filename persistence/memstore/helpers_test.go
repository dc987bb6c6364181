package memstore

import "github.com/redoubtdb/redoubt/persistence/internal/storetest"

var (
	check         = storetest.Check
	entries       = storetest.Entries
	checkLog      = storetest.CheckLog
	addSnapshot   = storetest.AddSnapshot
	beginSnapshot = storetest.BeginSnapshot
	readSnapshot  = storetest.ReadSnapshot
	ids           = storetest.SnapshotIDs
)
