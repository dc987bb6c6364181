package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/metaraft/agent"
	"github.com/redoubtdb/redoubt/metaraft/membership"
	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/metaraft/recovery"
	"github.com/redoubtdb/redoubt/metaraft/topology"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/resp/server"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	// witnessTimeout is how long REPLICATE waits until another node has taken over as the witness.
	witnessTimeout = 3 * time.Second
)

// Texts of administrative errors, as Redis has them where Redis has them.
var (
	errOthersFailed = process.ReplyError("ERR all other nodes with the data of this one have " +
		"failed: start one of them, or FORGET them, first")
	errDBNotEmpty = process.ReplyError("ERR DB must be empty to perform CLUSTER FLUSHSLOTS.")
	errReload     = process.ReplyError("ERR the data are not the same after they were loaded again")
)

// admin changes slots, epochs and roles, and serves the commands about the process.
type admin struct {
	*process.Process
	topology   *topology.Topology
	shard      *shard
	agent      *agent.Agent
	saves      *saves
	membership *membership.Membership
	recovery   *recovery.Group
	whole      *recovery.Cluster
	sleep      *debugSleep
	late       lateNodes
	rewriting  sync.Mutex // held while the config file is replaced
}

// change commits a change of the map and words the error for a client.
func (ad *admin) change(ctx context.Context, c slotmap.Change) (*slotmap.Map, error) {
	m, err := ad.membership.ChangeForClient(ctx, c)
	if errors.Is(err, process.ErrChanging) {
		return nil, ad.membership.JoiningError()
	}
	return m, process.ClientError(err)
}

// AwaitLatestMap implements cluster.SlotAdmin.
func (ad *admin) AwaitLatestMap(ctx context.Context) error {
	_, err := ad.change(ctx, slotmap.NoChange())
	return err
}

// RefreshMap implements cluster.SlotAdmin. An empty change also finds a leader that is new, or
// that this node reaches only through a relay.
func (ad *admin) RefreshMap(ctx context.Context) error {
	if ad.fetchLeadersMap(ctx, ad.ContactTimeout()) != nil {
		return nil
	}
	return ad.AwaitLatestMap(ctx)
}

// fetchLeadersMap shows the metadata leader's map, and returns it; nil if none has come in time.
func (ad *admin) fetchLeadersMap(ctx context.Context, limit time.Duration) *slotmap.Map {
	member, known := ad.topology.MetaMember(), ad.topology.Map()
	if member == nil {
		return nil
	}
	m, err := member.LeadersMap(ctx, known, limit)
	if err != nil {
		return nil
	}
	ad.topology.Show(m)
	return m
}

// AddSlots implements CLUSTER ADDSLOTS: it answers when the slots are this group's and,
// where this node leads it, are served.
func (ad *admin) AddSlots(ctx context.Context, ranges []slotmap.Range) error {
	mine := ad.topology.MyGroup(ad.topology.Map())
	m, err := ad.change(ctx, slotmap.AssignSlots(mine, ranges))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, process.SettleTimeout)
	defer cancel()
	ad.Until(ctx, func() bool {
		leader := ad.shard.KnownLeader()
		served := ad.servesAll(m, ranges) && !membership.LevelWillRise(ad.topology.Map(), ad.Newest)
		return served || leader != "" && leader != ad.topology.Self()
	})
	return nil
}

// servesAll reports whether the gates of all slots are open here.
func (ad *admin) servesAll(m *slotmap.Map, ranges []slotmap.Range) bool {
	machine := ad.shard.Machine()
	return machine != nil && agent.GatesCurrent(machine, m, ranges)
}

// DelSlots implements CLUSTER DELSLOTS for slots of this node's group: the group
// releases them first, all or none, if they are empty, and then the map follows.
func (ad *admin) DelSlots(ctx context.Context, ranges []slotmap.Range) error {
	m := ad.topology.Map()
	mine := ad.topology.MyGroup(m)
	for s := range slotmap.SlotsOf(ranges) {
		switch owner := m.Owner(s); {
		case owner == "":
			return fmt.Errorf("ERR Slot %d is already unassigned", s)
		case owner != mine:
			return membership.OthersSlot(s)
		}
	}
	if len(ranges) == 0 {
		return nil
	}
	if err := ad.membership.GiveBack(ctx, m, ranges); err != nil {
		return err
	}
	ad.awaitEverywhere(ctx, ad.topology.Map())
	return nil
}

// FlushSlots implements CLUSTER FLUSHSLOTS.
func (ad *admin) FlushSlots(ctx context.Context) error {
	if machine := ad.shard.Machine(); machine != nil && machine.Keys() > 0 {
		return errDBNotEmpty
	}
	// This node's map may lack an earlier ADDSLOTS of unknown outcome.
	if err := ad.AwaitLatestMap(ctx); err != nil {
		return err
	}
	m := ad.topology.Map()
	err := ad.DelSlots(ctx, m.Ranges(ad.topology.MyGroup(m)))
	if errors.Is(err, membership.ErrSlotsInUse) {
		return errDBNotEmpty
	}
	return err
}

