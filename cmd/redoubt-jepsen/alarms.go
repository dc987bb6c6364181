package main

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/jepsen/proc"
)

// alarm is a line of a node's log that must never be there: the runtime's last words, a panic that
// the node has survived, or what Redoubt says in capital letters, such as that the members of a
// group have different states.
func alarm() *regexp.Regexp {
	return regexp.MustCompile(
		`(?m)^.*(panic: | panicked|fatal error: |DATA RACE|[A-Z]+( [A-Z]+){4,}).*$`)
}

const alarmInLog = "alarm in a log"

// endings returns a finding if err says that a node has ended by itself.
func endings(err error) []check.Finding {
	var ended *endedError
	if !errors.As(err, &ended) {
		return nil
	}
	return []check.Finding{{Kind: check.Impossible, Name: alarmInLog, Count: 1,
		Text: ended.addr + ": the node has ended by itself"}}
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

// alarms tells the first alarm of each node.
func (logs nodeLogs) alarms() (found []check.Finding) {
	for _, l := range logs {
		if line := alarm().FindString(l.text); line != "" {
			found = append(found, check.Finding{Kind: check.Impossible, Name: alarmInLog,
				Text: l.addr + ": " + line, Count: 1})
		}
	}
	return found
}

// election matches one that took more than one vote. Each node wins the first term of a metadata
// group by itself, before it joins the others.
var election = regexp.MustCompile(
	`election won" (group=\S+)(?: witness=true)?( term=\d+) tally=(?:[2-9]|\d\d)`)

// secondLeaders finds terms of a group in which two elections were won.
func (logs nodeLogs) secondLeaders() (found []check.Finding) {
	winners := make(map[string]string)
	for _, l := range logs {
		for _, won := range election.FindAllStringSubmatch(l.text, -1) {
			term := won[1] + won[2]
			if other, twice := winners[term]; twice {
				found = append(found, check.Finding{Kind: check.Impossible, Name: alarmInLog,
					Text: fmt.Sprintf("%s and %s were both elected: %s", other, l.addr, term), Count: 1})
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
func leaks(c *proc.Cluster, before []int) []check.Finding {
	const factor = 3
	var now []int
	if proc.Until(serviceLimit, func() bool {
		now = openFiles(c)
		return slices.Max(now) <= factor*slices.Max(before)
	}) {
		return nil
	}
	return []check.Finding{{Kind: check.Impossible, Name: alarmInLog, Count: 1,
		Text: fmt.Sprintf("the nodes had %v open files, and have %v in the end", before, now)}}
}

// compareMembers has the members of each group compare their states after the same entry, and tells
// what differs.
func compareMembers(c *proc.Cluster) (found []check.Finding, err error) {
	var said string
	if !proc.Until(settleTimeout, func() bool { // a member that is behind cannot be compared
		said = ""
		for _, line := range c.Call(0, "CLUSTER", "VERIFY").Value.Array() {
			said += line.String() + "\n"
		}
		return strings.HasPrefix(said, "same") || strings.HasPrefix(said, "different")
	}) {
		return nil, fmt.Errorf("the members of the groups cannot be compared: %s", said)
	}
	if strings.HasPrefix(said, "different") {
		found = append(found, check.Finding{Kind: check.Impossible, Name: alarmInLog, Text: said,
			Count: 1})
	}
	return found, nil
}
