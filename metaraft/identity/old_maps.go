package identity

import (
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"
	"strings"

	"github.com/redoubtdb/redoubt/slotmap"
)

// The map in the config file may be older than the stores: it is saved late, or not at all on a
// full disk, and an operator may put back an old file. Under such a map a node would open a sealed
// member, or start a removed one again, empty, which might follow a deposed leader.
//
// So the data directory notes the map by which a store is sealed, reopened or removed, before that
// is done. No member of a data group opens under an older map; the metadata log or a peer brings a
// newer one. A config file of a former cluster is refused, since no newer map would come for it.

// notedMap names a map in identityFile. It has a checksum of its own, so that release 0.2.0, which
// does not know it, can read the file.
type notedMap struct {
	Cluster string `json:"cluster"`
	Version uint64 `json:"version"`
	Sum     uint32 `json:"sum"`
}

// noteOf returns a notedMap with its checksum.
func noteOf(cluster string, version uint64) notedMap {
	sum := crc32.Checksum(fmt.Append(nil, cluster, version), crc32.MakeTable(crc32.Castagnoli))
	return notedMap{cluster, version, sum}
}

func (n notedMap) isIntact() bool { return n == notedMap{} || n == noteOf(n.Cluster, n.Version) }

// NoteMap writes to the data directory that no member may open under an older map than m, which
// must be committed. Call it before a store is sealed, reopened or removed because of m.
func (i *Identity) NoteMap(m *slotmap.Map) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	next := noteOf(m.ClusterID, m.Version)
	if m.ClusterID != i.Record().Cluster || i.IsOld(m) || next == *i.noted.Load() {
		return nil
	}
	if err := i.checkDirectory(); err != nil {
		return err
	}
	disk, err := loadDiskIdentity(i.storage)
	if err != nil || disk == nil {
		return err
	}
	disk.Map = next
	if err := saveDiskIdentity(i.storage, disk); err != nil {
		return err
	}
	i.noted.Store(&next)
	return nil
}

// IsOld reports whether the stores have been changed by a later map than m.
func (i *Identity) IsOld(m *slotmap.Map) bool {
	noted := i.noted.Load()
	return m.ClusterID == noted.Cluster && m.Version < noted.Version
}

// checkCluster refuses a config file from before the node came into the data directory's cluster.
// The file may be ahead of the directory: it is written first when the node changes clusters.
func checkCluster(s FileReader, r *Record, disk *diskIdentity) error {
	cluster := disk.Map.Cluster
	former := cluster != "" && cluster != r.Cluster && !slices.Contains(r.EndedClusters, cluster)
	if !former && !isBeforeRebuild(r, disk) {
		return nil
	}
	return fmt.Errorf("the cluster config file is an old copy, from before the node with the data "+
		"in %s joined its cluster or was recovered: put back the newest file. %s",
		DataPath(s), withoutConfig(disk))
}

// isBeforeRebuild reports whether release 0.2.0 has rebuilt the metadata group since r was saved.
// It kept the cluster's id, and appended the group's number to that in the name of the new store.
func isBeforeRebuild(r *Record, disk *diskIdentity) bool {
	var groups []uint64
	for _, name := range disk.Stores {
		if suffix, ok := strings.CutPrefix(name, "meta-"+r.Cluster); ok {
			group, _ := strconv.ParseUint(strings.TrimPrefix(suffix, "."), 10, 64) // 0 without one
			groups = append(groups, group)
		}
	}
	if len(groups) == 0 || slices.Min(groups) == 0 {
		return false
	}
	m, err := slotmap.Decode(r.Map)
	return err != nil || m.MetaGroup() < slices.Min(groups)
}
