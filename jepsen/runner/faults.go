package runner

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/proc"
)

// A kind of fault is a row of a table: whom it hits, what it does, how it is taken back, and what
// proves that it has struck. The tables are in the files faults_*.go, with what their rows do. The
// disturber plays the rows that were asked for (disturber.go).

// need is what a fault needs that not every machine has.
type need uint8

const (
	anything need = iota
	network       // ways between nodes that can be disturbed
	disks         // file systems of their own
	clocks        // a server that was built so that its clock can be set
)

// trait is something that holds for some kinds of faults. Several are joined by |.
type trait uint16

const (
	rare           trait = 1 << iota // it happens only if it is asked for
	redoubtOnly                      // only Redoubt can do it, or survive it
	aimed                            // it hits one node: a master, or what :replica or :meta says
	sparesMajority                   // it leaves no group without a majority of its members
	stillVotes                       // those whom it hits go on voting
	cuts                             // those whom it hits cannot talk with the others
	splits                           // two groups with their majorities may not reach each other
	erases                           // the node may have none of its data afterwards
	first                            // it cannot begin while another fault goes on
	last                             // no other fault can begin while it goes on
)

// action is something that is done to nodes.
type action func(d *disturber, who []int) error

// faultKind is one way to disturb a cluster.
type faultKind struct {
	name   string
	traits trait
	need   need
	who    func(d *disturber) ([]int, error) // picks the nodes that it hits
	do     action
	undo   action // after hold
	hold   time.Duration
	// proof says what shows that a node has been hit, "" if nothing does.
	proof func(d *disturber, i int) string
}

// is reports whether a kind has one of some traits.
func (k faultKind) is(t trait) bool { return k.traits&t != 0 }

func faultKinds() []faultKind {
	return slices.Concat(processFaults(), networkFaults(), diskFaults(), clockFaults(),
		memberFaults(), moveFaults())
}

// FaultNames lists all kinds of faults.
func FaultNames() (names []string) {
	for _, k := range faultKinds() {
		names = append(names, k.name)
	}
	return names
}

// faultNamed returns the kind of a name such as kill or kill:replica. Names that are joined by +
// are not known.
func faultNamed(name string) (k faultKind, known bool) {
	name, target, targeted := strings.Cut(name, ":")
	kinds := faultKinds()
	i := slices.IndexFunc(kinds, func(k faultKind) bool { return k.name == name })
	if i < 0 || targeted && !kinds[i].is(aimed) {
		return faultKind{}, false
	}
	switch k = kinds[i]; {
	case target == "replica":
		k.who = (*disturber).replica
	case target == "meta":
		k.who, k.traits = (*disturber).metaLeader, k.traits|redoubtOnly|first
	case targeted:
		return faultKind{}, false
	case k.is(aimed):
		k.who = (*disturber).master
	}
	return k, true
}

// hasKind reports whether a fault, or one of several that are joined by +, is of such a kind.
func hasKind(together string, such func(k faultKind) bool) bool {
	return slices.ContainsFunc(strings.Split(together, "+"), func(name string) bool {
		k, _ := faultNamed(name)
		return such(k)
	})
}

// needs reports whether a fault, or one of several that happen together, needs something.
func needs(together string, what need) bool {
	return hasKind(together, func(k faultKind) bool { return k.need == what })
}

// mayOverlap reports whether the second fault can begin while the first one goes on. A fault with
// the trait last may kill any node, and a node whose disk stalls cannot be killed. Two faults that
// erase data might take all copies of a key, and a log that is torn, as by a loss of power, may
// wait for the erased voter until an operator acts.
func mayOverlap(one, other string) bool {
	a, _ := faultNamed(one)
	b, _ := faultNamed(other)
	return a.name != b.name && !a.is(last) && !b.is(first) && !(a.need == disks && b.is(last)) &&
		!(a.is(erases) && (b.is(erases) || b.name == "torn" || b.name == "power"))
}

// checkFault refuses a fault that does not exist, and several that cannot happen together.
func checkFault(together string) error {
	names := strings.Split(together, "+")
	for i, name := range names {
		if _, known := faultNamed(name); !known {
			return fmt.Errorf("there is no fault %q; there are %s; those that hit a master may "+
				"end in :replica or :meta", name, strings.Join(FaultNames(), ", "))
		}
		for _, earlier := range names[:i] {
			if !mayOverlap(earlier, name) {
				return fmt.Errorf("%s cannot happen while %s goes on", name, earlier)
			}
		}
	}
	return nil
}

// forEach does something to each of some nodes, even if it fails for one.
func forEach(who []int, do func(i int) error) (err error) {
	for _, i := range who {
		err = errors.Join(err, do(i))
	}
	return err
}

// often does something and takes it back several times, and then does it once more. The pauses are
// of all lengths from less than a heartbeat to more than an election.
func often(do, undo action) action {
	const times, shortest, doublings = 5, 20 * time.Millisecond, 6.5
	return func(d *disturber, who []int) error {
		do := func(d *disturber, who []int) error { // a kill would hide that a start has failed
			return errors.Join(d.allRun(), do(d, who))
		}
		for _, act := range slices.Repeat([]action{do, undo}, times) {
			if err := act(d, who); err != nil {
				return err
			}
			time.Sleep(time.Duration(float64(shortest) * math.Exp2(doublings*d.rand.Float64())))
		}
		return do(d, who)
	}
}

// nothing undoes a fault that ends by itself.
func nothing(*disturber, []int) error { return nil }

// master picks a master by chance.
func (d *disturber) master() ([]int, error) {
	return d.oneOf("a master", func(i int) bool { return d.cluster.Role(i) == "master" })
}

// replica picks a replica by chance.
func (d *disturber) replica() ([]int, error) {
	return d.oneOf("a replica", func(i int) bool { return d.cluster.Role(i) == "slave" })
}

// metaLeader picks the leader of the metadata group.
func (d *disturber) metaLeader() ([]int, error) {
	return d.oneOf("the metadata leader", func(i int) bool {
		id := d.cluster.Call(i, "CLUSTER", "MYID").Value.String()
		return id != "" && id == d.cluster.Info(i, "raft_meta_leader", "INFO", "raft")
	})
}

// oneOf picks a node that has a role. It may have to wait: another fault may have just hit one.
func (d *disturber) oneOf(role string, has func(i int) bool) (who []int, err error) {
	order := d.rand.Perm(d.cluster.Len())
	if !proc.Until(settleTimeout, func() bool {
		i := slices.IndexFunc(order, func(i int) bool {
			return !slices.Contains(d.hit, i) && d.cluster.Running(i) && has(i)
		})
		if i >= 0 {
			who = []int{order[i]}
		}
		return who != nil
	}) {
		return nil, fmt.Errorf("no node is %s", role)
	}
	return who, nil
}

// half picks half of the nodes by chance.
func (d *disturber) half() ([]int, error) {
	return d.rand.Perm(d.cluster.Len())[:d.cluster.Len()/2], nil
}

// justOverHalf picks the smallest majority of the nodes by chance.
func (d *disturber) justOverHalf() ([]int, error) {
	return d.rand.Perm(d.cluster.Len())[:d.cluster.Len()/2+1], nil
}

// everybody picks all nodes, in an order by chance.
func (d *disturber) everybody() ([]int, error) { return d.rand.Perm(d.cluster.Len()), nil }
