package runner

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/report"
)

// The disturber starts a cluster, and plays the faults that were asked for (faults.go). Each one
// goes through these steps (strike):
//
//  1. Its kinds begin, one after the other. Each picks its nodes, and proves that it has hit them.
//  2. While it goes on, a majority has to answer, and a minority must not (majority.go).
//  3. Its kinds are taken back, the last one first.
//  4. All slots that clients use have to take a write, and the cluster has to come in order.

// Times of the schedule.
const (
	quiet         = 2 * time.Second // before each fault
	proofTimeout  = 500 * time.Millisecond
	settleTimeout = time.Minute // for a cluster to be in order after a fault
)

// disturber plays the faults of a run.
type disturber struct {
	system  report.System
	masters int
	cluster *proc.Cluster
	network proc.Network // nil where there can be none
	disks   []*proc.Disk // the same
	next    string       // program that nodes run after an upgrade
	hit     []int        // nodes that something is happening to already, and to them alone
	paused  []int        // those of them whose processes are stopped
	rand    *rand.Rand
	began   time.Time
	note    note
}

// start forms a cluster, with a network that can be disturbed if there can be one. Nodes have disks
// of their own if a fault needs them.
func (d *disturber) start(s *Settings, dir string) error {
	server := s.Server
	if s.System == report.Redis {
		server = "redis-server"
	}
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	if proc.TryNetwork() != nil {
		d.cluster, err = proc.New(server, dir, s.nodes(), s.nodeArgs()...)
	} else if d.network, err = proc.NewNetwork(s.nodes(), s.Seed); err == nil {
		d.cluster, err = proc.NewOn(d.network, server, dir, s.nodeArgs()...)
	}
	if err != nil {
		return err
	}
	d.cluster.Standalone = s.Standalone
	if s.need(disks) {
		for i := range d.cluster.Len() {
			disk, err := d.cluster.NewDisk(i, dir, diskMiB)
			if err != nil {
				return err
			}
			d.disks = append(d.disks, disk)
		}
	}
	return d.cluster.Form(s.Members - 1)
}

// close ends all that start has begun.
func (d *disturber) close() (err error) {
	for _, disk := range d.disks { // a node whose disk stalls cannot end
		err = errors.Join(err, disk.Thaw())
	}
	if d.cluster != nil {
		d.cluster.Close()
	}
	for _, disk := range d.disks {
		err = errors.Join(err, disk.Close())
	}
	if d.network != nil {
		err = errors.Join(err, d.network.Close())
	}
	return err
}

// play has faults happen in turn until the time is over and each has happened. Those that are
// joined by + happen together.
func (d *disturber) play(ctx context.Context, names []string, seconds int) ([]report.Fault, error) {
	var done []report.Fault
	names = slices.Clone(names)
	d.rand.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	end := d.began.Add(time.Duration(seconds) * time.Second)
	for n := 0; len(names) > 0 && (n < len(names) || time.Now().Add(quiet).Before(end)); n++ {
		if err := wait(ctx, quiet); err != nil {
			return done, err
		}
		if err := d.allRun(); err != nil { // the fault might start it again, and nobody would know
			return done, err
		}
		name := names[n%len(names)]
		f, err := d.strike(ctx, name)
		done = append(done, f)
		if err != nil {
			return done, fmt.Errorf("%s: %w", name, err)
		}
		d.note("%v", f)
	}
	return done, wait(ctx, max(quiet, time.Until(end)))
}

