package identity

import (
	crand "crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"slices"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	recordVersion   = 2  // of a record of the first level; it grows with the cluster's level
	idBytes         = 20 // node, group and cluster ids
	keyBytes        = 32 // of a cluster's key
	incarnationSize = 8
	maxRemembered   = 16 // bounds the record's lists of former clusters and ids
)

// Record is the content of the file named by cluster-config-file.
type Record struct {
	Version     int            `json:"version"`
	Cluster     string         `json:"cluster"`
	Key         string         `json:"key"` // of the cluster, for the bus
	Node        slotmap.NodeID `json:"node"`
	Incarnation string         `json:"incarnation"`

	OpenJoin
	// AbandonedJoins are clusters that this node has given up joining. They may list it all the same.
	AbandonedJoins []string `json:"gaveup,omitempty"`

	// Replaces is the incarnation whose disk was lost: the node has to rejoin first. LostToo are
	// others, lost too, by which the cluster may know this node.
	Replaces string   `json:"replaces,omitempty"`
	LostToo  []string `json:"tried,omitempty"`

	Map      json.RawMessage `json:"map,omitempty"`      // the last one known, for addresses
	Founding slotmap.GroupID `json:"founding,omitempty"` // the group that this node bootstraps
	Founded  bool            `json:"founded,omitempty"`  // it has done so, and must never again

	Announced *slotmap.Node `json:"told,omitempty"`   // this node with its newest address
	ResetFrom string        `json:"former,omitempty"` // server id before a reset: its data are removed

	// EndedClusters are clusters of this node alone that ended when it joined another one, FormerIDs
	// are server ids whose data are gone; both oldest first.
	EndedClusters []string `json:"left,omitempty"`
	FormerIDs     []string `json:"was,omitempty"`

	Kept     KeptUsers    `json:"kept,omitzero"`
	Password PasswordHash `json:"password,omitzero"`
	Seal     *Seal        `json:"seal,omitempty"`

	Sum uint32 `json:"sum"` // crc32c of the other fields: see sum

	// provisional says that no file has Incarnation yet: see MakeFinal.
	provisional bool
	formerFile  []byte // what the config file holds meanwhile
}

// KeptUsers are the users of a cluster that this node has left. They count until its map has users
// again, so that leaving does not open the node. They have a checksum of their own, since the file
// of a lone node is of slotmap.BaseLevel, whose checksum does not cover them.
type KeptUsers struct {
	Users []*slotmap.User `json:"users"`
	Sum   uint32          `json:"sum"`
}

// keep returns users with their checksum, which is 0 for none.
func keep(users []*slotmap.User) KeptUsers {
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	for _, u := range users {
		fmt.Fprintln(sum, u.Name, u.Rules)
	}
	return KeptUsers{users, sum.Sum32()}
}

// OpenJoin is a join that is under way: the cluster may have taken this node in already.
type OpenJoin struct {
	Joining     string         `json:"joining,omitempty"`     // bus address of the node that was asked
	JoinCluster string         `json:"joincluster,omitempty"` // its cluster, "" for no join
	JoinNode    slotmap.NodeID `json:"joinnode,omitempty"`    // its id
	JoinPeers   []string       `json:"joinpeers,omitempty"`   // bus addresses of others there
}

// randomHex makes a random lower-case hexadecimal id of n bytes.
func randomHex(n int) string {
	b := make([]byte, n)
	if _, err := crand.Read(b); err != nil {
		panic("identity: the system has no randomness: " + err.Error())
	}
	return hex.EncodeToString(b)
}

// freshRecord is a new node: by itself a whole cluster with a group of its own.
func freshRecord(id slotmap.NodeID) *Record {
	if id == "" {
		id = slotmap.NodeID(NewID())
	}
	return &Record{
		Version: recordVersion, Cluster: NewID(), Key: randomHex(keyBytes), Node: id,
		Incarnation: randomHex(incarnationSize), Founding: slotmap.GroupID(NewID()),
	}
}

// successor returns the record of a new lone node that replaces r after its data are gone. It
// remembers r's server ids, so that a cluster that still lists r, perhaps as an owner of slots, can
// learn that r has left. It keeps users, which are those of r's map, or else those that r has kept.
func (r *Record) successor(id slotmap.NodeID, users []*slotmap.User) *Record {
	next := freshRecord(id)
	next.Password = r.Password
	if next.Kept = r.Kept; len(users) > 0 {
		next.Kept = keep(users)
	}
	next.EndedClusters, next.FormerIDs = r.EndedClusters, AppendBounded(r.FormerIDs, r.ServerIDs()...)
	return next
}

