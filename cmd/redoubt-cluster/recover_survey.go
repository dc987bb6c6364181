package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// What recover sees of a cluster: which nodes are lost, and the state of the others.

// silenceTimeout is how long a node may take to answer before it counts as silent.
const silenceTimeout = 3 * time.Second

// errOtherNode is returned when another node has taken a node's address.
var errOtherNode = errors.New("another node answers at its address")

// isSilent reports whether err says that nobody has answered. A TLS alert is an answer.
func isSilent(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op != "remote error"
}

// ask runs one command that changes nothing, on the node with that id, or on any for "".
func (r *recovery) ask(addr, id string, words ...string) (string, error) {
	c, err := r.access.dialWithin(context.Background(), addr, silenceTimeout)
	if err != nil {
		return "", err
	}
	defer c.Close()
	if id != "" {
		if has, err := c.Text("CLUSTER", "MYID"); err != nil || has != id {
			return "", cmp.Or(err, errOtherNode)
		}
	}
	return c.Text(words...)
}

// members returns the nodes that r.entry lists.
func (r *recovery) members() ([]member, error) {
	text, err := r.ask(r.entry, "", "CLUSTER", "NODES")
	if fromStandalonePort(err) {
		return nil, fmt.Errorf("%s is a standalone port: give --addr a node's cluster port", r.entry)
	}
	if err != nil {
		return nil, err
	}
	all, err := parseMembers(text)
	for i := range all {
		if all[i].myself {
			all[i].addr = r.entry
		}
	}
	slices.SortFunc(all, func(a, b member) int { return cmp.Compare(a.addr, b.addr) })
	return all, err
}

// askEach returns each node's INFO raft, or why there is none.
func (r *recovery) askEach(nodes []member) (infos []string, errs []error) {
	infos, errs = make([]string, len(nodes)), make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, m := range nodes {
		wg.Go(func() { infos[i], errs[i] = r.ask(m.addr, m.id, "INFO", "raft") })
	}
	wg.Wait()
	return infos, errs
}

// findLost prints the nodes that do not answer, and checks the command line against them.
func (r *recovery) findLost() error {
	var all []member
	var err error
	for _, r.entry = range r.addrs {
		if all, err = r.members(); err == nil {
			break
		}
	}
	if isSilent(err) {
		return fmt.Errorf("%w: name a node that runs with --addr HOST:PORT", err)
	}
	if err != nil {
		return err
	}
	_, errs := r.askEach(all)
	for i, m := range all {
		switch err := errs[i]; {
		case err == nil:
		case m.failed, isSilent(err), errors.Is(err, errOtherNode):
			r.lost = append(r.lost, m)
		default:
			return fmt.Errorf("node %s is not lost, but cannot be asked: %w", m.id, err)
		}
	}
	if len(r.lost) > 0 {
		fmt.Printf("No answer from %d of %s:\n", len(r.lost), number(len(all), "node"))
	}
	for _, m := range r.lost {
		fmt.Printf("  %s at %s\n", m.id, m.addr)
	}
	return cmp.Or(r.checkNamed(all), r.findLocal(all))
}

// checkNamed returns an error unless --lost names exactly the nodes that do not answer. It may be
// left out if questions are asked.
func (r *recovery) checkNamed(all []member) error {
	missing := idsOf(r.lost)
	for _, name := range r.named {
		m, err := find(all, name)
		if err != nil {
			return fmt.Errorf("--lost: %w; leave out nodes that are forgotten already", err)
		}
		if !r.isLost(m) {
			return fmt.Errorf("--lost: node %s is not lost: it answers at %s", m.id, m.addr)
		}
		missing = slices.DeleteFunc(missing, func(id string) bool { return id == m.id })
	}
	if len(missing) > 0 && (r.yes || len(r.named) > 0) {
		return fmt.Errorf("start the nodes that do not answer, or add --lost %s if they are gone "+
			"for good", strings.Join(missing, ","))
	}
	return nil
}

func (r *recovery) isLost(m member) bool { return slices.Contains(idsOf(r.lost), m.id) }

func idsOf(nodes []member) (ids []string) {
	for _, m := range nodes {
		ids = append(ids, m.id)
	}
	return ids
}

// findLocal sets r.local if `up` has made the cluster on this machine: then the entry's directory
// has a list of ports with its own.
func (r *recovery) findLocal(all []member) error {
	reply, err := r.call(r.entry, "CONFIG", "GET", "dir")
	self := slices.IndexFunc(all, func(m member) bool { return m.myself })
	if err != nil || len(reply.Array()) != 2 || self < 0 {
		return nil
	}
	dir := reply.Array()[1].String()
	files, _ := filepath.Glob(filepath.Join(dir, portsPrefix+"*"))
	for _, file := range files {
		s := &settings{dir: dir}
		s.base, _ = strconv.Atoi(strings.TrimPrefix(filepath.Base(file), portsPrefix))
		if s.loadPorts() == nil && slices.Contains(s.ports, all[self].port) {
			r.local = s
		}
	}
	for _, m := range r.lost {
		if i := r.localIndex(m); i >= 0 {
			if pid, err := pidOf(r.local, i); err == nil && isNode(r.local, i, pid) {
				return fmt.Errorf("node %s still runs as process %d: end that first", m.id, pid)
			}
		}
	}
	return nil
}

