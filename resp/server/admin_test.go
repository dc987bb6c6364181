package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/acl"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/resp/server/health"
	"github.com/redoubtdb/redoubt/resp/server/info"
	"github.com/redoubtdb/redoubt/slotmap"
)

// fakeAdmin notes what it was asked for, and answers err. Nothing here may change the cluster: that
// would panic.
type fakeAdmin struct {
	Admin
	calls []string
	err   error
	file  []byte
}

func (f *fakeAdmin) RefreshMap(context.Context) error { return nil }

func (f *fakeAdmin) note(format string, a ...any) error {
	f.calls = append(f.calls, fmt.Sprintf(format, a...))
	return f.err
}

// AddSlots is asked only for slots of other nodes, and answers as the metadata group does.
func (f *fakeAdmin) AddSlots(_ context.Context, slots []slotmap.Range) error {
	return &slotmap.SlotBusyError{Slot: slots[0].Start}
}

func (f *fakeAdmin) Shutdown(_ context.Context, o ShutdownOptions) error {
	return f.note("shutdown %+v", o)
}
func (f *fakeAdmin) Save(context.Context) error { return f.note("save") }
func (f *fakeAdmin) BackgroundSave(_ context.Context, mayWait bool) error {
	return f.note("bgsave %v", mayWait)
}
func (f *fakeAdmin) BackgroundRewrite(context.Context) error  { return f.note("bgrewriteaof") }
func (f *fakeAdmin) Sleep(_ context.Context, d time.Duration) { _ = f.note("sleep %v", d) }
func (f *fakeAdmin) SetActiveExpire(on bool)                  { _ = f.note("active expire %v", on) }
func (f *fakeAdmin) Reload(context.Context) error             { return f.note("reload") }
func (f *fakeAdmin) Announce(_ context.Context, a config.Announce) error {
	return f.note("announce %+v", a)
}
func (f *fakeAdmin) ReadConfigFile() ([]byte, error) { return f.file, f.err }
func (f *fakeAdmin) WriteConfigFile(b []byte) error {
	f.file = b
	return f.err
}

// fakeInspector answers what it is given.
type fakeInspector struct {
	databases   []info.Database // above 0
	groups      []cluster.GroupStatus
	verify      []cluster.VerifyResult
	links       []cluster.LinkInfo
	persistence info.Persistence
	replication cluster.ReplicationStatus
	keys        map[uint16][]string
	stats       KeyStats
	held        int
	waitErr     error
	waited      int
}

var (
	_ Inspector     = (*fakeInspector)(nil)
	_ DataInspector = (*fakeInspector)(nil)
)

func (f *fakeInspector) Groups() []cluster.GroupStatus { return f.groups }
func (f *fakeInspector) Verify(context.Context) ([]cluster.VerifyResult, error) {
	return f.verify, f.waitErr
}
func (f *fakeInspector) Health() cluster.Health          { return f }
func (f *fakeInspector) Brief() *health.Report           { return &health.Report{} }
func (f *fakeInspector) Unreachable(slotmap.NodeID) bool { return false }
func (f *fakeInspector) Survey(context.Context) (*health.Survey, error) {
	return &health.Survey{}, nil
}
func (f *fakeInspector) Links() []cluster.LinkInfo                 { return f.links }
func (f *fakeInspector) Data() DataInspector                       { return f }
func (f *fakeInspector) Persistence() info.Persistence             { return f.persistence }
func (f *fakeInspector) Replication() cluster.ReplicationStatus    { return f.replication }
func (f *fakeInspector) Loading() bool                             { return false }
func (f *fakeInspector) CountKeysInSlot(_ uint32, slot uint16) int { return len(f.keys[slot]) }
func (f *fakeInspector) HasRoom(int64) bool                        { return true }
func (f *fakeInspector) BytesInSlot(uint16) int64                  { return 0 }
func (f *fakeInspector) Stats() KeyStats                           { return f.stats }
func (f *fakeInspector) Keys() (keys, expires int) {
	for _, k := range f.keys {
		keys += len(k)
	}
	return keys, 0
}
func (f *fakeInspector) Databases() (sizes []info.Database) {
	if keys, expires := f.Keys(); keys > 0 {
		sizes = append(sizes, info.Database{Keys: keys, Expires: expires})
	}
	return append(sizes, f.databases...)
}
func (f *fakeInspector) KeysInSlot(_ uint32, slot uint16, n int) (out [][]byte) {
	for _, k := range f.keys[slot][:min(n, len(f.keys[slot]))] {
		out = append(out, []byte(k))
	}
	return out
}
func (f *fakeInspector) WaitReplicas(_ context.Context, n int) (int, error) {
	f.waited = n
	return f.held, f.waitErr
}

