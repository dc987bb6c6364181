package raftstore

import "github.com/redoubtdb/redoubt/persistence/internal/storetest"

var (
	check = storetest.Check
	entry = storetest.Entry
)
