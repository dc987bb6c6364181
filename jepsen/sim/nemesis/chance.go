package nemesis

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
)

// shapes are the clusters that schedules have: the numbers of hosts and of masters.
var shapes = [][2]int{
	{2, 1}, // one master and its replica: no place for a witness, writes wait for both
	{3, 1}, // three data members
	{4, 1}, // four data members; without spares nobody can be witness
	{4, 2}, // a witness each
	{5, 2}, // one group of three, one of two with a witness
	{6, 1},
	{6, 2}, // three data members each
	{6, 3}, // a witness each
	{6, 3},
	{6, 6}, // no replicas
	{7, 3}, // one odd group
	{7, 2},
	{8, 4},
	{9, 3},
	{9, 4},
	{10, 5},
	{12, 4},
	{12, 6},
}

// largeShapes are played less often: what happens in them takes longer to compute.
var largeShapes = [][2]int{{15, 5}, {18, 6}, {20, 10}, {24, 8}, {30, 10}, {30, 15}}

// Bounds of the length that a seed chooses.
const (
	shortest = 20 * time.Second
	longest  = 120 * time.Second
)

// Each part of a schedule draws from its own stream of a seed's random numbers, so that a new or
// changed part leaves the others as they were. To change a number changes what all seeds play.
const (
	streamFaults      = 0 // the cluster too
	streamDisaster    = 1
	streamDeadly      = streamDisaster
	streamPower       = 2
	streamHandOvers   = 3
	streamAddresses   = 4
	streamOperators   = 5
	streamMigrations  = 6
	streamDoubleFault = 7
	streamRecoveries  = 8
	streamBuilds      = 18
	streamWorkloads   = 19
	streamAmbushes    = 20
	streamClocks      = 21
	streamFullDisks   = 22
	streamWrongBits   = 23
	streamZones       = 24
	streamLostPackets = 25
	streamSlowness    = 26
	streamOverloads   = 27

	streamFailedSyncs   = 28
	streamLateFailovers = 29
	streamSingleFaults  = 30
	streamReopenings    = 31
	streamWrongMTU      = 32
	streamShortDisks    = 33
	streamFirewalls     = 34
	streamSilence       = 35
	streamNames         = 36
	streamStandalone    = 37
)

// drawFrom begins one of the seed's streams.
func (c *chance) drawFrom(stream uint64) { c.Rand = rand.New(rand.NewPCG(c.Seed, stream)) }

// RandomSchedule is the schedule of a seed; its faults begin within length, or within a
// time of the seed's choice if that is 0.
func RandomSchedule(seed uint64, length time.Duration) *Schedule {
	c := &chance{Seed: seed}
	c.drawFrom(streamFaults)
	c.shape()
	c.directives()
	c.Trip = []time.Duration{0, 200 * time.Microsecond, 2 * time.Millisecond,
		10 * time.Millisecond}[c.IntN(4)]
	c.Disk = []time.Duration{0, time.Millisecond, 5 * time.Millisecond}[c.IntN(3)]
	c.slowness()
	if own := shortest + time.Duration(c.Int64N(int64(longest-shortest))); length == 0 {
		length = own.Round(time.Second)
	}
	c.setCalm()
	for at := c.between(500, 2000); at < length; at += c.gap() {
		c.fault(at)
		if c.one(3) {
			c.burst(at)
		}
	}
	c.handOvers(length)
	c.migrations(length)
	c.addDisaster(length)
	c.relocate(length)
	c.plant(length)
	c.doubleFaults(length)
	c.administer(length)
	c.recoveries(length)
	c.clocks(length)
	c.fullDisks(length)
	c.wrongBits(length)
	c.lostPackets(length)
	c.overloads(length)
	c.zones()
	c.workloads(length)
	c.ambushes(length)
	sortSteps(c.Steps)
	c.losePower()
	c.failedSyncs(length)
	c.lateFailovers(length)
	c.reopenings(length)
	c.wrongMTU(length)
	c.firewalls(length)
	c.silence()
	c.names(length)
	c.shortDisks()
	c.singleFaults()
	c.standalonePorts(length)
	sortSteps(c.Steps)
	return &c.Schedule
}

// slowness gives one schedule in six links as between regions, or overloaded disks. That is no
// fault: it lasts until the cluster has settled.
func (c *chance) slowness() {
	defer func(faults *rand.Rand) { c.Rand = faults }(c.Rand)
	c.drawFrom(streamSlowness)
	switch c.IntN(12) {
	case 0:
		c.Trip = c.between(25, 75)
	case 1:
		c.Disk = c.between(20, 60)
	}
}

