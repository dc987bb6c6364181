package follow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/target"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	probeInterval = 500 * time.Millisecond
	// probeTimeout is how long a node of the source may take to answer before others are asked.
	probeTimeout = 3 * time.Second
	// maxMarks bounds the offsets that are remembered for the lag.
	maxMarks = 1 << 16
	// forever is the lag of a shard that has not reached any offset of its master.
	forever = time.Duration(math.MaxInt64)
)

// errSlotsMove is returned when the masters of the source do not keep their slots.
var errSlotsMove = errors.New("slots are moving between the source's masters: let that end first")

// position is a place in a master's stream.
type position struct {
	id     string // the replication id
	offset int64
}

// view is what a node of the source has said about itself.
type view struct {
	position
	addr     string
	at       time.Time // when it was asked
	master   bool
	formerID string // its replication id before it was promoted
	old      bool   // it is older than Redis 7.0
	keys     int64
	changes  int64    // a counter of clients' writes, which expiry does not change
	stopping bool     // it shuts down, and waits for its replicas
	leader   string   // the master of a standalone replica
	linked   bool     // its link to that master is up
	replicas []string // of a standalone master
	heard    []string // those of them that have acknowledged just now
	nodes    []node   // of its cluster, itself first; nil: it is standalone
	down     bool     // its cluster does not serve
}

// node is a line of CLUSTER NODES.
type node struct {
	addr     string
	master   bool
	slots    []slotmap.Range
	moving   bool // it imports or migrates a slot
	id       string
	masterID string
	epoch    uint64 // of its claim to the slots
}

// shard follows the master of some slots.
type shard struct {
	*migration
	slots     []slotmap.Range
	has       [slotmap.SlotCount]bool
	histories chan *history           // the one that is to be loaded next
	latest    atomic.Pointer[history] // nil before the first snapshot has arrived
	seen      atomic.Pointer[view]    // of the master
	arrived   atomic.Int64            // bytes of the snapshot that is coming; -1: there is none
	trouble   atomic.Pointer[string]  // what was last said to be wrong
	peers     peers

	leftOut        leftOut  // belongs to the applier
	drained        *history // what drain has found applied
	quietFrom      position // from which it has found no write
	stoppedInDoubt bool     // the applier was stopped with keys in doubt

	probing sync.Mutex   // guards what is below, and the order of views
	conn    *client.Conn // to the master
	known   []string     // addresses at which a later master may be
}

// findShards asks the named node who the masters are.
func (m *migration) findShards(ctx context.Context) error {
	named := m.from.Addrs[0]
	first, conn, err := m.look(ctx, named, nil)
	if err != nil {
		return err
	}
	conn.Close()
	masters := first.nodes
	if masters == nil {
		masters = []node{{addr: named, master: true, slots: target.AllSlots}}
	}
	var covered []slotmap.Range
	for _, n := range masters {
		if !n.master || len(n.slots) == 0 {
			continue
		}
		s := &shard{migration: m, slots: n.slots, histories: make(chan *history, 1)}
		for slot := range slotmap.SlotsOf(n.slots) {
			s.has[slot] = true
		}
		s.arrived.Store(-1)
		s.known = []string{n.addr}
		if _, err := s.probe(ctx); err != nil {
			return err
		}
		if err := s.checkRights(ctx); err != nil {
			return err
		}
		m.shards, covered = append(m.shards, s), append(covered, n.slots...)
	}
	if covered = slotmap.InOrder(covered); !slices.Equal(covered, target.AllSlots) {
		return fmt.Errorf("its masters do not have all slots, but only [%s]",
			slotmap.FormatRanges(covered))
	}
	return nil
}

// look asks a node about itself, over c if that is not nil. It closes c if it fails.
func (m *migration) look(ctx context.Context, addr string, c *client.Conn) (
	v *view, _ *client.Conn, err error,
) {
	if c == nil {
		if c, err = m.from.DialWithin(ctx, addr, probeTimeout); err != nil {
			return nil, nil, err
		}
	}
	defer context.AfterFunc(ctx, c.Close)()
	if v, err = m.ask(c, addr); err != nil {
		c.Close()
		return nil, nil, fmt.Errorf("%s: %w", addr, err)
	}
	return v, c, nil
}