func (*fakeInspector) StateID() uint64 { return 1 }

func (*fakeInspector) WaitSynced(context.Context, uint64, Copies) (Copies, error) {
	return Copies{Local: 1}, nil
}

// desk is a server whose frontend commands are called directly, without a connection.
type desk struct {
	t        *testing.T
	server   *Server
	conn     *Conn
	topology *fakeTopology
	shard    *machineShard
	admin    *fakeAdmin
	inspect  *fakeInspector
	proto    int
}

// newDesk makes one. Its node is alone and has no slots.
func newDesk(t *testing.T, options ...string) *desk {
	t.Helper()
	cfg, _, err := config.Parse(options, func(string) ([]byte, error) {
		return nil, fs.ErrNotExist
	})
	if err != nil {
		t.Fatal(err)
	}
	specs := dataSpecs()
	d := &desk{t: t, topology: newFakeTopology(t), shard: newMachineShard(t, specs),
		admin: &fakeAdmin{}, inspect: &fakeInspector{}, proto: 2}
	d.server, err = New(Deps{
		KeptUsers: noUsers,
		Config:    config.NewLive(cfg), Topology: d.topology, Shard: d.shard, Admin: d.admin,
		Inspect: d.inspect, Peers: &fakePeers{}, Events: &fsm.Events{},
		Specs: specs, Scripts: fakeEngine{}, Databases: sixteen, CrossSlots: never,
		Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	near, far := net.Pipe()
	t.Cleanup(func() { _, _ = near.Close(), far.Close() })
	d.conn = &Conn{srv: d.server, nc: far, ctx: t.Context()}
	d.conn.handover.c = d.conn
	d.conn.beginSession()
	d.conn.call.spec = d.server.table.Find([]byte("config|set")) // for its lostPermission
	return d
}

// ask runs one command and returns its reply, line ends written as "|".
func (d *desk) ask(args ...string) string {
	d.t.Helper()
	var words [][]byte
	for _, a := range args {
		words = append(words, []byte(a))
	}
	var w resp.Writer
	w.SetProto(d.proto)
	spec, text := d.server.table.Resolve(words)
	switch {
	case spec == nil:
		w.Error(text)
	case d.server.fronts[spec] == nil || d.server.fronts[spec].run == nil:
		w.Error("ERR wrong number of arguments for '" + spec.Name + "' command")
	default:
		d.server.fronts[spec].run(d.server, d.conn, words, &w)
	}
	return strings.ReplaceAll(string(w.Bytes()), "\r\n", "|")
}

// want runs a command, its words separated by blanks, and compares the reply.
func (d *desk) want(line, reply string) {
	d.t.Helper()
	if got := d.ask(strings.Split(line, " ")...); got != reply {
		d.t.Errorf("%s: %q, want %q", line, got, reply)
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

func TestWait(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.populate()
	d.inspect.held = 1
	for line, waited := range map[string]int{"WAIT 1 0": 1, "WAIT -1 5": 0} {
		d.want(line, ":1|")
		if d.inspect.waited != waited {
			t.Errorf("%s waited for %d, want %d", line, d.inspect.waited, waited)
		}
	}
	d.inspect.waitErr = errors.New("no leader")
	d.want("WAIT 1 100", "-ERR no leader|")
	d.shard.setLeader(nodePartner)
	d.want("WAIT 1 100", "-"+errWaitReplica+"|")
}

func TestShutdown(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.admin.err = errors.New("ERR Errors trying to SHUTDOWN. Check logs.")
	d.want("SHUTDOWN", "-ERR Errors trying to SHUTDOWN. Check logs.|")
	if d.conn.closing {
		t.Error("connection closes though the shutdown failed")
	}
	d.admin.err = nil
	d.want("SHUTDOWN ABORT", "+OK|")
	d.called()
	d.want("SHUTDOWN NOSAVE NOW", "")
	if got := d.called(); !d.conn.closing ||
		!slices.Equal(got, []string{"shutdown {NoSave:true Save:false Now:true Force:false " +
			"Abort:false}"}) {
		t.Errorf("calls %q, closing %v", got, d.conn.closing)
	}
}

func TestSaveAndDebug(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.want("SAVE", "+OK|")
	d.want("BGSAVE", "+Background saving started|")
	d.want("BGSAVE schedule", "+Background saving started|")
	d.want("BGREWRITEAOF", "+Background append only file rewriting started|")
	d.want("DEBUG SLEEP 0.25", "+OK|")
	d.want("DEBUG SLEEP -3", "+OK|")
	d.want("DEBUG SLEEP 1e300", "+OK|")
	d.want("DEBUG LOG hello", "+OK|")
	d.want("DEBUG ERROR WRONGTYPE", "-WRONGTYPE|")
	d.want("DEBUG RELOAD", "+OK|")
	d.want("DEBUG RELOAD NOSAVE", "-"+errReloadOptions+"|")
	d.want("DEBUG SET-ACTIVE-EXPIRE 0", "+OK|")
	want := []string{
		"save", "bgsave false", "bgsave true", "bgrewriteaof", "sleep 250ms", "sleep 0s",
		"sleep 596523h14m7s",
		"reload", "active expire false",
	}
	if got := d.called(); !slices.Equal(got, want) {
		t.Errorf("calls %q, want %q", got, want)
	}
	d.admin.err = errors.New("ERR Background save already in progress")
	d.want("BGSAVE", "-ERR Background save already in progress|")
	d.admin.err = ErrScheduled
	d.want("BGSAVE SCHEDULE", "+Background saving scheduled|")
	d.want("BGREWRITEAOF", "+Background append only file rewriting scheduled|")
	d.want("LASTSAVE", fmt.Sprintf(":%d|", d.server.started.Unix()))
	d.inspect.persistence.LastSave = time.Unix(1234, 0)
	d.want("LASTSAVE", ":1234|")
}

func TestConfigSet(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.want("CONFIG GET maxmemory hz", "*4|$2|hz|$2|10|$9|maxmemory|$1|0|")
	d.proto = 3
	d.want("CONFIG GET hz", "%1|$2|hz|$2|10|")
	d.want("CONFIG SET cluster-announce-ip 9.9.9.9 cluster-announce-port 5", "+OK|")
	d.want("CONFIG SET hz 20", "+OK|")
	if got := d.called(); !slices.Equal(got,
		[]string{"announce {Host:9.9.9.9 Port:5 TLSPort:0 BusPort:0 Hostname: Zone: " +
			"Client:{IPv4: IPv6: Port:0 TLSPort:0} " +
			"ForSentinels:{Host: Port:0 SentinelPort:0 Unlisted:false}}"}) {
		t.Errorf("calls %q", got)
	}
	d.admin.err = errors.New("no majority")
	d.want("CONFIG SET hz 30 cluster-announce-port 6",
		"-ERR CONFIG SET failed (possibly related to argument 'cluster-announce-port') - no "+
			"majority|")
	d.want("CONFIG SET availability-zone west",
		"-ERR CONFIG SET failed (possibly related to argument 'availability-zone') - no majority|")
	if cfg := d.server.cfg.Load(); cfg.Cluster.Announce.Port != 5 {
		t.Errorf("announced port is %d though the cluster refused it", cfg.Cluster.Announce.Port)
	}
	d.want("CONFIG GET hz", "%1|$2|hz|$2|20|")
}

func TestConfigRewrite(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.want("CONFIG REWRITE", "-"+errNoConfigFile+"|")
	cfg, _, err := config.Parse([]string{"/redis.conf"},
		func(string) ([]byte, error) { return []byte("hz 11\n"), nil })
	if err != nil {
		t.Fatal(err)
	}
	d.server.cfg = config.NewLive(cfg)
	d.admin.file = []byte("# mine\nhz 11\n")
	d.want("CONFIG SET hz 12", "+OK|")
	d.want("CONFIG REWRITE", "+OK|")
	if got := string(d.admin.file); !strings.HasPrefix(got, "# mine\nhz 12\n") {
		t.Errorf("file is %q", got)
	}
	d.admin.err = errors.New("read-only file system")
	d.want("CONFIG REWRITE", "-ERR Rewriting config file: read-only file system|")
}

// The next start would take a replaced password in the file for a change, and bring it back.
func TestConfigRewriteRefusesAReplacedPassword(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.admin.file = []byte("hz 11\n")
	cfg, _, err := config.Parse([]string{"/redis.conf"},
		func(string) ([]byte, error) { return d.admin.file, nil })
	if err != nil {
		t.Fatal(err)
	}
	d.server.cfg = config.NewLive(cfg)
	d.want("CONFIG SET requirepass leaked", "+OK|")
	fresh := &slotmap.User{Name: "default", Rules: "on ~* +@all #" + acl.Hash([]byte("fresh"))}
	d.topology.change(t, slotmap.ChangeUsers([]*slotmap.User{fresh}, nil, d.topology.Map().Version))
	d.want("CONFIG REWRITE", "-ERR Rewriting config file: "+errStaleRequirePass.Error()+"|")
	if string(d.admin.file) != "hz 11\n" {
		t.Errorf("the file is %q", d.admin.file)
	}
}

// A line about the default user counts instead of requirepass at a start, so it is rewritten too.
func TestConfigRewriteKeepsANewPassword(t *testing.T) {
	t.Parallel()
	for _, rules := range []string{"nopass", ">old"} {
		file := []byte("user default on " + rules + ` "~it's" +@all (+get ~b)` + "\nuser bob on\n" +
			`user al on ">my secret" +@all "(+get ~a)"` + "\n")
		start := func() *desk {
			cfg, _, err := config.Parse([]string{"/redis.conf"},
				func(string) ([]byte, error) { return file, nil })
			if err != nil {
				t.Fatal(err)
			}
			d := newDesk(t)
			d.server.cfg, d.admin.file = config.NewLive(cfg), file
			d.server.accounts.known.Store(nil)
			if err := d.server.loadUsers(); err != nil {
				t.Fatal(err)
			}
			return d
		}
		d := start()
		d.want("CONFIG SET requirepass new", "+OK|")
		d.want("CONFIG REWRITE", "+OK|")
		want := fmt.Sprint(d.server.users().all)
		file = d.admin.file
		if got := fmt.Sprint(start().server.users().all); got != want {
			t.Errorf("after a start the users are\n%s, and were\n%s", got, want)
		}
		if !start().server.users().named["al"].Authenticates([]byte("my secret")) {
			t.Error("a password with a space is lost")
		}
	}
}

// slowFiles is an Admin whose first write of a file waits for release.
type slowFiles struct {
	Admin
	release chan struct{}
	begun   atomic.Bool
	content atomic.Value
}

func (*slowFiles) ReadConfigFile() ([]byte, error)  { return nil, nil }
func (*slowFiles) ReadUserFile() ([]byte, error)    { return nil, nil }
func (f *slowFiles) WriteConfigFile(b []byte) error { return f.WriteUserFile(b) }
func (f *slowFiles) WriteUserFile(b []byte) error {
	if !f.begun.Swap(true) {
		<-f.release
	}
	f.content.Store(string(b))
	return nil
}

// A command that began before a change of the password must not write its file last.
func TestEarlierRewriteDoesNotUndoALaterOne(t *testing.T) {
	t.Parallel()
	for save, want := range map[string]string{
		"CONFIG REWRITE": `requirepass "new"`, "ACL SAVE": acl.Hash([]byte("new")),
	} {
		synctest.Test(t, func(t *testing.T) {
			cfg, _, err := config.Parse([]string{"/redis.conf"},
				func(string) ([]byte, error) { return []byte("aclfile users\n"), nil })
			if err != nil {
				t.Fatal(err)
			}
			d, files := newDesk(t), &slowFiles{release: make(chan struct{})}
			d.server.cfg, d.server.admin = config.NewLive(cfg), files
			go d.want(save, "+OK|")
			synctest.Wait()
			d.want("CONFIG SET requirepass new", "+OK|")
			go d.want(save, "+OK|")
			synctest.Wait()
			close(files.release)
			synctest.Wait()
			if got := files.content.Load().(string); !strings.Contains(got, want) {
				t.Errorf("after %s the file is %q", save, got)
			}
		})
	}
}

func TestShutdownClosesTheConnection(t *testing.T) {
	t.Parallel()
	bubble(t, func(t *testing.T, f *fixture) {
		f.server.admin = &fakeAdmin{}
		c := f.dial()
		c.want("+PONG|<closed>", "PING", "SHUTDOWN NOSAVE", "PING")
	})
}
