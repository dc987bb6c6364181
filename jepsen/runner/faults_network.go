package runner

import (
	"context"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/resp/client"
)

// Faults of the network between nodes. Clients go on reaching all of them.

func networkFaults() []faultKind {
	const short, long = 6 * time.Second, 8 * time.Second
	kinds := []faultKind{
		{name: "partition", traits: aimed | sparesMajority | cuts,
			do: cut, hold: long, proof: (*disturber).isCutOff},
		{name: "partition-often", traits: rare | aimed | first,
			do: often(cut, heal), proof: (*disturber).isCutOff},
		{name: "mute", traits: rare | aimed | sparesMajority | cuts,
			do: loseOutgoing, hold: short, proof: (*disturber).isCutOff},
		{name: "deaf", traits: rare | aimed | sparesMajority | cuts,
			do: loseIncoming, hold: short, proof: (*disturber).isCutOff},
		{name: "split", traits: sparesMajority | cuts | splits, who: (*disturber).half,
			do: cut, hold: long, proof: (*disturber).isCutOff},
		{name: "bridge", traits: rare | sparesMajority | splits, who: (*disturber).half,
			do: cutButOne, hold: long, proof: (*disturber).isCutOff},
		{name: "ring", traits: rare, who: (*disturber).everybody,
			do: cutToRing, hold: long, proof: (*disturber).isCutOff},
		{name: "slow", traits: rare | sparesMajority | stillVotes, who: (*disturber).everybody,
			do: slowDown, hold: long, proof: (*disturber).isSlow},
	}
	for i := range kinds {
		kinds[i].need, kinds[i].undo = network, heal
	}
	return kinds
}

func cut(d *disturber, who []int) error {
	d.network.Ways().Cut(who...)
	return nil
}

// cutButOne cuts nodes off from the others but one, which goes on reaching both sides.
func cutButOne(d *disturber, who []int) error {
	ways := d.network.Ways()
	others := ways.Others(who...)
	bridge := d.rand.IntN(len(others))
	ways.Separate(who, slices.Delete(others, bridge, bridge+1))
	return nil
}

// cutToRing puts nodes in a ring, and lets each reach only its nearest neighbours: as few as make a
// majority with it. No two have the same majority.
func cutToRing(d *disturber, who []int) error {
	reach := (len(who)/2 + 1) / 2 // to each side
	for at, from := range who {
		for distance := reach + 1; distance < len(who)-reach; distance++ {
			to := who[(at+distance)%len(who)]
			d.network.Ways().Set([]int{from}, []int{to}, proc.Link{Cut: true})
		}
	}
	return nil
}

func heal(d *disturber, _ []int) error {
	d.network.Ways().Heal()
	return nil
}

// loseOutgoing loses what nodes send to others.
func loseOutgoing(d *disturber, who []int) error {
	ways := d.network.Ways()
	ways.Set(who, ways.Others(who...), proc.Link{Cut: true})
	return nil
}

// loseIncoming loses what others send to nodes.
func loseIncoming(d *disturber, who []int) error {
	ways := d.network.Ways()
	ways.Set(ways.Others(who...), who, proc.Link{Cut: true})
	return nil
}

// slowDown delays packets, loses some, has some overtake others, and some come twice.
func slowDown(d *disturber, who []int) error {
	d.network.Ways().Set(who, who,
		proc.Link{Delay: 20 * time.Millisecond, Loss: 0.02, Twice: 0.02})
	return nil
}

// isSlow waits until the links have disturbed some packets.
func (d *disturber) isSlow(int) string {
	const enough = 100
	ways := d.network.Ways()
	before := ways.Changed()
	if !proc.Until(settleTimeout, func() bool { return ways.Changed() >= before+enough }) {
		return ""
	}
	return fmt.Sprintf("%d packets and more were late, lost, or came twice", enough)
}

// isCutOff looks for another node that cannot reach node i, while clients can.
func (d *disturber) isCutOff(i int) string {
	if !d.cluster.Running(i) { // another fault, at the same time, has killed it
		return "no process is left there"
	}
	if slices.Contains(d.paused, i) { // or has paused it, so that it answers nobody
		return "its process is stopped"
	}
	reaches := func(dial client.Dial) bool {
		conn, err := client.Open(context.Background(), dial, d.cluster.Addr(i), proofTimeout)
		if err != nil {
			return false
		}
		defer conn.Close()
		return !client.Broken(conn.Do("PING"))
	}
	for other := range d.cluster.Len() {
		if reaches(func(ctx context.Context, addr string) (net.Conn, error) {
			return d.network.Dial(ctx, other, addr)
		}) {
			continue
		}
		if !proc.Until(settleTimeout, func() bool { return reaches(proc.Dial) }) {
			return ""
		}
		return fmt.Sprintf("clients reached it, %s did not", d.cluster.Addr(other))
	}
	return ""
}
