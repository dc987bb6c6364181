// Package target writes into a running cluster or a standalone server, Redoubt or Redis, as a
// client. It knows who has which slots (target.go), sends requests to their masters through
// failovers (send.go) with several workers (pipelines.go), and loads the keys of an RDB stream
// (load.go).
//
// A short string is sent with SET, another key with RESTORE, whose argument is the value as it is
// encoded in the file. Values that are too large for one command are built from parts under another
// name, and then renamed (large.go). So a key is there whole or not at all, whatever ends the load.
package target

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Cluster is where keys are loaded into. It is safe for concurrent use.
type Cluster struct {
	access *access.Access

	ConnectedMs int64      // the cluster's time at Connect; 0 if it does not tell
	Server      rdb.Server // what kind of server it is

	mu      sync.Mutex // guards what is below
	seeds   []string   // nodes to ask
	members []string   // the nodes, each once, as the last answer has named them
	owners  [slotmap.SlotCount]string
	read    time.Time // when owners was last refreshed
}

// Connect asks the cluster who has which slots, and what time it is.
func Connect(ctx context.Context, a *access.Access) (*Cluster, error) {
	t := &Cluster{access: a, seeds: a.Addrs}
	err := t.Refresh(ctx)
	if access.IsSilent(err) {
		return nil, fmt.Errorf("%w: name a node of the cluster with --addr HOST:PORT", err)
	} else if err != nil {
		return nil, err
	}
	if now, _ := a.Call(ctx, t.Nodes()[0], "TIME"); len(now.Array()) == 2 {
		t.ConnectedMs = int64(now.Array()[0].Integer())*1000 + int64(now.Array()[1].Integer())/1000
	}
	return t, t.identify(ctx)
}

// Refresh reads the owners of the slots anew, unless another worker has done so just now.
func (t *Cluster) Refresh(ctx context.Context) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Since(t.read) < retryPause {
		return nil
	}
	var failed error
	for _, addr := range t.seeds {
		owners, all, err := t.slots(ctx, addr)
		if err != nil {
			failed = errors.Join(failed, err)
			continue
		}
		t.owners, t.members, t.read = owners, all, time.Now()
		seeds := []string{addr} // it has just answered, so it is asked first
		for _, seed := range slices.Concat(all, t.seeds) {
			if !slices.Contains(seeds, seed) {
				seeds = append(seeds, seed)
			}
		}
		t.seeds = seeds
		return nil
	}
	return failed
}

// Nodes returns the addresses of all known nodes.
func (t *Cluster) Nodes() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.seeds
}

// Owner returns the address of a slot's master, or "".
func (t *Cluster) Owner(slot uint16) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.owners[slot]
}

// slots asks a node who has which slots, and which nodes there are.
func (t *Cluster) slots(ctx context.Context, addr string) (
	owners [slotmap.SlotCount]string, all []string, err error,
) {
	c, err := t.access.Dial(ctx, addr)
	if err != nil {
		return owners, nil, err
	}
	defer c.Close()
	reply, err := c.Ask("CLUSTER", "SLOTS")
	if access.FromStandalonePort(err) {
		for slot := range owners { // a standalone port takes all keys
			owners[slot] = addr
		}
		return owners, []string{addr}, nil
	}
	if err != nil {
		return owners, nil, err
	}
	host, _, _ := net.SplitHostPort(addr)
	for _, r := range reply.Array() {
		parts := r.Array()
		if len(parts) < 3 {
			return owners, nil, fmt.Errorf("CLUSTER SLOTS answers %s", reply)
		}
		for i, node := range parts[2:] {
			at := node.Array()
			if len(at) < 2 {
				return owners, nil, fmt.Errorf("CLUSTER SLOTS answers %s", reply)
			}
			name := at[0].String()
			if at[0].IsNull() || name == "" || name == "?" { // means the host that we asked
				name = host
			}
			node := net.JoinHostPort(name, strconv.Itoa(at[1].Integer()))
			if !slices.Contains(all, node) {
				all = append(all, node)
			}
			last := min(parts[1].Integer(), slotmap.SlotCount-1)
			// the first is the master
			for slot := parts[0].Integer(); i == 0 && slot <= last; slot++ {
				owners[slot] = node
			}
		}
	}
	return owners, all, nil
}

// Masters returns the owners of slots, each with the first of those slots that it has. Slots that
// nobody has are those of "".
func (t *Cluster) Masters(slots []slotmap.Range) map[string]uint16 {
	all := map[string]uint16{}
	for slot := range slotmap.SlotsOf(slots) {
		if _, known := all[t.Owner(slot)]; !known {
			all[t.Owner(slot)] = slot
		}
	}
	return all
}

// AllSlots is the whole slot space.
var AllSlots = []slotmap.Range{{End: slotmap.SlotCount - 1}}

