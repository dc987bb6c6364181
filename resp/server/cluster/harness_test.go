package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/resp/server/health"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Nodes and groups of the cluster that tests see: this node and its replica in one group, a
// stranger in another.
const (
	nodeSelf    slotmap.NodeID  = "1111111111111111111111111111111111111111"
	nodePartner slotmap.NodeID  = "2222222222222222222222222222222222222222"
	nodeOther   slotmap.NodeID  = "3333333333333333333333333333333333333333"
	groupSelf   slotmap.GroupID = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"
	groupOther  slotmap.GroupID = "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb"
)

// fakeTopology is a map that tests replace.
type fakeTopology struct {
	m         *slotmap.Map
	displaced slotmap.NodeID
	accepting slotmap.NodeID
}

func (f *fakeTopology) change(t *testing.T, changes ...slotmap.Change) {
	t.Helper()
	for _, c := range changes {
		m, err := f.m.Apply(c)
		if err != nil {
			t.Fatalf("%s: %v", c.Kind, err)
		}
		f.m = m
	}
}

func (f *fakeTopology) Map() *slotmap.Map    { return f.m }
func (f *fakeTopology) Self() slotmap.NodeID { return nodeSelf }

func (f *fakeTopology) Displaced(n *slotmap.Node) bool      { return n.ID == f.displaced }
func (*fakeTopology) Behind() []slotmap.NodeID              { return nil }
func (f *fakeTopology) AcceptsClients(n *slotmap.Node) bool { return n.ID == f.accepting }

// fakeGroup is this node's own group, led by whom a test says.
type fakeGroup struct{ leader slotmap.NodeID }

func (f *fakeGroup) Leading() bool          { return f.leader == nodeSelf }
func (f *fakeGroup) Leader() slotmap.NodeID { return f.leader }

// fakeAdmin notes what it was asked for, and answers err.
type fakeAdmin struct {
	calls  []string
	err    error
	bumped bool

	progress MigrationProgress
}

func (f *fakeAdmin) note(format string, a ...any) error {
	f.calls = append(f.calls, fmt.Sprintf(format, a...))
	return f.err
}

func (f *fakeAdmin) Meet(_ context.Context, host string, port, busPort int) error {
	return f.note("meet %s %d %d", host, port, busPort)
}
func (f *fakeAdmin) Forget(_ context.Context, id slotmap.NodeID) error {
	return f.note("forget %s", id)
}
func (f *fakeAdmin) Replicate(_ context.Context, id slotmap.NodeID) error {
	return f.note("replicate %s", id)
}
func (f *fakeAdmin) Failover(_ context.Context, mode FailoverMode) error {
	return f.note("failover %d", mode)
}
func (f *fakeAdmin) Reset(_ context.Context, hard bool) error { return f.note("reset %v", hard) }
func (f *fakeAdmin) AddSlots(_ context.Context, r []slotmap.Range) error {
	return f.note("add %v", r)
}
func (f *fakeAdmin) DelSlots(_ context.Context, r []slotmap.Range) error {
	return f.note("del %v", r)
}
func (f *fakeAdmin) FlushSlots(context.Context) error     { return f.note("flush") }
func (f *fakeAdmin) AwaitLatestMap(context.Context) error { return nil }

