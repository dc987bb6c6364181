package persistence_test

import (
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/memstore"
)

func init() { persistence.NewMemory = func() persistence.Storage { return memstore.New() } }