// strike does something to some nodes, and takes it back after a while.
func (d *disturber) strike(ctx context.Context, name string) (f report.Fault, err error) {
	kind, alone := faultNamed(name) // no kind if several are joined by +
	var voters [][]string
	if !alone && d.system == report.Redoubt {
		if voters, err = d.voters(); err != nil {
			return report.Fault{Kind: name}, err
		}
	}
	f = report.Fault{Kind: name, Began: time.Since(d.began)}
	active, err := d.beginAll(&f)
	goesOn, end := context.WithCancel(ctx)
	var asking sync.WaitGroup
	if sides := cutOff(active); sides != nil && err == nil {
		asking.Go(func() { f.Minority = d.askBothSides(goesOn, sides) })
	}
	if err == nil &&
		(kind.is(sparesMajority) || voters != nil && leavesMajorities(voters, d.away(active))) {
		err = d.takesWrites(ctx, name)
		f.Writes = time.Since(d.began)
	}
	for _, a := range active {
		err = errors.Join(err, wait(ctx, a.hold-(time.Since(d.began)-f.Began)))
	}
	end()
	asking.Wait()
	f.Ended = time.Since(d.began)
	for _, a := range slices.Backward(active) {
		err = errors.Join(err, a.undo(d, a.who))
	}
	if undone := time.Now(); err == nil {
		err = d.takesWrites(ctx, "")
		f.Recovery = time.Since(undone)
		err = errors.Join(err, d.settle())
	}
	f.Served = time.Since(d.began)
	return f, err
}

// activeFault is one kind of fault that has begun, and the nodes that it has hit.
type activeFault struct {
	faultKind
	who []int
}

// beginAll begins the kinds of a fault one after the other, until one fails, and notes in f whom
// they hit.
func (d *disturber) beginAll(f *report.Fault) (active []activeFault, err error) {
	d.hit, d.paused = nil, nil
	var targets, proofs []string
	for name := range strings.SplitSeq(f.Kind, "+") {
		k, _ := faultNamed(name)
		f.LastBegan = time.Since(d.began)
		who, proof, failed := d.begin(k)
		if who != nil {
			active = append(active, activeFault{k, who})
		}
		for _, i := range who {
			targets = append(targets, d.cluster.Addr(i))
		}
		if proofs, err = append(proofs, proof), failed; err != nil {
			break
		}
	}
	f.Target, f.Proof = strings.Join(targets, ", "), strings.Join(proofs, "; ")
	return active, err
}

// away lists the addresses of the nodes that faults have hit, and whose votes may be missing.
func (d *disturber) away(active []activeFault) (addrs []string) {
	for _, a := range active {
		for _, i := range a.who {
			if !a.is(stillVotes) {
				addrs = append(addrs, d.cluster.Addr(i))
			}
		}
	}
	return addrs
}

// begin does one kind of fault, and makes sure that it has an effect. who is nil if none was hit.
func (d *disturber) begin(k faultKind) (who []int, proof string, err error) {
	if who, err = k.who(d); err != nil {
		return nil, "", err
	}
	if len(who) == 1 { // what happens to many might leave no master for the next fault
		d.hit = append(d.hit, who...)
	}
	if err := k.do(d, who); err != nil {
		return who, "", err
	}
	for _, i := range who {
		if proof = k.proof(d, i); proof == "" {
			return who, "", fmt.Errorf("%s had no effect on %s", k.name, d.cluster.Addr(i))
		}
	}
	return who, proof, nil
}

// settle waits until the cluster is in order again. It gives up at once if a node has ended.
func (d *disturber) settle() error {
	var ended error
	why := ""
	if proc.Until(settleTimeout, func() bool {
		ended, why = d.allRun(), d.cluster.Unsettled()
		return ended != nil || why == ""
	}) {
		return ended
	}
	return fmt.Errorf("not in order after %v: %s", settleTimeout, why)
}

// endedError is why a run cannot go on: a node has ended that nobody has stopped.
type endedError struct{ addr, log string }

func (e *endedError) Error() string {
	return fmt.Sprintf("the node at %s has ended by itself; its log ends with\n%s", e.addr, e.log)
}

// allRun makes sure that no node has ended by itself.
func (d *disturber) allRun() error {
	for i := range d.cluster.Len() {
		if !d.cluster.Running(i) {
			return &endedError{d.cluster.Addr(i), d.cluster.LogTail(i)}
		}
	}
	return nil
}

// wait returns after a while, or with an error when ctx ends.
func wait(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return errInterrupted
	case <-time.After(d):
		return nil
	}
}
