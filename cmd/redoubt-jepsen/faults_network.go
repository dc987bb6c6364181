package main

import (
	"context"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/client"
	"github.com/redoubtdb/redoubt/jepsen/proc"
)

// Faults of the network between nodes. Clients go on reaching all of them.

func cut(d *disturber, who []int) error {
	d.network.Ways().Cut(who...)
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
