package identity

import (
	"hash/crc32"

	"github.com/redoubtdb/redoubt/slotmap"
)

// PasswordHash is what the frontend remembers of the configuration's password. It is in the config
// file, which outlasts a reset and the loss of the data, as the kept users do. Like them it has a
// checksum of its own, so it needs no level.
type PasswordHash struct {
	Hash string `json:"hash"`
	Sum  uint32 `json:"sum"`
}

// withSum returns a hash with its checksum, which is 0 for none.
func withSum(hash string) PasswordHash {
	return PasswordHash{hash, crc32.Checksum([]byte(hash), crc32.MakeTable(crc32.Castagnoli))}
}

// RememberedPassword implements server.PasswordMemory.
func (i *Identity) RememberedPassword() string { return i.Record().Password.Hash }

// RememberPassword implements server.PasswordMemory.
func (i *Identity) RememberPassword(hash string, kept []*slotmap.User) error {
	return i.Amend(func(r *Record) {
		r.Password = withSum(hash)
		if kept != nil && len(r.Kept.Users) > 0 { // else the map has got users meanwhile
			r.Kept = keep(kept)
		}
	})
}