// BumpEpoch implements CLUSTER BUMPEPOCH.
func (ad *admin) BumpEpoch(ctx context.Context) (uint64, bool, error) {
	before := ad.topology.Map()
	m, err := ad.change(ctx, slotmap.BumpEpoch(ad.topology.Self()))
	if err != nil {
		return 0, false, err
	}
	g := m.Group(ad.topology.MyGroup(m))
	if g == nil {
		return 0, false, topology.ErrNotInMap
	}
	was := before.Group(g.ID)
	return g.Epoch, was == nil || g.Epoch > was.Epoch, nil
}

// SetConfigEpoch implements CLUSTER SET-CONFIG-EPOCH.
func (ad *admin) SetConfigEpoch(ctx context.Context, epoch uint64) error {
	_, err := ad.change(ctx, slotmap.SetConfigEpoch(ad.topology.Self(), epoch))
	return err
}

// SaveConfig implements CLUSTER SAVECONFIG.
func (ad *admin) SaveConfig(context.Context) error {
	if err := ad.agent.RewriteConfig(); err != nil {
		return fmt.Errorf("ERR error saving the cluster node config: %w", err)
	}
	return nil
}

// Replicate implements CLUSTER REPLICATE: this node, which holds nothing that would be
// lost, becomes a member of the master's group.
func (ad *admin) Replicate(ctx context.Context, master slotmap.NodeID) error {
	ad.membership.AwaitMasterInMap(ctx)
	self := ad.topology.Self()
	if m := ad.topology.Map(); master != self && m.GroupOf(master) == m.GroupOf(self) {
		// This map may lack an earlier REPLICATE of unknown outcome, which this one is to undo.
		if err := ad.AwaitLatestMap(ctx); err != nil {
			return err
		}
	}
	m := ad.topology.Map()
	target := m.Node(master)
	switch {
	case target == nil:
		return fmt.Errorf("ERR Unknown node %s", master)
	case master == self:
		return process.ReplyError(cluster.ErrReplicateSelf)
	case !mayHaveReplicas(m, target):
		return process.ReplyError(cluster.ErrReplicateSlave)
	case target.Group == ad.topology.MyGroup(m) && m.Node(self).Leaving:
		return process.ClientError(slotmap.ErrLeaving)
	case target.Group == ad.topology.MyGroup(m):
		return nil
	}
	if m.GroupOf(self).Master() == self {
		if machine := ad.shard.Machine(); m.Count(ad.topology.MyGroup(m)) > 0 ||
			machine != nil && (machine.Keys() > 0 || shardgroup.HasCompleteStage(machine)) {
			return process.ReplyError(cluster.ErrReplicateFull)
		}
	}
	if me := m.Node(self); me != nil && membership.IsLastLiveMember(m, me) {
		return errOthersFailed
	}
	if err := ad.passWitness(ctx, target.Group); err != nil {
		return err
	}
	move := slotmap.MoveNode(ad.topology.Self(), target.Group)
	if former := ad.leaderlessFormer(m); former != nil && former.ID == target.Group {
		move = m.MoveBack(ad.topology.Self(), former.ID)
	}
	if _, err := ad.change(ctx, move); err != nil {
		return err
	}
	ad.agent.Reconcile()
	return nil
}

