package config

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite the tables of directives in docs/reference.md")

// meanings explains the directives that are Redoubt's own, or differ from Redis' in a way that
// their notice does not tell.
var meanings = map[string]string{
	"acl-rescue": "lets the default user in with `requirepass` when " +
		"[nobody can log in](runbook.md#nobody-can-log-in)",
	"appendfsync":       "syncing of the Raft log, from the next start on; see below",
	"availability-zone": "places witnesses and voters; clients see it in `HELLO` and `CLUSTER SHARDS`",
	"bind":              "addresses for clients and for the bus; `*` is all of IPv4 and IPv6",

	"log-format": "`json` writes one object on each line; the others write `key=value` pairs",

	"cluster-allow-cross-slot":      "allows keys in several slots; see below",
	"cluster-allow-reads-when-down": "serves reads while some slot has no owner",
	"cluster-announce-client-ipv4": "the address that clients outside are told if they come over " +
		"IPv4; see [Behind NAT](operations.md#behind-nat)",
	"cluster-announce-client-ipv6":     "the same for clients that come over IPv6",
	"cluster-announce-client-port":     "the port that clients outside are told",
	"cluster-announce-client-tls-port": "the same for clients that use TLS",
	"cluster-inside-networks": "clients from these networks are told the nodes' own addresses; " +
		"`!` before a network or an address excepts it",
	"cluster-config-file":  "identity and last known map; names the data directory too",
	"cluster-enabled":      "`no` makes the node [a single server](one-address.md#a-single-server)",
	"cluster-node-timeout": "in milliseconds; see below",
	"cluster-port": "bus port; 0 is `port` + 10000. Keep it below 32768, where Linux' outgoing " +
		"ports begin",
	"cluster-require-full-coverage": "all slots answer CLUSTERDOWN while one has no owner; a failed " +
		"master is no reason",
	"cluster-slot-migration-bandwidth": "bytes a second that each migration brings to this node, in " +
		"pieces of 256 KiB; 0 is no limit",

	"databases": "works in a cluster too, and is 16 by default with a standalone port; see below",
	"event-loop": "`no` gives each new plain TCP connection a goroutine, which costs more; " +
		"it exists for comparison",
	"http-port":       "[metrics, probes and the console](monitoring.md); 0 is none",
	"raft-log-engine": "`wal` or `boltdb`; a group keeps the engine that it was made with",
	"raft-snapshot-entries": "from the next start on, a snapshot is taken after so many entries, or " +
		"256 MiB of them; above 1 GiB of snapshot both limits grow in proportion",
	"raft-trailing-entries": "from the next start on, at most so many entries before the snapshot " +
		"are kept for replicas that lag, and as a rule no more than the snapshot's size",
	"read-consistency":         "`lease` or `quorum`; see below",
	"replica-read-consistency": "`linearizable` or `stale`; see below",
	"requirepass":              "password of clients, and of nodes that join",

	"replica-announce-ip":    "the host that [Sentinel ports](one-address.md#sentinel) tell",
	"replica-announce-port":  "the standalone port that Sentinel ports tell",
	"replica-announced":      "`no` leaves the node out of `SENTINEL REPLICAS`",
	"sentinel-announce-port": "the Sentinel port that the other Sentinel ports tell",
	"sentinel-master-names":  "the names that `SENTINEL MASTERS` lists",

	"sentinel-port":       "where the node [is a Sentinel](one-address.md#sentinel); 0 is none",
	"standalone-port":     "where the node is [one standalone Redis](one-address.md); 0 is none",
	"standalone-timeout":  "milliseconds for which a command on that port waits for a master",
	"standalone-tls-port": "the standalone port with TLS",

	"unixsocket": "serves as `port` does; with `port 0` the node is a single server",
}

// TestReference fails when the directives in docs/reference.md are not those of the tables.
func TestReference(t *testing.T) {
	const (
		path    = "../../../docs/reference.md"
		command = "go test ./resp/server/config -run TestReference -update"
		begin   = "<!-- begin: " + command + " -->\n"
		end     = "<!-- end -->\n"
	)
	reg := newRegistry()
	for name := range meanings {
		if _, ok := reg.find(name); !ok {
			t.Errorf("%s has a meaning, but is no directive", name)
		}
	}
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	head, rest, _ := strings.Cut(string(page), begin)
	have, tail, ok := strings.Cut(rest, end)
	if !ok {
		t.Fatalf("%s lacks the lines %q and %q", path, begin, end)
	}
	switch want := describe(reg.list); {
	case have == want:
	case *update:
		if err := os.WriteFile(path, []byte(head+begin+want+end+tail), 0o644); err != nil {
			t.Fatal(err)
		}
	default:
		t.Errorf("docs/reference.md is out of date: run %s", command)
	}
}

// describe returns a table of the directives that have an effect, and a list of the others.
func describe(list []directive) string {
	byName := func(a, b directive) int { return cmp.Compare(a.name, b.name) }
	table := "\n| directive | default | CONFIG SET | meaning here |\n| --- | --- | --- | --- |\n"
	idle := []string{"Accepted without effect:"}
	for _, d := range slices.SortedFunc(slices.Values(list), byName) {
		name := "`" + d.name + "`"
		if d.name == "replicaof" { // it is in the tables only to be refused
			continue
		}
		rest, noEffect := strings.CutPrefix(d.note, "has no effect")
		if noEffect && !strings.HasPrefix(rest, " but ") || d.note == noteLater {
			if last := len(idle) - 1; len(idle[last])+len(name) < 99 {
				idle[last] += " " + name + ","
			} else {
				idle = append(idle, name+",")
			}
			continue
		}
		if d.alias != "" {
			name += ", `" + d.alias + "`"
		}
		def, settable := "", "yes"
		if d.def != "" {
			def = "`" + d.def + "`"
		}
		if d.flags&immutable != 0 {
			settable = "no"
		}
		meaning := cmp.Or(meanings[d.name], d.note)
		table += fmt.Sprintf("| %s | %s | %s | %s |\n", name, def, settable, meaning)
	}
	return table + "\n" + strings.TrimSuffix(strings.Join(idle, "\n"), ",") + ".\n\n"
}
