package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/local"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What recover sees of a cluster: which nodes are lost, and the state of the others.

// silenceTimeout is how long a node may take to answer before it counts as silent.
const silenceTimeout = 3 * time.Second

// errOtherNode is returned when another node has taken a node's address.
var errOtherNode = errors.New("another node answers at its address")

// ask runs one command that changes nothing, on the node with that id, or on any for "".
func (r *recovery) ask(addr, id string, words ...string) (string, error) {
	c, err := r.access.DialWithin(context.Background(), addr, silenceTimeout)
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
func (r *recovery) members() ([]access.Member, error) {
	text, err := r.ask(r.entry, "", "CLUSTER", "NODES")
	if access.FromStandalonePort(err) {
		return nil, fmt.Errorf("%s is a standalone port: give --addr a node's cluster port", r.entry)
	}
	if err != nil {
		return nil, err
	}
	all, err := access.ParseMembers(text)
	for i := range all {
		if all[i].Myself {
			all[i].Addr = r.entry
		}
	}
	slices.SortFunc(all, func(a, b access.Member) int { return cmp.Compare(a.Addr, b.Addr) })
	return all, err
}

// askEach returns each node's INFO raft, or why there is none.
func (r *recovery) askEach(nodes []access.Member) (infos []string, errs []error) {
	infos, errs = make([]string, len(nodes)), make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, m := range nodes {
		wg.Go(func() { infos[i], errs[i] = r.ask(m.Addr, m.ID, "INFO", "raft") })
	}
	wg.Wait()
	return infos, errs
}

// findLost prints the nodes that do not answer, and checks the command line against them.
func (r *recovery) findLost() error {
	var all []access.Member
	var err error
	for _, r.entry = range r.access.Addrs {
		if all, err = r.members(); err == nil {
			break
		}
	}
	if access.IsSilent(err) {
		return fmt.Errorf("%w: name a node that runs with --addr HOST:PORT", err)
	}
	if err != nil {
		return err
	}
	_, errs := r.askEach(all)
	for i, m := range all {
		switch err := errs[i]; {
		case err == nil:
		case errors.Is(err, access.ErrLoading):
			return fmt.Errorf("node %s is not lost: %w", m.ID, err)
		case m.Failed, access.IsSilent(err), errors.Is(err, errOtherNode):
			r.lost = append(r.lost, m)
		default:
			return fmt.Errorf("node %s is not lost, but cannot be asked: %w", m.ID, err)
		}
	}
	if len(r.lost) > 0 {
		fmt.Printf("No answer from %d of %s:\n", len(r.lost), show.Number(len(all), "node"))
	}
	for _, m := range r.lost {
		fmt.Printf("  %s at %s\n", m.ID, m.Addr)
	}
	return cmp.Or(r.checkNamed(all), r.findLocal(all))
}

// checkNamed returns an error unless --lost names exactly the nodes that do not answer. It may be
// left out if questions are asked.
func (r *recovery) checkNamed(all []access.Member) error {
	missing := idsOf(r.lost)
	for _, name := range r.named {
		m, err := access.Find(all, name)
		if err != nil {
			return fmt.Errorf("--lost: %w; leave out nodes that are forgotten already", err)
		}
		if !r.isLost(m) {
			return fmt.Errorf("--lost: node %s is not lost: it answers at %s", m.ID, m.Addr)
		}
		missing = slices.DeleteFunc(missing, func(id string) bool { return id == m.ID })
	}
	if len(missing) > 0 && (r.yes || len(r.named) > 0) {
		return fmt.Errorf("start the nodes that do not answer, or add --lost %s if they are gone "+
			"for good", strings.Join(missing, ","))
	}
	return nil
}

func (r *recovery) isLost(m access.Member) bool { return slices.Contains(idsOf(r.lost), m.ID) }

func idsOf(nodes []access.Member) (ids []string) {
	for _, m := range nodes {
		ids = append(ids, m.ID)
	}
	return ids
}

// findLocal sets r.local if `up` has made the cluster on this machine: then the entry's directory
// has a list of ports with its own.
func (r *recovery) findLocal(all []access.Member) error {
	reply, err := r.call(r.entry, "CONFIG", "GET", "dir")
	self := slices.IndexFunc(all, func(m access.Member) bool { return m.Myself })
	if err != nil || len(reply.Array()) != 2 || self < 0 {
		return nil
	}
	r.local = local.Find(reply.Array()[1].String(), all[self].Port)
	for _, m := range r.lost {
		if pid := r.local.Process(m.Addr); pid != 0 {
			return fmt.Errorf("node %s still runs as process %d: end that first", m.ID, pid)
		}
	}
	return nil
}

// dropLocal keeps `up` from starting lost nodes again.
func (r *recovery) dropLocal() error {
	for _, m := range r.lost {
		if !r.local.Has(m.Addr) {
			continue
		}
		aside, err := r.local.SetAside(m.Addr, "lost-"+m.ID)
		if err != nil {
			return err
		}
		fmt.Printf("Moved the files of port %d to %s\n", m.Port, aside)
	}
	return nil
}

// survey is the cluster at the beginning of a round.
type survey struct {
	members []access.Member
	lost    []access.Member // those that are not forgotten yet
	alive   []survivor
}

// survivor is a node that answers.
type survivor struct {
	access.Member
	raft string // INFO raft
}

func (n survivor) number(field string) int {
	value, _ := strconv.Atoi(access.InfoField(n.raft, field))
	return value
}

func (n survivor) leads() bool { return access.InfoField(n.raft, "raft_state") == "leader" }

// survey asks all nodes but the lost ones. Its errors are pending.
func (r *recovery) survey() (*survey, error) {
	all, err := r.members()
	if err != nil {
		return nil, pending{err}
	}
	v, others := &survey{members: all}, slices.DeleteFunc(slices.Clone(all), r.isLost)
	v.lost = slices.DeleteFunc(slices.Clone(all), func(m access.Member) bool { return !r.isLost(m) })
	infos, errs := r.askEach(others)
	for i, m := range others {
		if errs[i] != nil {
			return nil, pending{fmt.Errorf("node %s has stopped answering: %w", m.ID, errs[i])}
		}
		v.alive = append(v.alive, survivor{m, infos[i]})
	}
	return v, nil
}

func (v *survey) hasMetaLeader() bool {
	return slices.ContainsFunc(v.alive, func(n survivor) bool {
		return access.InfoField(n.raft, "raft_meta_leader") != ""
	})
}

// group is the surviving members of a data group.
type group []survivor

// groupOf returns what is left of a master and its replicas.
func (v *survey) groupOf(master string) group {
	return slices.DeleteFunc(slices.Clone(v.alive), func(n survivor) bool {
		return cmp.Or(n.Master, n.ID) != master
	})
}

// stoppedGroups returns the groups that have surviving members, and no master that serves.
func (v *survey) stoppedGroups() (stopped []group) {
	serves := func(n survivor) bool { return n.leads() && n.number("raft_held_entry") == 0 }
	for _, m := range v.members {
		if g := v.groupOf(m.ID); len(g) > 0 && !slices.ContainsFunc(g, serves) {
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
		switch size := len(v.groupOf(cmp.Or(n.Master, n.ID))); {
		case n.Master == "" && len(n.Slots) == 0 && size == 1:
			return n, true
		case n.Master != "" && !n.leads() && size > most:
			found, ok, most = n, true, size
		}
	}
	return found, ok
}

// smallestMaster returns the surviving master with the fewest slots.
func (v *survey) smallestMaster() survivor {
	size := func(n survivor) int {
		if n.Master != "" {
			return slotmap.SlotCount + 1
		}
		return len(slices.Collect(slotmap.SlotsOf(n.Slots)))
	}
	return slices.MinFunc(v.alive, func(a, b survivor) int { return cmp.Compare(size(a), size(b)) })
}

// unassigned returns the slots that have no owner.
func (v *survey) unassigned() (slots []uint16) {
	var owned []slotmap.Range
	for _, m := range v.members {
		owned = append(owned, m.Slots...)
	}
	for s := range uint16(slotmap.SlotCount) {
		if !slotmap.Contains(owned, s) {
			slots = append(slots, s)
		}
	}
	return slots
}
