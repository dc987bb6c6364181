package nemesis

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// How a random schedule is played, from the seed to the verdict:
//
//  1. RandomSchedule (chance.go, faults.go) turns the seed into a cluster and a list of steps.
//  2. The test (random_test.go) forms the cluster and starts clients. Those of Load write each key
//     once, those of Traffic share a few hot keys, and those of Work play two of the workloads of
//     redoubt-jepsen. In some schedules half of the last two use standalone ports (standalone.go).
//  3. The Nemesis does each step at its time (steps.go), and each ambush when some host is in its
//     state (states.go). It skips a step that would destroy more disks than a group survives
//     (majority.go). The exception is a lost majority that an operator recovers (recoveries.go).
//  4. Every 20 ms it checks that no slot has two masters and no term two leaders (sim.Owners), and
//     that a majority of disks has what a master has applied (copies.go). It restarts nodes that
//     have ended, and complains if no fault explains their end.
//  5. It ends all faults. Then every group has to take writes again, and the cluster has to settle.
//     The single faults follow (single.go), and every key is read once more.
//  6. The histories are judged, outside virtual time.
//
// The seed decides the steps, not how goroutines interleave. So a schedule that has failed may have
// to be played several times before it fails again.

// Schedule is one run of faults: a cluster, and what happens to it when. RandomSchedule
// makes one from a seed and from nothing else. Its text (String) can be edited and read
// back (ParseSchedule), so that a failure can be cut down (Minimise) and kept.
type Schedule struct {
	Seed    uint64
	Hosts   int // that form the cluster: the first Masters are masters, the rest replicas in turn
	Masters int
	Spares  int           // further hosts, which come and go and hold one slot at most
	Trip    time.Duration // what a message takes one way while no fault says otherwise
	Disk    time.Duration // what a write takes
	Args    []string      // directives of every node
	Steps   []Step        // in order of time
}

// Step is one thing that happens. Which hosts and peers it names is decided beforehand;
// whether it can be done (a host that is down cannot be killed) shows when its time comes.
type Step struct {
	At    time.Duration // since the cluster was formed
	Kind  Kind
	Hosts []int // theClient stands for all clients
	Peers []int
	D     time.Duration // a time; for some kinds a count or a switch
	What  string        // one word, for the kinds that name it
}

// theClient is the number of the host that the clients are on.
const theClient = -1

// Kind says what a Step does.
type Kind string

