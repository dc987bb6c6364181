package runner

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/jepsen/proc"
)

// What no history shows, and must hold of Redoubt's nodes all the same: none ends by itself, no log
// has an alarm, no term has two leaders, open files do not pile up, and the members of each group
// are alike.

// alarm is a line of a node's log that must never be there: a crash, a data race, a panic that
// the node has survived, or what Redoubt says in capital letters, such as that the members of a
// group have different states.
func alarm() *regexp.Regexp {
	return regexp.MustCompile(
		`(?m)^.*(panic: | panicked|fatal error: |DATA RACE|[A-Z]+( [A-Z]+){4,}).*$`)
}

// alarmName is the name of all findings of this file.
const alarmName = "something is wrong with the nodes"

// raise makes one of them.
func raise(format string, args ...any) []check.Finding {
	return []check.Finding{{Kind: check.Impossible, Name: alarmName, Count: 1,
		Text: fmt.Sprintf(format, args...)}}
}

// endings returns a finding if err says that a node has ended by itself.
func endings(err error) []check.Finding {
	var ended *endedError
	if !errors.As(err, &ended) {
		return nil
	}
	return raise("%s has ended by itself", ended.addr)
}

// nodeLog is all that a node has logged.
type nodeLog struct{ addr, text string }

// nodeLogs are those of a cluster.
type nodeLogs []nodeLog

func readLogs(c *proc.Cluster) (logs nodeLogs) {
	for i := range c.Len() {
		text, _ := os.ReadFile(c.Log(i)) // it may never have been started
		logs = append(logs, nodeLog{c.Addr(i), string(text)})
	}
	return logs
}

// alarms returns the first alarm of each node.
func (logs nodeLogs) alarms() (found []check.Finding) {
	for _, l := range logs {
		if line := alarm().FindString(l.text); line != "" {
			found = append(found, raise("%s has logged: %s", l.addr, line)...)
		}
	}
	return found
}

// election matches the line of an election that was won with more than one vote. The others do not
// count: each node wins the same term of a metadata group of its own before it joins the cluster.
var election = regexp.MustCompile(
	`election won" (group=\S+)(?: witness=true)?( term=\d+) tally=(?:[2-9]|\d\d)`)

// secondLeaders finds terms of a group in which two elections were won.
func (logs nodeLogs) secondLeaders() (found []check.Finding) {
	winners := make(map[string]string)
	for _, l := range logs {
		for _, won := range election.FindAllStringSubmatch(l.text, -1) {
			term := won[1] + won[2]
			if other, twice := winners[term]; twice {
				found = append(found, raise("%s and %s were both elected: %s", other, l.addr, term)...)
			}
			winners[term] = l.addr
		}
	}
	return found
}

// events counts what has happened among the nodes, where clients do not see it.
func (logs nodeLogs) events() string {
	var all strings.Builder
	for _, l := range logs {
		all.WriteString(l.text)
	}
	count := func(text string) int { return strings.Count(all.String(), text) }
	return fmt.Sprintf("elections: %d; snapshots taken: %d, sent: %d; witnesses placed: %d",
		len(election.FindAllString(all.String(), -1)), count("snapshot complete"),
		count("Installed remote snapshot"), count("change=set-witness"))
}

// openFiles counts the open files and connections of each node. They are 0 where the system does
// not tell.
func openFiles(c *proc.Cluster) []int {
	counts := make([]int, c.Len())
	for i := range counts {
		if c.Running(i) {
			files, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", c.Pid(i)))
			counts[i] = len(files)
		}
	}
	return counts
}

// leaks finds a node that has far more open files when all is over than any had before. Some more
// are in order: it may lead more groups, have more witnesses, and keep connections for later use.
func leaks(ctx context.Context, c *proc.Cluster, before []int) []check.Finding {
	const factor = 3
	var now []int
	if staysFalse(ctx, serviceLimit, func() bool {
		now = openFiles(c)
		return slices.Max(now) <= factor*slices.Max(before)
	}) {
		return raise("the nodes had %v open files, and have %v in the end", before, now)
	}
	return nil
}

// compareMembers has the members of each group compare their states after the same entry, and tells
// what differs.
func compareMembers(ctx context.Context, c *proc.Cluster) (found []check.Finding, err error) {
	var said string
	if staysFalse(ctx, settleTimeout, func() bool { // a member that is behind cannot be compared
		said = ""
		for _, line := range c.Call(0, "CLUSTER", "VERIFY").Value.Array() {
			said += line.String() + "\n"
		}
		return strings.HasPrefix(said, "same") || strings.HasPrefix(said, "different")
	}) {
		return nil, fmt.Errorf("the members of the groups cannot be compared: %s", said)
	}
	if strings.HasPrefix(said, "different") {
		found = raise("the members of a group are %s", said)
	}
	return found, nil
}
