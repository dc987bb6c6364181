package nemesis

import (
	"errors"
	"math/rand/v2"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Builds of different ages in one cluster. In a third of the random schedules all nodes begin with
// a build that knows only slotmap.BaseLevel, and whenever one starts again it has an old build or
// a new one, by chance. When all faults are over every node gets the new build, and the cluster's
// level has to rise. A node halts at whatever needs a higher level than its build knows.

// rollBuilds returns the random numbers that choose builds, nil if a seed has new ones only.
func rollBuilds(seed uint64) *rand.Rand {
	dice := rand.New(rand.NewPCG(seed, streamBuilds))
	if dice.IntN(3) > 0 {
		return nil
	}
	return dice
}

// chooseBuild gives the next node of a host its build.
func (n *Nemesis) chooseBuild(h int) {
	n.c.Hosts[h].Newest = 0
	if n.builds != nil && n.builds.IntN(2) == 0 {
		n.c.Hosts[h].Newest = slotmap.BaseLevel
	}
}

// startBuild starts a host's node, with the new build if the old one is refused.
func (n *Nemesis) startBuild(h int) error {
	n.chooseBuild(h)
	n.started[h] = time.Now()
	err := n.c.Start(h)
	if errors.Is(err, slotmap.ErrLevel) && n.c.Hosts[h].Newest != 0 {
		n.note("host %d: %v", h, err)
		n.c.Hosts[h].Newest = 0
		err = n.c.Start(h)
	}
	return err
}

// levelWindow is how long after its start an old build may meet the change with which the level
// rises: another build ran there when the metadata leader asked.
const levelWindow = 15 * time.Second

// cameTooLate reports whether a node has ended because it was started with an old build at the
// moment in which the level rose.
func (n *Nemesis) cameTooLate(h int, err error) bool {
	return errors.Is(err, slotmap.ErrLevel) && n.c.Hosts[h].Newest != 0 &&
		time.Since(n.started[h]) < levelWindow
}

// upgrade gives every node the new build, one after the other.
func (n *Nemesis) upgrade() {
	n.builds = nil
	for h, host := range n.c.Hosts {
		if host.Newest == 0 || n.staysDown(h) {
			continue
		}
		n.stop(h)
		n.note("host %d is upgraded: %s", h, n.start(h))
	}
}