// The kinds of steps.
const (
	KindKill  Kind = "kill"  // SIGKILL to the nodes of Hosts, all at once
	KindPower Kind = "power" // a loss of power of Hosts, of those too whose node is down
	KindStop  Kind = "stop"  // SIGTERM
	KindStart Kind = "start" // start those of Hosts that are down
	// kill one node and empty its data directory, if its groups can bear that
	KindWipe Kind = "wipe"
	// kill the nodes of Hosts, all at once, and give the hosts new addresses
	KindMove      Kind = "move"
	KindCut       Kind = "cut"      // nothing from Hosts reaches Peers
	KindHeal      Kind = "heal"     // it does again
	KindReset     Kind = "reset"    // break the connections between Hosts and Peers
	KindTunnels   Kind = "tunnels"  // those from Hosts to Peers lose replies for D, and break
	KindDelay     Kind = "delay"    // messages from Hosts to Peers take D
	KindLose      Kind = "lose"     // D in 100 packets from Hosts to Peers get lost
	KindNarrow    Kind = "narrow"   // connections from Hosts to Peers carry D KiB a second; 0: any
	KindMTU       Kind = "mtu"      // writes above D bytes from Hosts to Peers get lost; 0: none
	KindFirewall  Kind = "firewall" // Hosts cannot dial Peers; D is closesBus, closesAll or 0
	KindSilence   Kind = "silence"  // from now on calls to dead hosts hang, and are not refused
	KindStaleDNS  Kind = "staledns" // from now on a name leads to a new address only after D
	KindNoDNS     Kind = "nodns"    // lookups of Hosts fail after D; 0: they work again
	KindSlowApply Kind = "apply"    // Hosts take D to apply an entry
	KindSlowLoad  Kind = "slowload" // Hosts take D to read a snapshot of their keys
	KindFlood     Kind = "flood"    // many small writes go to the hash tag What, for D
	KindBulk      Kind = "bulk"     // the same with large writes
	KindDisk      Kind = "disk"     // writes of Hosts take D
	KindDiskFail  Kind = "diskfail" // writes of Hosts fail: the node has to end itself
	// one sync of each of Hosts fails, if it comes before a KindDisk
	KindSyncFail Kind = "syncfail"
	KindDiskFull Kind = "diskfull" // disks of Hosts have only their reserve, until a KindDisk
	KindDiskLow  Kind = "disklow"  // they have shortSpace beside it, until a KindDisk
	KindDamage   Kind = "damage"   // a bit goes wrong in each group's files on Hosts
	KindClock    Kind = "clock"    // wall clocks of Hosts are wrong by D
	KindSleep    Kind = "sleep"    // DEBUG SLEEP D
	KindFailover Kind = "failover" // CLUSTER FAILOVER on each of Hosts
	KindForce    Kind = "force"    // CLUSTER FAILOVER FORCE
	KindSave     Kind = "save"     // BGSAVE
	KindMeet     Kind = "meet"     // CLUSTER MEET, sent to Hosts with the address of Peers
	// CLUSTER REPLICATE of the master of the first of Peers, sent to Hosts
	KindReplicate Kind = "replicate"
	KindForget    Kind = "forget" // CLUSTER FORGET of Hosts, sent to the first of Peers
	KindPace      Kind = "pace"   // the clients think for D on average from now on
	// The incidents of recoveries.go, with the mishap What. A trap strikes at the Dth write.
	KindTakeover   Kind = "takeover"   // all others of the host's group are lost; TAKEOVER
	KindRecover    Kind = "recover"    // a majority of its group is lost; RECOVER
	KindRecoverAll Kind = "recoverall" // a majority of the metadata group is lost; RECOVER
	// write an entry at which the processes of Hosts die whenever they apply it
	KindPlant Kind = "plant"
	// CLUSTER RESET, with D HARD, if the host's groups can bear that
	KindClear Kind = "clear"
	// KindFailover, and the master's TimeoutNow is held up for D
	KindLateFailover Kind = "latefailover"
	KindGive         Kind = "give" // the slot that moves goes to the group of Hosts
	// KindGive with the slot's keys. If D is not 0 the migration is cancelled after D. If What is a
	// hash tag, its slot goes instead.
	KindMigrate Kind = "migrate"
	KindReshard Kind = "reshard" // KindMigrate by redis-cli, which dies after D commands
	KindLoad    Kind = "load"    // FUNCTION LOAD of a library of 128 KiB
	KindTimeout Kind = "timeout" // CONFIG SET cluster-node-timeout D, on all Hosts at once
	KindClaim   Kind = "claim"   // Hosts, if alone, takes all slots and is written to
	KindWork    Kind = "work"    // the clients of the workload What begin
	KindAmbush  Kind = "ambush"  // a fault waits for the state What, for D at most; see states.go

	// The single faults (single.go). If What is "wipe", the node starts without its data.
	KindClone    Kind = "clone"    // a copy of Hosts starts, whose network comes up after D
	KindZones    Kind = "zones"    // Hosts and Peers are two zones of three, cut apart for D
	KindDistant  Kind = "distant"  // Hosts come back over links that take D
	KindCopy     Kind = "copy"     // a copy of Hosts starts with a network that works
	KindOldCopy  Kind = "oldcopy"  // Hosts starts on files from before its latest start
	KindReplace  Kind = "replace"  // a new machine rejoins as Hosts; D later the old one is back
	KindMissing  Kind = "missing"  // Hosts needs a snapshot whose file its master has lost
	KindDisplace Kind = "displace" // another cluster has the address of the master of Hosts
	// Peers joins while Hosts is down, which comes back when only Peers runs
	KindMissedJoin Kind = "missedjoin"
	// the replicas of the master of Hosts are given up for lost, and come back
	KindGiveUp Kind = "giveup"
)

// What a KindFirewall closes.
const (
	closesBus time.Duration = 1 // the bus port, for new connections
	closesAll time.Duration = 2 // the client port too, and the open connections break
)

// End is when the last step is over.
func (s *Schedule) End() time.Duration {
	var end time.Duration
	for _, st := range s.Steps {
		at := st.At
		if st.Kind == KindSleep || st.Kind == KindFlood || st.Kind == KindBulk {
			at += st.D
		}
		end = max(end, at)
	}
	return end
}