func (f *fakeAdmin) RefreshMap(context.Context) error { return nil }
func (f *fakeAdmin) StartMigrations(
	_ context.Context, list []slotmap.Migration,
) (ids []string, err error) {
	for i, g := range list {
		ids = append(ids, fmt.Sprintf("%040d", i))
		err = f.note("move %v to %s for %s", g.Slots, g.To, g.For)
	}
	return ids, err
}
func (f *fakeAdmin) QueueSlots(_ context.Context, g slotmap.Migration, _ uint64) error {
	return f.note("queue %v to %s for %s", g.Slots, g.To, g.For)
}
func (f *fakeAdmin) CancelMigrations(_ context.Context, ids []string) error {
	return f.note("cancel %v", ids)
}
func (f *fakeAdmin) PauseMigrations(_ context.Context, ids []string, paused bool) error {
	return f.note("pause %v %v", ids, paused)
}
func (f *fakeAdmin) AwaitMigration(_ context.Context, id string) (slotmap.Migration, error) {
	return slotmap.Migration{ID: id, Phase: slotmap.MigrationDone}, f.note("await %s", id)
}
func (f *fakeAdmin) MigrationProgress(string) (MigrationProgress, bool) {
	return f.progress, f.progress.Total > 0
}
func (f *fakeAdmin) BumpEpoch(context.Context) (uint64, bool, error) {
	return 7, f.bumped, f.note("bump")
}
func (f *fakeAdmin) SetConfigEpoch(_ context.Context, epoch uint64) error {
	return f.note("epoch %d", epoch)
}
func (f *fakeAdmin) SaveConfig(context.Context) error { return f.note("saveconfig") }

// fakeInspector answers what it is given.
type fakeInspector struct {
	groups      []GroupStatus
	verify      []VerifyResult
	links       []LinkInfo
	replication ReplicationStatus
	keys        map[uint16][]string
	bytes       map[uint16]int64
	report      health.Report
	unreachable []slotmap.NodeID
}

func (f *fakeInspector) Health() Health        { return f }
func (f *fakeInspector) Brief() *health.Report { return &f.report }
func (f *fakeInspector) Survey(context.Context) (*health.Survey, error) {
	return &health.Survey{Verdict: f.report.Verdict}, nil
}
func (f *fakeInspector) Unreachable(id slotmap.NodeID) bool {
	return slices.Contains(f.unreachable, id)
}

func (f *fakeInspector) Groups() []GroupStatus                          { return f.groups }
func (f *fakeInspector) Verify(context.Context) ([]VerifyResult, error) { return f.verify, nil }
func (f *fakeInspector) Links() []LinkInfo                              { return f.links }
func (f *fakeInspector) Replication() ReplicationStatus                 { return f.replication }
func (f *fakeInspector) Loading() bool                                  { return false }
func (f *fakeInspector) CountKeysInSlot(_ uint32, slot uint16) int      { return len(f.keys[slot]) }
func (f *fakeInspector) HasRoom(int64) bool                             { return true }
func (f *fakeInspector) BytesInSlot(slot uint16) int64                  { return f.bytes[slot] }
func (f *fakeInspector) Keys() (keys, expires int) {
	for _, k := range f.keys {
		keys += len(k)
	}
	return keys, 0
}
func (f *fakeInspector) KeysInSlot(_ uint32, slot uint16, n int) (out [][]byte) {
	for _, k := range f.keys[slot][:min(n, len(f.keys[slot]))] {
		out = append(out, []byte(k))
	}
	return out
}

// desk is a Handler whose node is faked.
type desk struct {
	t        *testing.T
	handler  *Handler
	config   *config.Live
	topology *fakeTopology
	group    *fakeGroup
	admin    *fakeAdmin
	inspect  *fakeInspector
	costs    map[uint16]SlotCost
	proto    int
}

