package identity

import (
	"bytes"
	"errors"
	"io/fs"

	"github.com/redoubtdb/redoubt/persistence"
)

// IsNew reports whether the node with these files has never had a data group. It writes nothing. A
// node that was reset, or has lost its data, is not new; nor is one whose files Load refuses,
// unless its config file is that of a redis-server.
func IsNew(s persistence.Storage) bool {
	b, err := s.LoadConfig()
	if errors.Is(err, fs.ErrNotExist) || err == nil && (len(bytes.TrimSpace(b)) == 0 || isRedis(b)) {
		disk, err := loadDiskIdentity(s)
		return disk == nil && err == nil
	}
	r, err := decodeRecord(b)
	return err == nil && r.Founding != "" && !r.Founded && len(r.FormerIDs) == 0 &&
		len(r.EndedClusters) == 0
}

// isRedis reports whether a cluster config file is redis-server's.
func isRedis(file []byte) bool {
	return bytes.Contains(file, []byte("vars currentEpoch")) && !bytes.HasPrefix(file, []byte("{"))
}