// afterReset returns the record without ResetFrom, for a finished reset. Once that is saved, data
// of the former identity can only have been restored by an operator, and loadRecord does not delete
// them.
func (r *Record) afterReset() *Record {
	if r.ResetFrom == "" {
		return r
	}
	done := *r
	done.ResetFrom = ""
	return &done
}

// ServerID is this node's name in Raft groups.
func (r *Record) ServerID() string { return slotmap.ServerID(r.Node, r.Incarnation) }

// noteClusterEnded notes that the record's cluster has ended, because this node, its only voter,
// has left it.
func (r *Record) noteClusterEnded() { r.EndedClusters = AppendBounded(r.EndedClusters, r.Cluster) }

// StillAbandoned returns AbandonedJoins without a cluster that this node is joining again, or has
// joined since. That one must not take it for a node that has stayed alone (bus.Deps.HasLeft).
func (r *Record) StillAbandoned() []string {
	return slices.DeleteFunc(slices.Clone(r.AbandonedJoins), func(cluster string) bool {
		return cluster == r.JoinCluster || cluster == r.Cluster
	})
}

// AppendBounded appends to a copy of ids, and keeps the newest maxRemembered.
func AppendBounded(ids []string, more ...string) []string {
	ids = append(slices.Clone(ids), more...)
	return ids[max(0, len(ids)-maxRemembered):]
}

// ServerIDs lists the server ids by which a cluster may know this node, the likeliest last.
func (r *Record) ServerIDs() (ids []string) {
	for _, incarnation := range slices.Concat(r.LostToo, []string{r.Replaces, r.Incarnation}) {
		if incarnation != "" {
			ids = append(ids, slotmap.ServerID(r.Node, incarnation))
		}
	}
	return ids
}

// IsReplacedIn reports whether m lists this node under another incarnation, and no rejoin is due.
func (r *Record) IsReplacedIn(m *slotmap.Map) bool {
	n := m.Node(r.Node)
	return n != nil && n.Incarnation != r.Incarnation && r.Replaces == ""
}

// Level returns the level of the map in the record.
func (r *Record) Level() slotmap.Level {
	var m struct {
		Level slotmap.Level `json:"v"`
	}
	_ = json.Unmarshal(r.Map, &m) // without a saved map the level is the first
	return max(m.Level, slotmap.LevelFirst)
}

// sum is the record's checksum. It leaves out Kept and Password, and at the first level Announced.
func (r *Record) sum() (uint32, error) {
	c := *r
	if c.Version == recordVersion {
		c.Announced = nil
	}
	c.Sum, c.Kept, c.Password = 0, KeptUsers{}, PasswordHash{}
	plain, err := json.Marshal(&c)
	return crc32.Checksum(plain, crc32.MakeTable(crc32.Castagnoli)), err
}

func (r *Record) encode() (_ []byte, err error) {
	c := *r
	c.Version = recordVersion + int(r.Level()-slotmap.LevelFirst)
	if c.Sum, err = c.sum(); err != nil {
		return nil, err
	}
	return json.Marshal(&c)
}

// checkRelease refuses a config file of an older or a newer release than this build runs on. Any
// other fault of the file is left to decodeRecord.
func checkRelease(b []byte) error {
	var head struct{ Version int }
	switch err := json.Unmarshal(b, &head); {
	case err != nil || head.Version < 1:
		return nil
	case head.Version < recordVersion:
		return persistence.ErrOldFormat
	}
	level := slotmap.Level(min(head.Version-recordVersion+int(slotmap.LevelFirst), math.MaxUint8))
	return slotmap.CheckLevel(level, slotmap.NewestLevel)
}

func decodeRecord(b []byte) (*Record, error) {
	var r Record
	if err := json.Unmarshal(b, &r); err != nil {
		return nil, fmt.Errorf("it is not a cluster config file of this program: %w", err)
	}
	sum, err := r.sum()
	if err != nil {
		return nil, err
	}
	if sum != r.Sum || slices.Contains(r.Kept.Users, nil) || keep(r.Kept.Users).Sum != r.Kept.Sum ||
		withSum(r.Password.Hash) != r.Password {
		return nil, errors.New("its checksum does not match: it was edited or damaged")
	}
	return &r, nil
}

// saveConfig writes the config file only.
func saveConfig(s persistence.Storage, r *Record) error {
	b, err := r.encode()
	if err != nil {
		return fmt.Errorf("encoding the cluster config file: %w", err)
	}
	if err := s.SaveConfig(b); err != nil {
		return fmt.Errorf("writing the cluster config file: %w", err)
	}
	return nil
}

// Provisional reports whether no file has the record's incarnation yet.
func (r *Record) Provisional() bool { return r.provisional }

// NewID returns a random id for a node, a group, a cluster or a migration.
func NewID() string { return randomHex(idBytes) }