// localIndex returns a node's place among those that `up` starts, -1 if it has none.
func (r *recovery) localIndex(m member) int {
	if r.local == nil || !strings.HasPrefix(m.addr, "127.0.0.1:") {
		return -1
	}
	return slices.Index(r.local.ports, m.port)
}

// dropLocal keeps `up` from starting lost nodes again. Their files move out of the way, since `add`
// may use their ports.
func (r *recovery) dropLocal() error {
	for _, m := range r.lost {
		s, i := r.local, r.localIndex(m)
		if i < 0 {
			continue
		}
		aside := filepath.Join(s.dir, "lost-"+m.id)
		if err := os.MkdirAll(aside, 0o755); err != nil {
			return err
		}
		for _, path := range []string{s.file(i, ".conf"), s.file(i, ".data")} {
			err := os.Rename(path, filepath.Join(aside, filepath.Base(path)))
			if err != nil && !errors.Is(err, os.ErrNotExist) {
				return err
			}
		}
		s.ports = slices.Delete(s.ports, i, i+1)
		if err := s.savePorts(); err != nil {
			return err
		}
		fmt.Printf("Moved the files of port %d to %s\n", m.port, aside)
	}
	return nil
}

// survey is the cluster at the beginning of a round.
type survey struct {
	members []member
	lost    []member // those that are not forgotten yet
	alive   []survivor
}

// survivor is a node that answers.
type survivor struct {
	member
	raft string // INFO raft
}

func (n survivor) number(field string) int {
	value, _ := strconv.Atoi(infoField(n.raft, field))
	return value
}

func (n survivor) leads() bool { return infoField(n.raft, "raft_state") == "leader" }

// survey asks all nodes but the lost ones. Its errors are pending.
func (r *recovery) survey() (*survey, error) {
	all, err := r.members()
	if err != nil {
		return nil, pending{err}
	}
	v, others := &survey{members: all}, slices.DeleteFunc(slices.Clone(all), r.isLost)
	v.lost = slices.DeleteFunc(slices.Clone(all), func(m member) bool { return !r.isLost(m) })
	infos, errs := r.askEach(others)
	for i, m := range others {
		if errs[i] != nil {
			return nil, pending{fmt.Errorf("node %s has stopped answering: %w", m.id, errs[i])}
		}
		v.alive = append(v.alive, survivor{m, infos[i]})
	}
	return v, nil
}

func (v *survey) hasMetaLeader() bool {
	return slices.ContainsFunc(v.alive, func(n survivor) bool {
		return infoField(n.raft, "raft_meta_leader") != ""
	})
}

// group is the surviving members of a data group.
type group []survivor

// groupOf returns what is left of a master and its replicas.
func (v *survey) groupOf(master string) group {
	return slices.DeleteFunc(slices.Clone(v.alive), func(n survivor) bool {
		return cmp.Or(n.master, n.id) != master
	})
}

// stoppedGroups returns the groups that have surviving members, and no master that serves.
func (v *survey) stoppedGroups() (stopped []group) {
	serves := func(n survivor) bool { return n.leads() && n.number("raft_held_entry") == 0 }
	for _, m := range v.members {
		if g := v.groupOf(m.id); len(g) > 0 && !slices.ContainsFunc(g, serves) {
			stopped = append(stopped, g)
		}
	}
	return stopped
}

// best returns the member that has come furthest. Where members are held, that is the one whose
// plan gives up the least.
func (g group) best() survivor {
	if g.heldEntry() > 0 {
		return g.highest("raft_applied_index")
	}
	return g.highest("raft_last_index")
}

func (g group) highest(field string) survivor {
	return slices.MaxFunc(g, func(a, b survivor) int {
		return cmp.Compare(a.number(field), b.number(field))
	})
}

func (g group) heldEntry() int { return g.highest("raft_held_entry").number("raft_held_entry") }

// isCatchingUp reports whether a held master needs no help: it copies the state of a member that
// has applied the entry.
func (g group) isCatchingUp() bool {
	applied := g.highest("raft_applied_index").number("raft_applied_index")
	return slices.ContainsFunc(g, survivor.leads) && applied >= g.heldEntry()
}

// spare returns the node that is missed least: an empty master without replicas, or else a replica
// of the master that has the most.
func (v *survey) spare() (found survivor, ok bool) {
	most := 1
	for _, n := range v.alive {
		switch size := len(v.groupOf(cmp.Or(n.master, n.id))); {
		case n.master == "" && len(n.slots) == 0 && size == 1:
			return n, true
		case n.master != "" && !n.leads() && size > most:
			found, ok, most = n, true, size
		}
	}
	return found, ok
}

// smallestMaster returns the surviving master with the fewest slots.
func (v *survey) smallestMaster() survivor {
	size := func(n survivor) int {
		if n.master != "" {
			return slotmap.SlotCount + 1
		}
		return len(slices.Collect(slotmap.SlotsOf(n.slots)))
	}
	return slices.MinFunc(v.alive, func(a, b survivor) int { return cmp.Compare(size(a), size(b)) })
}

// unassigned returns the slots that have no owner.
func (v *survey) unassigned() (slots []uint16) {
	var owned []slotmap.Range
	for _, m := range v.members {
		owned = append(owned, m.slots...)
	}
	for s := range uint16(slotmap.SlotCount) {
		if !slotmap.Contains(owned, s) {
			slots = append(slots, s)
		}
	}
	return slots
}