// passWitness moves a group's witness away from this node, which is about to become a data member.
// Otherwise this node would have two of four votes for a while, and losing it would stop the group
// for good. The witness stays if there is no other node for it, or the group cannot change now.
// passWitness fails if the metadata group has not answered.
func (ad *admin) passWitness(ctx context.Context, id slotmap.GroupID) error {
	m, self := ad.topology.Map(), ad.topology.Self()
	if g := m.Group(id); g != nil && g.Witness == self {
		to := metaraft.OtherWitness(m, g)
		if to == "" {
			return nil
		}
		switch _, err := ad.change(ctx, slotmap.SetWitness(id, to)); {
		case slotmap.ErrorCode(err) != "": // refused
			return nil
		case err != nil:
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, witnessTimeout)
	defer cancel()
	ad.Until(ctx, func() bool {
		g := ad.topology.Map().Group(id)
		return g == nil || !slices.Contains(g.Former, self) || len(ad.agent.Running(
			func(g *shardgroup.Group) bool { return g.Witness() && g.ID() == id })) == 0
	})
	return nil
}

// mayHaveReplicas reports whether a node is a master, or is left in a group whose master has gone:
// if all that are left are dead for good, the group can only go on with a new node.
func mayHaveReplicas(m *slotmap.Map, n *slotmap.Node) bool {
	g := m.Group(n.Group)
	return g != nil && (g.Master() == n.ID || g.Master() == "")
}

// ChangeLibraries implements FUNCTION LOAD, DELETE, FLUSH and RESTORE.
func (ad *admin) ChangeLibraries(ctx context.Context, c slotmap.Change) error {
	return ad.changeEverywhere(ctx, c)
}

// Shutdown implements SHUTDOWN: the process is told to end; Stop transfers leadership first.
func (ad *admin) Shutdown(ctx context.Context, o server.ShutdownOptions) error {
	if o.Abort {
		return process.ReplyError("ERR No shutdown in progress.")
	}
	if err := ad.saves.beforeShutdown(ctx, o); err != nil {
		return err
	}
	ad.End()
	return nil
}

// Sleep implements DEBUG SLEEP: the whole node stands still.
func (ad *admin) Sleep(ctx context.Context, d time.Duration) {
	ad.sleep.run(ad.Ctx, d)
}

// SetActiveExpire implements server.Debugger.
func (ad *admin) SetActiveExpire(on bool) {
	if g := ad.shard.Member(); g != nil {
		g.SetActiveExpire(on)
	}
}

// Reload implements server.Debugger. It writes a snapshot and loads it, and checks that both states
// are equal; the loaded one is thrown away.
func (ad *admin) Reload(context.Context) error {
	m := ad.shard.Machine()
	if m == nil {
		return errNoData
	}
	state := m.Freeze()
	defer state.Release()
	out, in := io.Pipe()
	written := make(chan struct{})
	go func() {
		defer close(written)
		_, err := state.WriteTo(in)
		_ = in.CloseWithError(err)
	}()
	loaded, err := fsm.Load(out, fsm.Options{})
	_ = out.CloseWithError(io.ErrClosedPipe) // ends the writer if the reader has given up
	<-written
	if err != nil {
		return fmt.Errorf("loading the snapshot: %w", err)
	}
	again := loaded.Freeze()
	defer again.Release()
	if again.Digest() != state.Digest() {
		return errReload
	}
	return nil
}

// ChangeUsers implements server.UserChanger.
func (ad *admin) ChangeUsers(ctx context.Context, c slotmap.Change) error {
	return ad.changeEverywhere(ctx, c)
}

// ChangePause implements server.PauseChanger.
func (ad *admin) ChangePause(ctx context.Context, c slotmap.Change) error {
	return ad.changeEverywhere(ctx, c)
}

// userFile is the path of the aclfile; a relative one begins at dir.
func (ad *admin) userFile() string {
	cfg := ad.Config.Load()
	if path := cfg.Security.ACLFile; filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(cfg.Storage.Dir, cfg.Security.ACLFile)
}

// ReadUserFile implements server.UserFile.
func (ad *admin) ReadUserFile() ([]byte, error) { return os.ReadFile(ad.userFile()) }

// WriteUserFile implements server.UserFile.
func (ad *admin) WriteUserFile(content []byte) error {
	const mode = 0o600 // there are hashes of passwords in it
	ad.rewriting.Lock()
	defer ad.rewriting.Unlock()
	if err := persistence.ReplaceFile(ad.userFile(), content, mode); err != nil {
		return fmt.Errorf("writing the ACL file: %w", err)
	}
	return nil
}

// errNoConfigFile is Redis' text.
var errNoConfigFile = process.ReplyError("ERR The server is running without a config file")

// ReadConfigFile implements server.ConfigFile.
func (ad *admin) ReadConfigFile() ([]byte, error) {
	path := ad.Config.Load().File
	if path == "" {
		return nil, errNoConfigFile
	}
	return os.ReadFile(path)
}

// WriteConfigFile implements server.ConfigFile: the file is replaced as a whole or not
// at all, also when the power fails.
func (ad *admin) WriteConfigFile(content []byte) error {
	path := ad.Config.Load().File
	if path == "" {
		return errNoConfigFile
	}
	old, err := os.Stat(path)
	if err != nil {
		return fmt.Errorf("rewriting the config file: %w", err)
	}
	ad.rewriting.Lock()
	defer ad.rewriting.Unlock()
	// Keep the permissions: the file contains passwords.
	if err := persistence.ReplaceFile(path, content, old.Mode().Perm()); err != nil {
		return fmt.Errorf("rewriting the config file: %w", err)
	}
	return nil
}

// leaderlessFormer looks for a group without a leader that this node has moved away from, and whose
// data it still has; nil if there is none. REPLICATE cannot prevent that case: the others may die
// while it is carried out.
func (ad *admin) leaderlessFormer(m *slotmap.Map) *slotmap.Group {
	for _, g := range ad.agent.Running(nil) {
		group := m.Group(g.ID())
		if group != nil && group.ID != ad.topology.MyGroup(m) && !g.Witness() && g.Leader() == "" {
			return group
		}
	}
	return nil
}

var errNoData = process.ReplyError("ERR this node holds no data of a group")
