package runner

import (
	"fmt"
	"strconv"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/mutant"
	"github.com/redoubtdb/redoubt/jepsen/proc"
)

// The fault that sets the clock of a node, and the server that is built for it.

func clockFaults() []faultKind {
	return []faultKind{{name: "clock", traits: rare | aimed | sparesMajority | stillVotes,
		need: clocks, do: setClock, undo: resetClock, hold: 5 * time.Second, proof: (*disturber).isOff}}
}

// buildClock makes a server whose clock can be set.
func (s *Settings) buildClock(note note) (remove func(), err error) {
	note("building a server whose clock can be set")
	source, err := mutant.Source()
	if err != nil {
		return func() {}, err
	}
	m, err := mutant.Clock()
	if err != nil {
		return func() {}, err
	}
	return s.build(source, m)
}

// setClock lets clocks jump, by seconds or hours, forwards or back.
func setClock(d *disturber, who []int) error {
	return forEach(who, func(i int) error {
		return d.cluster.SetClock(i, []int{-7200, -10, 10, 7200}[d.rand.IntN(4)])
	})
}

func resetClock(d *disturber, who []int) error {
	return forEach(who, func(i int) error { return d.cluster.SetClock(i, 0) })
}

// isOff asks a node for its own clock. TIME would answer the time that its group trusts.
func (d *disturber) isOff(i int) string {
	const enough = 5 * time.Second
	var off time.Duration
	if !proc.Until(settleTimeout, func() bool { // the node may not have read its file yet
		said := d.cluster.Info(i, "server_time_usec", "INFO", "server")
		if micros, err := strconv.ParseInt(said, 10, 64); err == nil {
			off = time.Until(time.UnixMicro(micros))
		}
		return off.Abs() > enough
	}) {
		return ""
	}
	return fmt.Sprintf("its clock is off by %.0f s", off.Seconds())
}
