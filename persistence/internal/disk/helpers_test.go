package disk

import "github.com/redoubtdb/redoubt/persistence/internal/storetest"

var check = storetest.Check