func (m *migration) ask(c *client.Conn, addr string) (*view, error) {
	at := time.Now()
	info, err := c.Text("INFO")
	switch {
	case err != nil:
		return nil, err
	case access.InfoField(info, "redoubt_version") != "":
		return nil, errors.New("it is Redoubt, which sends no stream: use backup and restore")
	case access.InfoField(info, "master_replid") == "":
		return nil, errors.New("it is no server with keys: name a master, not a Sentinel or a proxy")
	}
	v := parseInfo(info)
	v.addr, v.at = addr, at
	if access.InfoField(info, "cluster_enabled") != "1" {
		return v, nil
	}
	// The slots are read after the offset, so that none has moved unnoticed before that.
	replies := c.Pipeline([]string{"CLUSTER", "NODES"}, []string{"CLUSTER", "INFO"})
	if err := cmp.Or(replies[0].Err, replies[1].Err); err != nil {
		return nil, fmt.Errorf("CLUSTER: %w", err)
	}
	if v.nodes, err = parseNodes(replies[0].Value.String(), m.from.TLS); err != nil {
		return nil, err
	}
	v.nodes[0].addr, v.leader, v.replicas = addr, "", nil
	v.master = v.master && v.nodes[0].master
	v.down = access.InfoField(replies[1].Value.String(), "cluster_state") != "ok"
	return v, nil
}

// parseInfo reads the answer to INFO. What it lacks stays zero.
func parseInfo(info string) *view {
	v := &view{}
	number := func(text string) int64 {
		n, _ := strconv.ParseInt(text, 10, 64)
		return n
	}
	for line := range strings.SplitSeq(info, "\r\n") {
		switch name, value, _ := strings.Cut(line, ":"); {
		case name == "role":
			v.master = value == "master"
		case name == "master_replid":
			v.id = value
		case name == "master_replid2":
			v.formerID = value
		case name == "master_repl_offset":
			v.offset = number(value)
		case name == "rdb_changes_since_last_save":
			v.changes = number(value)
		case name == "redis_version":
			major, _, _ := strings.Cut(value, ".")
			v.old = number(major) < 7
		case name == "shutdown_in_milliseconds":
			v.stopping = true
		case name == "master_link_status":
			v.linked = value == "up"
		case name == "master_host":
			v.leader = net.JoinHostPort(value, access.InfoField(info, "master_port"))
		case strings.HasPrefix(name, "db"):
			v.keys += number(subfield(value, "keys"))
		case strings.HasPrefix(name, "slave") && number(subfield(value, "port")) > 0:
			addr := net.JoinHostPort(subfield(value, "ip"), subfield(value, "port"))
			v.replicas = append(v.replicas, addr)
			if number(subfield(value, "lag")) <= 1 { // replicas acknowledge once a second
				v.heard = append(v.heard, addr)
			}
		}
	}
	return v
}

// subfield reads one of "a=1,b=2".
func subfield(text, name string) string {
	for field := range strings.SplitSeq(text, ",") {
		if value, ok := strings.CutPrefix(field, name+"="); ok {
			return value
		}
	}
	return ""
}

// parseNodes reads the answer to CLUSTER NODES. The node that has answered comes first. With
// byName, nodes go by their hostnames if they have some, as their certificates do.
func parseNodes(text string, byName bool) (nodes []node, err error) {
	const firstSlotField = 8
	found := false
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if len(fields) < firstSlotField {
			return nil, fmt.Errorf("CLUSTER NODES has the line %q", line)
		}
		names, flags := strings.Split(fields[1], ","), strings.Split(fields[2], ",")
		n := node{master: slices.Contains(flags, "master"), id: fields[0], masterID: fields[3]}
		if n.epoch, err = strconv.ParseUint(fields[6], 10, 64); err != nil {
			return nil, fmt.Errorf("CLUSTER NODES has the line %q", line)
		}
		addr, _, _ := strings.Cut(names[0], "@")
		if colon := strings.LastIndex(addr, ":"); colon > 0 {
			host := addr[:colon]
			if byName && len(names) > 1 {
				host = cmp.Or(names[1], host)
			}
			n.addr = net.JoinHostPort(host, addr[colon+1:])
		}
		owned := slices.DeleteFunc(fields[firstSlotField:], func(f string) bool { return f[0] == '[' })
		n.moving = len(owned) < len(fields)-firstSlotField
		if n.slots, err = slotmap.ParseRanges(strings.Join(owned, ",")); err != nil {
			return nil, fmt.Errorf("CLUSTER NODES: %w", err)
		}
		if n.slots = slotmap.InOrder(n.slots); slices.Contains(flags, "myself") {
			nodes, found = slices.Insert(nodes, 0, n), true
		} else if n.addr != "" {
			nodes = append(nodes, n)
		}
	}
	if !found {
		return nil, errors.New("CLUSTER NODES does not list the node itself")
	}
	return nodes, nil
}

