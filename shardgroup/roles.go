package shardgroup

import (
	"context"
	"net"
	"strconv"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A node can be a data member of a group or its witness, and change from one to the other while
// Raft's configuration still has it in its former role. So the two are different servers all the
// way down: they have names, channels of the bus, methods and stores of their own, and one of them
// can never be taken for the other.

// channelOf is the channel on which a server of a group is reached. Each generation of a group has
// channels of its own: members from before a recovery cannot reach those from after it.
func channelOf(id slotmap.GroupID, generation uint64, witness bool) bus.Channel {
	kind := bus.KindGroup
	if witness {
		kind = bus.KindWitness
	}
	return bus.Channel{Kind: kind, Group: generationName(id, generation)}
}

// generationName is a group's name on the bus.
func generationName(id slotmap.GroupID, generation uint64) string {
	if generation == 0 {
		return string(id)
	}
	return string(id) + "." + strconv.FormatUint(generation, 10)
}

// layer is the stream layer of a group: it accepts for this member's role and dials each peer in
// the peer's role.
type layer struct {
	*bus.Layer
	group      slotmap.GroupID
	generation uint64
}

var _ replica.StreamLayer = (*layer)(nil)

func openLayer(b *bus.Bus, o *Options) (*layer, error) {
	l, err := b.Layer(channelOf(o.ID, o.Generation, o.Witness))
	if err != nil {
		return nil, err
	}
	return &layer{Layer: l, group: o.ID, generation: o.Generation}, nil
}

// Dial opens a connection to a member.
func (l *layer) Dial(serverID string, timeout time.Duration) (net.Conn, error) {
	return l.DialChannel(channelOf(l.group, l.generation, slotmap.IsWitnessID(serverID)),
		slotmap.DataID(serverID), timeout)
}

// method returns the name on the bus of one of this member's methods.
func (b *base) method(name string) string {
	return methodOf(b.opt.ID, b.opt.Generation, name, b.opt.Witness)
}

// MethodOf is the name on the bus of a method that a group's data members have (handlers).
func MethodOf(g *slotmap.Group, name string) string {
	return methodOf(g.ID, g.Generation, name, false)
}

func methodOf(id slotmap.GroupID, generation uint64, name string, witness bool) string {
	if witness {
		return "witness." + name + "." + generationName(id, generation)
	}
	return "group." + name + "." + generationName(id, generation)
}

// call calls a method of another member.
func (b *base) call(ctx context.Context, serverID, name string, body []byte) ([]byte, error) {
	method := methodOf(b.opt.ID, b.opt.Generation, name, slotmap.IsWitnessID(serverID))
	return b.bus.Call(ctx, slotmap.DataID(serverID), method, body)
}
