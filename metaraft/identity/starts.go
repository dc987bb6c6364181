package identity

import (
	"cmp"
	"fmt"
	"strconv"

	"github.com/redoubtdb/redoubt/persistence"
)

// startsFile is in the data directory, and has the count as a decimal number.
const startsFile = "starts"

// IncrementStarts raises the count in both files.
func (i *Identity) IncrementStarts() error {
	var writeErr error
	err := i.Amend(func(r *Record) {
		if r.provisional { // that directory has to stay empty
			return
		}
		count := max(r.Starts, storedStarts(i.storage)) + 1
		if writeErr = i.storage.WriteFile(startsFile, fmt.Append(nil, count)); writeErr == nil {
			r.Starts = count
		}
	})
	return cmp.Or(writeErr, err)
}

// storedStarts is the count in the data directory; 0 if it has none that can be read.
func storedStarts(s persistence.Storage) uint64 {
	b, _ := s.ReadFile(startsFile)
	count, _ := strconv.ParseUint(string(b), 10, 64)
	return count
}

// checkStarts refuses a data directory that has missed a start. One without a count passes.
func checkStarts(s persistence.Storage, r *Record) error {
	if count := storedStarts(s); count == 0 || count >= r.Starts {
		return nil
	}
	return fmt.Errorf("the data directory is an old copy: this node has run without it since. "+
		"Put back the newest one; or, %s. To restore a whole cluster, "+
		"see Backups in docs/operations.md", startOver(s))
}
