package raftstore

import (
	"encoding/binary"
	"fmt"
)

// ParseUint64 reads a number as SetUint64 stores it.
func ParseUint64(key, b []byte) (uint64, error) {
	if len(b) != 8 {
		return 0, fmt.Errorf("stable store: %s is not a number", key)
	}
	return binary.BigEndian.Uint64(b), nil
}