// Serves returns an error unless each of the slots has a master that answers a read.
func (t *Cluster) Serves(ctx context.Context, slots []slotmap.Range) error {
	var reads []*Request
	for addr, slot := range t.Masters(slots) {
		if addr == "" {
			return fmt.Errorf("there are slots that no master has, such as %d: form the cluster first "+
				"with redoubt-cluster create, or send a single node CLUSTER ADDSLOTSRANGE 0 16383", slot)
		}
		key := []byte(TagOf(slot))
		reads = append(reads, NewRequest(0, key, "EXISTS", key))
	}
	s := t.NewSender()
	defer s.Close()
	s.Patience = electionWait
	// An error that ends here, such as NOPERM, is an answer.
	if err := s.Send(ctx, reads, func(*Request, resp.Value) error { return nil }); err != nil {
		return fmt.Errorf("the cluster does not serve all slots: %w", err)
	}
	return nil
}

// electionWait is how long the check of a cluster waits for a group without a master.
const electionWait = 10 * time.Second

// TagOf returns a short text whose slot is the given one.
func TagOf(slot uint16) string {
	tag := 0
	for slotmap.KeySlot([]byte(strconv.Itoa(tag))) != slot {
		tag++
	}
	return strconv.Itoa(tag)
}

// IsEmpty reports whether each master says that it has no key.
func (t *Cluster) IsEmpty(ctx context.Context) bool {
	for addr := range t.Masters(AllSlots) {
		if addr == "" {
			continue
		}
		keyspace, err := t.access.Call(ctx, addr, "INFO", "keyspace")
		if err != nil || strings.Contains(keyspace.String(), "keys=") {
			return false
		}
	}
	return true
}

// MayEvict reports whether any node has a limit of memory and evicts keys, or does not tell.
func (t *Cluster) MayEvict(ctx context.Context) bool {
	addr, unknown := t.Evicting(ctx)
	return addr != "" || unknown
}

// Evicting returns a node that has a limit of memory and evicts keys, or else whether some node
// does not tell.
func (t *Cluster) Evicting(ctx context.Context) (addr string, unknown bool) {
	for _, addr := range t.Nodes() {
		reply, err := t.access.Call(ctx, addr, "INFO", "memory")
		if info := reply.String(); err != nil {
			unknown = true
		} else if access.InfoField(info, "maxmemory") != "0" &&
			access.InfoField(info, "maxmemory_policy") != "noeviction" {
			return addr, false
		}
	}
	return "", unknown
}

// dial connects to the first node that answers.
func (t *Cluster) dial(ctx context.Context) (c *client.Conn, err error) {
	for _, addr := range t.Nodes() {
		if c, err = t.access.Dial(ctx, addr); err == nil || access.IsMistake(err) {
			break
		}
	}
	return c, err
}

// Talk calls f with a connection to the first node that answers, and returns its reply. It tries
// again through a failover, so f must send only what may run twice.
func (t *Cluster) Talk(ctx context.Context, f func(*client.Conn) client.Reply) (resp.Value, error) {
	ctx, cancel := context.WithTimeout(ctx, retryTimeout)
	defer cancel()
	var reply client.Reply
	err := access.Poll(ctx, func() error {
		c, err := t.dial(ctx)
		if err != nil {
			return err
		}
		defer c.Close()
		defer context.AfterFunc(ctx, c.Close)()
		reply = f(c)
		if again, _ := Judge(reply.Value); again || client.Broken(reply) {
			return reply.Err
		}
		return nil
	})
	return reply.Value, cmp.Or(err, reply.Err)
}

// Ask is Talk for one command without keys. Its error begins with the command's first two words.
func (t *Cluster) Ask(ctx context.Context, words ...string) (resp.Value, error) {
	reply, err := t.Talk(ctx, func(c *client.Conn) client.Reply { return c.Do(words...) })
	if err != nil {
		err = fmt.Errorf("%s %s: %w", words[0], words[1], err)
	}
	return reply, err
}

// HasDatabase returns an error if a node refuses SELECT db. Each node has its own number of
// databases, and each replica may become a master.
func (t *Cluster) HasDatabase(ctx context.Context, db int) error {
	for _, addr := range t.Nodes() {
		c, err := t.access.Dial(ctx, addr)
		if err != nil {
			continue // a sender checks again if this node becomes a master
		}
		reply := c.Do("SELECT", strconv.Itoa(db))
		c.Close()
		if t.IsRedis() && reply.Err != nil && !client.Broken(reply) {
			return fmt.Errorf("there are keys in database %d, which the server at %s does not give: %w",
				db, addr, reply.Err)
		}
		if reply.Err != nil && !client.Broken(reply) {
			return fmt.Errorf("there are keys in database %d, which the node at %s does not give: %w. "+
				"Start all nodes with --databases %d or more", db, addr, reply.Err, db+1)
		}
	}
	return ctx.Err()
}