// probe finds the master, and returns what it says. It begins with the one that was.
func (s *shard) probe(ctx context.Context) (*view, error) {
	s.probing.Lock()
	defer s.probing.Unlock()
	var failed error
	addrs := slices.Clone(s.known)
	named := addrs[0] // by the user, or by the server that was the master
	for i := 0; i < len(addrs); i++ {
		v, conn, err := s.look(ctx, addrs[i], s.conn)
		if s.conn = nil; err == nil {
			if err = s.judge(v, addrs[i] == named); err == nil {
				s.conn = conn
				s.note(v)
				return v, nil
			}
			conn.Close()
			if errors.Is(err, errSlotsMove) {
				return nil, err
			}
			if addrs[i] == named && v.leader != "" {
				named = v.leader
			}
			for _, addr := range v.others() {
				if !slices.Contains(addrs, addr) {
					addrs = append(addrs, addr)
				}
			}
		}
		failed = cmp.Or(failed, err)
	}
	return nil, failed
}

// others returns the addresses of the other nodes that a node knows.
func (v *view) others() []string {
	addrs := slices.Clone(v.replicas)
	if v.leader != "" {
		addrs = append(addrs, v.leader)
	}
	for _, n := range v.nodes[min(1, len(v.nodes)):] {
		addrs = append(addrs, n.addr)
	}
	return addrs
}

// judge returns an error unless v is of the shard's master. A standalone server that nobody has
// named must have been promoted from this shard's stream.
func (s *shard) judge(v *view, named bool) error {
	last := s.seen.Load()
	switch {
	case !v.master && v.leader != "":
		return fmt.Errorf("%s is a replica of %s, which does not answer as a master", v.addr, v.leader)
	case !v.master, last != nil && (last.nodes == nil) != (v.nodes == nil):
	case v.nodes == nil:
		if named || last != nil && v.formerID == last.id {
			return nil
		}
	case v.down:
		return fmt.Errorf("%s says that its cluster is down", v.addr)
	case !slotmap.Contains(v.nodes[0].slots, s.slots[0].Start):
	case v.nodes[0].moving || !slices.Equal(v.nodes[0].slots, s.slots):
		return fmt.Errorf("%s: %w", v.addr, errSlotsMove)
	default:
		return nil
	}
	return fmt.Errorf("%s is not the master of slots %s", v.addr, slotmap.FormatRanges(s.slots))
}

// note keeps what the master has said.
func (s *shard) note(v *view) {
	s.known = append([]string{v.addr}, v.others()...)
	if v.nodes == nil {
		s.peers.note(v)
	}
	// A replica that was promoted is no longer in the old master's list.
	for _, addr := range append(slices.Sorted(maps.Keys(s.peers.all())), s.from.Addrs[0]) {
		if !slices.Contains(s.known, addr) {
			s.known = append(s.known, addr)
		}
	}
	s.seen.Store(v)
	if h := s.latest.Load(); h != nil && *h.id.Load() == v.id {
		h.mark(v)
	}
}

// watch probes until ctx ends, or slots move.
func (s *shard) watch(ctx context.Context) error {
	for pause(ctx, probeInterval) {
		if _, err := s.probe(ctx); isFinal(err) {
			return err
		}
	}
	return nil
}

// isFinal reports whether trying again cannot help.
func isFinal(err error) bool {
	return errors.Is(err, errSlotsMove) || errors.Is(err, errScratch) || target.IsRefused(err) ||
		errors.Is(err, errRefused) || err != nil && strings.Contains(err.Error(), "unknown command")
}

// complain says what is wrong with the source, unless that was the last thing said.
func (s *shard) complain(err error) {
	text := inSourceTerms(err).Error()
	if last := s.trouble.Swap(&text); last == nil || *last != text {
		s.say("The source: %s. Trying again", text)
	}
}

// state returns what the shard does if it does not follow the stream, and how far it is behind.
func (s *shard) state() (doing string, bytes int64, lag time.Duration) {
	h, v := s.latest.Load(), s.seen.Load()
	switch arrived := s.arrived.Load(); {
	case arrived > 0:
		return fmt.Sprintf("%s: received %s", v.addr, show.Bytes(arrived)), 0, forever
	case arrived == 0 || h == nil || h.abandoned.Load():
		return v.addr + ": waiting for a snapshot", 0, forever
	case h.settled.Load() == nil:
		return fmt.Sprintf("%s: loaded %d of %d keys", v.addr, h.counts.Loaded.Load(),
			h.found.Load()), 0, forever
	case time.Since(v.at) > probeTimeout:
		doing = fmt.Sprint(v.addr, ": no master for ", time.Since(v.at).Round(time.Second))
	}
	return doing, max(0, v.offset-h.settled.Load().offset), h.lag()
}

// close gives back what the shard holds, once its goroutines have ended.
func (s *shard) close() {
	if s.conn != nil {
		s.conn.Close()
	}
	if h := s.latest.Load(); h != nil {
		h.close()
	}
}