// zones spreads the hosts of one schedule in four over three zones. Then witnesses that work are
// moved too, when there is a place further from their groups.
func (c *chance) zones() {
	c.drawFrom(streamZones)
	if c.one(4) {
		c.Args = append(c.Args, "--availability-zone", sim.ItsZone)
	}
}

// addDisaster adds a fault that takes long to some schedules.
func (c *chance) addDisaster(length time.Duration) {
	c.drawFrom(streamDisaster)
	at := time.Duration(c.Int64N(int64(length))).Round(time.Millisecond)
	if c.one(6) {
		c.outlast(at)
	}
}

// losePower turns some of the kills into losses of power, which must not matter where writes
// are synced.
func (c *chance) losePower() {
	if slices.Contains(c.Args, "--appendfsync") {
		return
	}
	c.drawFrom(streamPower)
	for i := range c.Steps {
		if c.Steps[i].Kind == KindKill && c.one(3) {
			c.Steps[i].Kind = KindPower
		}
	}
}

// shape chooses the cluster.
func (c *chance) shape() {
	shape := shapes[c.IntN(len(shapes))]
	if c.one(30) {
		shape = largeShapes[c.IntN(len(largeShapes))]
	}
	c.Schedule = Schedule{Seed: c.Seed, Hosts: shape[0], Masters: shape[1]}
	if c.one(3) {
		c.Spares = 1 + c.IntN(2)
	}
}

// chance makes a schedule from random numbers.
type chance struct {
	*rand.Rand
	Schedule
	calm time.Duration // what the clients think while nothing makes them hurry
}

// one reports true once in n times.
func (c *chance) one(n int) bool { return c.IntN(n) == 0 }

// between picks a time; its bounds are in milliseconds.
func (c *chance) between(from, to int) time.Duration {
	return time.Duration(from+c.IntN(to-from+1)) * time.Millisecond
}

// gap is the time to the next fault: often short, so that faults meet, and sometimes
// long enough for the cluster to come to rest.
func (c *chance) gap() time.Duration {
	switch c.IntN(8) {
	case 0, 1:
		return c.between(0, 200)
	case 2:
		return c.between(4000, 8000)
	default:
		return c.between(300, 3000)
	}
}

// setCalm chooses how long clients think outside of bursts.
func (c *chance) setCalm() {
	c.calm = []time.Duration{200, 400, 800}[c.IntN(3)] * time.Millisecond
	c.add(0, KindPace, nil, nil, c.calm)
}

// burst lets the clients hurry for a while around the time of a fault.
func (c *chance) burst(at time.Duration) {
	from := max(0, at-c.between(0, 200))
	c.add(from, KindPace, nil, nil, []time.Duration{2, 8, 25}[c.IntN(3)]*time.Millisecond)
	c.add(at+c.between(50, 600), KindPace, nil, nil, c.calm)
}

func (c *chance) directives() {
	if !c.one(5) {
		c.Args = append(c.Args, "--raft-snapshot-entries", "64", "--raft-trailing-entries", "16")
	}
	c.Args = append(c.Args, "--read-consistency", []string{"lease", "quorum", "quorum"}[c.IntN(3)])
	if c.one(4) {
		c.Args = append(c.Args, "--cluster-node-timeout", []string{"600", "2000"}[c.IntN(2)])
	}
	if c.one(10) {
		// what nodes have written outlives their processes
		c.Args = append(c.Args, "--appendfsync", "no")
	}
}

// some picks n of the cluster's hosts.
func (c *chance) some(n int) []int {
	return c.Perm(c.Hosts)[:min(n, c.Hosts)]
}

// anyHost picks one, a spare one too.
func (c *chance) anyHost() int { return c.IntN(c.Hosts + c.Spares) }

func (c *chance) spare() int { return c.Hosts + c.IntN(c.Spares) }

// everybody lists all hosts but those, with the clients if wanted.
func (c *chance) everybody(clients bool, but ...int) (hosts []int) {
	for h := range c.Hosts + c.Spares {
		if !slices.Contains(but, h) {
			hosts = append(hosts, h)
		}
	}
	if clients {
		hosts = append(hosts, theClient)
	}
	return hosts
}

func (c *chance) add(at time.Duration, kind Kind, hosts, peers []int, d time.Duration) {
	c.Steps = append(c.Steps, Step{At: at, Kind: kind, Hosts: hosts, Peers: peers, D: d})
}