// newDesk makes one. Its node is alone, has no slots, and leads its group.
func newDesk(t *testing.T) *desk {
	t.Helper()
	cfg, _, err := config.Parse(nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	self := slotmap.Node{ID: nodeSelf, Incarnation: "1", Host: "10.0.0.1", Port: 7001,
		BusPort: 17001}
	d := &desk{
		t: t, config: config.NewLive(cfg), group: &fakeGroup{nodeSelf}, admin: &fakeAdmin{},
		inspect: &fakeInspector{}, proto: 2,
		topology: &fakeTopology{m: slotmap.NewMap("cluster", self,
			slotmap.Group{ID: groupSelf, Leader: nodeSelf})},
	}
	d.handler = New(Deps{
		Config: d.config, Topology: d.topology, Group: d.group, Admin: d.admin, Inspect: d.inspect,
		Data: func() Data { return d.inspect }, Log: slog.New(slog.DiscardHandler),
		SlotCost:   func(slot uint16) SlotCost { return d.costs[slot] },
		Background: func(run func(ctx context.Context)) { run(t.Context()) },
	})
	return d
}

// ask runs one command of CLUSTER and returns its reply, line ends written as "|".
func (d *desk) ask(args ...string) string {
	d.t.Helper()
	var words [][]byte
	for _, a := range args {
		words = append(words, []byte(a))
	}
	for _, c := range Commands() {
		if !command.EqualFold(words[1], c.Spec.Name) {
			continue
		}
		if n := len(words); n != c.Spec.Arity && n < -c.Spec.Arity ||
			c.Spec.Arity > 0 && n != c.Spec.Arity {
			d.t.Fatalf("%q has a wrong number of arguments", args)
		}
		if c.Wait != nil {
			c.Wait(d.handler, d.t.Context())
		}
		return d.write(func(w *resp.Writer) { c.Run(d.handler, d.t.Context(), words, w) })
	}
	d.t.Fatalf("%q is not there", args)
	return ""
}

func (d *desk) write(reply func(w *resp.Writer)) string {
	var w resp.Writer
	w.SetProto(d.proto)
	reply(&w)
	return strings.ReplaceAll(string(w.Bytes()), "\r\n", "|")
}

// want runs a command, its words separated by blanks, and compares the reply.
func (d *desk) want(line, reply string) {
	d.t.Helper()
	if got := d.ask(strings.Split(line, " ")...); got != reply {
		d.t.Errorf("%s: %q, want %q", line, got, reply)
	}
}

// wantRole compares the reply of ROLE.
func (d *desk) wantRole(reply string) {
	d.t.Helper()
	r := d.handler.Role()
	if got := d.write(r.Write); got != reply {
		d.t.Errorf("ROLE: %q, want %q", got, reply)
	}
}

// set changes the configuration.
func (d *desk) set(name, value string) {
	d.t.Helper()
	if err := d.config.Set([][2]string{{name, value}}, config.SetOptions{}, nil); err != nil {
		d.t.Fatal(err)
	}
}

// called takes what the admin was asked for since the last time.
func (d *desk) called() []string {
	calls := d.admin.calls
	d.admin.calls = nil
	return calls
}

// populate makes the map of three nodes: this one with a replica and slots 0-8191, another with the
// rest.
func (d *desk) populate() {
	d.t.Helper()
	partner := slotmap.Node{ID: nodePartner, Incarnation: "2", Host: "10.0.0.2", Port: 7002,
		BusPort: 17002}
	other := slotmap.Node{ID: nodeOther, Incarnation: "3", Host: "10.0.0.3", Port: 7003,
		BusPort: 17003}
	d.topology.change(d.t,
		slotmap.AddNode(partner, slotmap.Group{ID: "cccccccccccccccccccccccccccccccccccccccc",
			Leader: nodePartner}, nil, 0, 0),
		slotmap.MoveNode(nodePartner, groupSelf),
		slotmap.AddNode(other, slotmap.Group{ID: groupOther, Leader: nodeOther}, nil, 0, 0),
		slotmap.AssignSlots(groupSelf, []slotmap.Range{{Start: 0, End: 8191}}),
		slotmap.AssignSlots(groupOther, []slotmap.Range{{Start: 8192, End: slotmap.SlotCount - 1}}),
	)
}

func (f *fakeAdmin) PrepareRecovery(
	_ context.Context, lost []slotmap.NodeID, metadata bool,
) ([]string, error) {
	return []string{"plan 7f3e: a", "b"}, f.note("prepare %v %v", lost, metadata)
}

func (f *fakeAdmin) CommitRecovery(_ context.Context, plan string) error {
	return f.note("commit %s", plan)
}

func (f *fakeAdmin) CancelRecovery(_ context.Context, plan string) error {
	return f.note("cancel %s", plan)
}
