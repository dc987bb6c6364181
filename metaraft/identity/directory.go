package identity

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"slices"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/slotmap"
)

// identityFile is in the data directory, and is lost with the data. So a node notices that this
// is not the directory that belongs to its cluster config file.
const identityFile = "identity.json"

// FileReader reads the small files of a data directory, also of a stopped node.
type FileReader interface {
	ReadFile(name string) ([]byte, error)
}

// diskIdentity is the content of identityFile.
type diskIdentity struct {
	Node        slotmap.NodeID `json:"node"`
	Incarnation string         `json:"incarnation"`
	// Stores lists the groups that this incarnation has taken part in. One that is
	// listed and has no directory was lost: its votes are forgotten.
	Stores []string `json:"stores,omitempty"`
	Map    notedMap `json:"map,omitzero"`
	Sum    uint32   `json:"sum"` // crc32c of the identity with Sum 0, and without Map
}

func loadDiskIdentity(s FileReader) (*diskIdentity, error) {
	b, err := s.ReadFile(identityFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("reading the data directory's identity: %w", err)
	}
	var d diskIdentity
	if err := json.Unmarshal(b, &d); err != nil {
		return nil, damagedIdentity(s, err)
	}
	sum, err := d.sum()
	if err != nil || sum != d.Sum || !d.Map.isIntact() || d.Node == "" || d.Incarnation == "" {
		return nil, damagedIdentity(s, errors.Join(err, errors.New("its checksum does not match")))
	}
	return &d, nil
}

func saveDiskIdentity(s persistence.Storage, d *diskIdentity) error {
	sum, err := d.sum()
	if err != nil {
		return err
	}
	sealed := *d
	sealed.Sum = sum
	b, err := json.Marshal(sealed)
	if err != nil {
		return err
	}
	if err := s.WriteFile(identityFile, b); err != nil {
		return fmt.Errorf("writing the data directory's identity: %w", err)
	}
	return nil
}

// sum is the checksum of the identity.
func (d diskIdentity) sum() (uint32, error) {
	d.Sum, d.Map = 0, notedMap{}
	plain, err := json.Marshal(d)
	return crc32.Checksum(plain, crc32.MakeTable(crc32.Castagnoli)), err
}

// NoteStore calls the function noteStore under mu, for use while the node runs.
func (i *Identity) NoteStore(name string, present bool) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if err := i.checkDirectory(); err != nil {
		return err
	}
	return noteStore(i.storage, name, present)
}

// noteStore adds a group's store to the list in the data directory, or takes it off.
// A store is listed after its directory was made and taken off before it is removed, so
// that no crash makes a listed one look lost.
func noteStore(s persistence.Storage, name string, present bool) error {
	disk, err := loadDiskIdentity(s)
	if err != nil || disk == nil {
		return err
	}
	i, listed := slices.BinarySearch(disk.Stores, name)
	switch {
	case listed == present:
		return nil
	case present:
		disk.Stores = slices.Insert(disk.Stores, i, name)
	default:
		disk.Stores = slices.Delete(disk.Stores, i, i+1)
	}
	return saveDiskIdentity(s, disk)
}

// Owner returns the node and the incarnation to which a data directory belongs, both empty if it
// has no identity.
func Owner(s FileReader) (node slotmap.NodeID, incarnation string, err error) {
	disk, err := loadDiskIdentity(s)
	if disk == nil {
		return "", "", err
	}
	return disk.Node, disk.Incarnation, nil
}
