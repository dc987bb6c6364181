package identity

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Load finds out who the node with these files is, and refuses files on which it must not start.
// newest is the highest level that the node knows.
func Load(s persistence.Storage, newest slotmap.Level, log *slog.Logger) (*Identity, error) {
	r, err := loadRecord(s, log)
	if err != nil {
		return nil, err
	}
	if err := slotmap.CheckLevel(r.Level(), newest); err != nil {
		return nil, err
	}
	if err := checkNotes(s, r); err != nil {
		return nil, err
	}
	i := New(s, r)
	i.log = log
	disk, err := loadDiskIdentity(s)
	if disk != nil {
		i.noted.Store(&disk.Map)
	}
	return i, err
}

// loadRecord finds out who this node is. What a lost or emptied disk means is decided
// here: with the data directory gone the node gets a new incarnation, with the config
// file gone too it is a new node.
func loadRecord(s persistence.Storage, log *slog.Logger) (*Record, error) {
	b, unread := s.LoadConfig()
	if err := checkRelease(b); err != nil { // first: another release's files would look damaged
		return nil, err
	}
	disk, err := loadDiskIdentity(s)
	if err != nil {
		return nil, err
	}
	if err := checkOrphans(s, disk); err != nil {
		return nil, err
	}
	empty := unread == nil && len(bytes.TrimSpace(b)) == 0 // scripts create an empty file
	switch {
	case (errors.Is(unread, fs.ErrNotExist) || empty) && disk == nil:
		r := freshRecord("")
		log.Info("no cluster configuration found", "id", r.Node)
		return r, save(s, r)
	case errors.Is(unread, fs.ErrNotExist):
		return nil, fmt.Errorf("the cluster config file is missing "+
			"but its data directory belongs to node %s: put the file back. %s",
			disk.Node, withoutConfig(disk))
	case unread != nil:
		return nil, fmt.Errorf("reading the cluster config file: %w", unread)
	}
	r, err := decodeRecord(b)
	if err != nil && isRedis(b) {
		return nil, errors.New("not a cluster config file of this program, but of redis-server, " +
			"which may still need it: set another dir or cluster-config-file")
	}
	if err != nil {
		return nil, fmt.Errorf("the cluster config file cannot be used: %w; restore it. %s",
			err, withoutConfig(disk))
	}
	switch {
	case disk == nil:
		log.Warn("the data directory is empty: "+
			"this node comes back without its data, under a new incarnation", "id", r.Node)
		r = afterDataLoss(r, b)
		return r, save(s, r)
	case r.ResetFrom != "" && r.ResetFrom == slotmap.ServerID(disk.Node, disk.Incarnation):
		log.Info("finishing a reset that was interrupted")
		return r.afterReset(), finishReset(s, log, r, nil)
	case disk.Node == r.Node && disk.Incarnation != r.Incarnation:
		return nil, fmt.Errorf("the data directory belongs to node %s:%s, the cluster config file "+
			"to %s: between the two this node was reset, or started without its data. "+
			"If one is an old copy, put back its newest version; or, %s. %s",
			disk.Node, disk.Incarnation, r.ServerID(), startOver(s), importAdvice)
	case disk.Node != r.Node:
		return nil, fmt.Errorf("the data directory belongs to node %s:%s, "+
			"the cluster config file to %s:%s: two nodes must not share a cluster-config-file",
			disk.Node, disk.Incarnation, r.Node, r.Incarnation)
	}
	if err := checkCluster(s, r, disk); err != nil {
		return nil, err
	}
	return r.afterReset(), checkStores(s, disk)
}

// afterDataLoss changes a record whose data are lost: in a cluster of several nodes the node
// rejoins under a new, provisional incarnation, alone it begins anew under its old id. file is
// what r was read from.
func afterDataLoss(r *Record, file []byte) *Record {
	m, err := slotmap.Decode(r.Map)
	if err != nil || len(m.Nodes()) < 2 {
		var users []*slotmap.User
		if err == nil {
			users = m.Users()
		}
		r.noteClusterEnded()
		return r.successor(r.Node, users)
	}
	r.provisional, r.formerFile, r.Seal = true, file, nil
	if r.Replaces != "" {
		r.LostToo = append(r.LostToo, r.Incarnation)
	} else {
		r.Replaces = r.Incarnation
	}
	r.Incarnation, r.Founding, r.Founded = randomHex(incarnationSize), "", false
	r.OpenJoin = OpenJoin{}
	return r
}

// save gives the config file and an empty data directory to a new incarnation, unless that is
// provisional. The config file comes first: after a crash in between the directory counts as lost.
func save(s persistence.Storage, r *Record) error {
	if r.provisional {
		return nil
	}
	if err := saveConfig(s, r); err != nil {
		return err
	}
	return saveDiskIdentity(s, &diskIdentity{Node: r.Node, Incarnation: r.Incarnation})
}

// checkOrphans refuses groups in a data directory that does not say whose they are: the
// Identity is written before the first of them is made.
func checkOrphans(s persistence.Storage, disk *diskIdentity) error {
	if disk != nil {
		return nil
	}
	names, err := s.GroupNames()
	if err != nil {
		return fmt.Errorf("listing the data directory: %w", err)
	}
	if len(names) > 0 {
		return damagedIdentity(s,
			fmt.Errorf("it is missing, and there are groups (%s, for example)", names[0]))
	}
	return nil
}

// checkStores refuses a data directory in which a group's directory is missing: a member that has
// lost its log and its votes must not act under its old server id. The remaining stores may be the
// last copies of their groups, so the node leaves them to the operator.
func checkStores(s persistence.Storage, disk *diskIdentity) error {
	names, err := s.GroupNames()
	if err != nil {
		return fmt.Errorf("listing the data directory: %w", err)
	}
	for _, name := range disk.Stores {
		if !slices.Contains(names, name) {
			return fmt.Errorf("the directory of %s is missing in the data directory: put it back; "+
				"or, %s", name, startOver(s))
		}
	}
	return nil
}

const importAdvice = "redoubt-cluster import gets the keys out of the directory: " +
	"see Lost files in docs/runbook.md"

// withoutConfig is the advice to a node whose config file cannot be put back.
func withoutConfig(disk *diskIdentity) string {
	if disk == nil {
		return "Or remove it to start as a new node: the data directory is empty"
	}
	return "If you cannot, keep the data directory, which may have the only copy of its keys. " +
		importAdvice
}

// damagedIdentity says what to do when the data directory does not tell whose it is.
func damagedIdentity(s FileReader, err error) error {
	return fmt.Errorf("%s in the data directory is damaged: %w; "+
		"%s. Otherwise restore the file", identityFile, err, startOver(s))
}

// startOver is the advice to a node that cannot use its data. It must not say to remove them:
// stores that were set aside are in the same directory.
func startOver(s FileReader) string {
	return "if every group of this node has other members that are healthy, move " +
		DataPath(s) + " aside: the node will rejoin and fetch snapshots"
}

// DataPath names the data directory in advice.
func DataPath(s FileReader) string {
	if d, ok := s.(interface{ Path() string }); ok {
		return d.Path()
	}
	return "the data directory"
}
