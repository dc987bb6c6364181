// Package manifest writes and reads backups. It knows their format, and nothing of clusters.
//
// A backup is a directory, or a tar file of one:
//
//	group-ID.rdb    the keys of one data group, as Redis' dump file
//	functions.rdb   the libraries of functions, as redis-cli --functions-rdb writes them
//	users.acl       the users, one a line, as ACL LIST prints them
//	manifest.json   what was backed up and when, and the size and SHA-256 of each other file
//
// The manifest is written last, so a backup that has one is whole. It holds a checksum of itself:
// the SHA-256 of the file with zeros in place of that checksum's digits.
//
// Users keep backups for years: every later release must open every earlier format, and the
// testdata of package load have a backup of each. A reader ignores fields that it does not know, so
// a change that an older reader must not overlook needs a new Format.
package manifest

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Format is the number of the format that is written, and the highest that is read.
const Format = 1

// The names of the files that every backup has.
const (
	ManifestFile  = "manifest.json"
	FunctionsFile = "functions.rdb"
	UsersFile     = "users.acl"
)

const (
	// kind tells our manifest from other programs' files of the same name.
	kind = "redoubt-backup"
	// maxManifestBytes has room for a group for each slot.
	maxManifestBytes = 32 << 20
	// maxFiles has room for a group for each slot.
	maxFiles = slotmap.SlotCount + 3
)

// Manifest describes a backup.
type Manifest struct {
	Kind      string    `json:"kind"`
	Format    int       `json:"format"`
	Time      time.Time `json:"time"` // of the moment that the backup shows
	ClusterID string    `json:"cluster_id"`
	Release   string    `json:"release"`   // of the program that wrote it
	Databases int       `json:"databases"` // how many a cluster needs to take all keys
	Groups    []Group   `json:"groups"`    // by their first slots
	Files     []File    `json:"files"`     // all but the manifest, by name
	SHA256    string    `json:"sha256"`    // of the manifest
}

// Group is one data group at the moment of the backup.
type Group struct {
	ID    string `json:"id"`
	Slots Slots  `json:"slots"` // that it owned; other keys in its file are no part of the backup
	Index uint64 `json:"index"` // of the last entry of its log that the file includes
	Keys  int64  `json:"keys"`  // in its slots, in all databases
	File  string `json:"file"`
}

// File is one file of a backup.
type File struct {
	Name   string `json:"name"`
	Size   int64  `json:"size"`
	SHA256 string `json:"sha256"`
}

// Slots are ranges of slots, which the manifest has as text such as "0-5460,6000".
type Slots []slotmap.Range

func (s Slots) String() string { return slotmap.FormatRanges(s) }

// MarshalText implements encoding.TextMarshaler.
func (s Slots) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *Slots) UnmarshalText(text []byte) (err error) {
	*s, err = slotmap.ParseRanges(string(text))
	return err
}

// Keys returns the number of keys of all groups.
func (m *Manifest) Keys() (n int64) {
	for _, g := range m.Groups {
		n += g.Keys
	}
	return n
}

// Size returns the bytes of all files but the manifest.
func (m *Manifest) Size() (n int64) {
	for _, f := range m.Files {
		n += f.Size
	}
	return n
}

// noSum stands in place of the manifest's checksum while that is computed.
var noSum = strings.Repeat("0", 2*sha256.Size)

func sumOf(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

// encode sets the manifest's own checksum, and returns its file.
func (m *Manifest) encode() ([]byte, error) {
	m.SHA256 = noSum
	data, err := json.MarshalIndent(m, "", "  ")
	if err != nil {
		return nil, err
	}
	data = append(data, '\n')
	m.SHA256 = sumOf(data)
	copy(data[bytes.LastIndex(data, []byte(noSum)):], m.SHA256)
	return data, nil
}

// decode reads and checks the file of a manifest.
func decode(data []byte) (*Manifest, error) {
	var head struct {
		Kind   string `json:"kind"`
		Format int    `json:"format"`
	}
	switch err := json.Unmarshal(data, &head); {
	case err != nil:
		return nil, fmt.Errorf("it is damaged, or not of a backup of Redoubt: %w", err)
	case head.Kind != kind || head.Format < 1:
		return nil, errors.New("it is not of a backup of Redoubt")
	case head.Format > Format:
		return nil, fmt.Errorf("it has format %d, and this program reads formats up to %d: "+
			"use a newer redoubt-cluster", head.Format, Format)
	}
	m := &Manifest{}
	if err := json.Unmarshal(data, m); err != nil {
		return nil, fmt.Errorf("it is damaged: %w", err)
	}
	if sumOf(bytes.Replace(data, []byte(m.SHA256), []byte(noSum), 1)) != m.SHA256 {
		return nil, ErrChanged
	}
	return m, m.check()
}

// plainName matches the names that a backup's files may have: none leads out of its directory.
var plainName = regexp.MustCompile(`^[a-z0-9][a-z0-9._-]{0,99}$`)

// check returns an error unless each file has one use, and each slot at most one group.
func (m *Manifest) check() error {
	unused := map[string]bool{}
	for _, f := range m.Files {
		if !plainName.MatchString(f.Name) || f.Name == ManifestFile || unused[f.Name] {
			return fmt.Errorf("it lists a file %q, which no backup may have", f.Name)
		}
		unused[f.Name] = true
	}
	used := []string{FunctionsFile, UsersFile}
	var owned [slotmap.SlotCount]bool
	for _, g := range m.Groups {
		used = append(used, g.File)
		if len(g.Slots) == 0 {
			return fmt.Errorf("the group of %q has no slots", g.File)
		}
		for slot := range slotmap.SlotsOf(g.Slots) {
			if owned[slot] {
				return fmt.Errorf("it has slot %d twice", slot)
			}
			owned[slot] = true
		}
	}
	for _, name := range used {
		if !unused[name] {
			return fmt.Errorf("it has no checksum for %q, or uses that file twice", name)
		}
		delete(unused, name)
	}
	if len(unused) > 0 {
		return errors.New("it lists files that belong to no group")
	}
	return nil
}