// faults counts the steps that disturb something; what is cut in both directions counts once.
func (s *Schedule) faults() (n int) {
	harmless := []Kind{KindStart, KindHeal, KindPace, KindWork, KindAmbush, KindFlood, KindBulk}
	endedByZero := []Kind{
		KindClock, KindLose, KindNarrow, KindMTU, KindFirewall, KindNoDNS, KindSlowApply,
		KindSlowLoad,
	}
	var last Step
	for _, st := range s.Steps {
		over := st.Kind == KindDelay && st.D == s.Trip || st.Kind == KindDisk && st.D == s.Disk ||
			slices.Contains(endedByZero, st.Kind) && st.D == 0
		if over || slices.Contains(harmless, st.Kind) {
			continue
		}
		if st.At != last.At || st.Kind != last.Kind {
			n++
		}
		last = st
	}
	return n
}

// has reports whether there is a step of a kind.
func (s *Schedule) has(kind Kind) bool {
	return slices.ContainsFunc(s.Steps, func(st Step) bool { return st.Kind == kind })
}

// sortSteps puts steps in order of time.
func sortSteps(steps []Step) {
	slices.SortStableFunc(steps, func(a, b Step) int { return cmp.Compare(a.At, b.At) })
}

// String is the text of a schedule: a line for the cluster, then one for each step.
func (s *Schedule) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "cluster seed=%d hosts=%d masters=%d spares=%d trip=%v disk=%v %s\n",
		s.Seed, s.Hosts, s.Masters, s.Spares, s.Trip, s.Disk, strings.Join(s.Args, " "))
	for _, st := range s.Steps {
		fmt.Fprintln(&b, st)
	}
	return b.String()
}

func (st Step) String() string {
	return strings.TrimSpace(fmt.Sprintf("%v %s %s %s %v %s", st.At, st.Kind, numbers(st.Hosts),
		numbers(st.Peers), st.D, st.What))
}

// numbers writes a list of hosts, "-" for none.
func numbers(hosts []int) string {
	if len(hosts) == 0 {
		return "-"
	}
	words := make([]string, len(hosts))
	for i, h := range hosts {
		words[i] = "client"
		if h != theClient {
			words[i] = strconv.Itoa(h)
		}
	}
	return strings.Join(words, ",")
}

var errNoSchedule = errors.New("sim: not a schedule")

// ParseSchedule reads what String writes, and passes over lines that begin with "#".
func ParseSchedule(text string) (*Schedule, error) {
	s := &Schedule{}
	for line := range strings.SplitSeq(strings.TrimSpace(text), "\n") {
		f := strings.Fields(line)
		var err error
		switch {
		case len(f) == 0 || strings.HasPrefix(f[0], "#"):
		case f[0] == "cluster" && len(f) >= 7:
			_, err = fmt.Sscanf(strings.Join(f[1:5], " "), "seed=%d hosts=%d masters=%d spares=%d",
				&s.Seed, &s.Hosts, &s.Masters, &s.Spares)
			s.Trip = parseDuration(strings.TrimPrefix(f[5], "trip="), &err)
			s.Disk = parseDuration(strings.TrimPrefix(f[6], "disk="), &err)
			s.Args = f[7:]
		case len(f) == 5 || len(f) == 6:
			s.Steps = append(s.Steps, Step{
				At: parseDuration(f[0], &err), Kind: Kind(f[1]), Hosts: parseNumbers(f[2], &err),
				Peers: parseNumbers(f[3], &err), D: parseDuration(f[4], &err),
				What: strings.Join(f[5:], ""),
			})
		default:
			err = errNoSchedule
		}
		if err != nil {
			return nil, fmt.Errorf("line %q: %w", line, err)
		}
	}
	if s.Hosts == 0 {
		return nil, errNoSchedule
	}
	return s, nil
}

func parseDuration(text string, err *error) time.Duration {
	d, e := time.ParseDuration(text)
	*err = errors.Join(*err, e)
	return d
}

func parseNumbers(text string, err *error) (hosts []int) {
	if text == "-" {
		return nil
	}
	for word := range strings.SplitSeq(text, ",") {
		n, e := theClient, error(nil)
		if word != "client" {
			n, e = strconv.Atoi(word)
		}
		*err = errors.Join(*err, e)
		hosts = append(hosts, n)
	}
	return hosts
}
