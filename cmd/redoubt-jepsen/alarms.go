package main

import (
	"errors"
	"fmt"
	"os"
	"regexp"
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

// alarms searches the logs of all nodes, and tells the first alarm of each.
func alarms(c *proc.Cluster) (found []check.Finding) {
	for i := range c.Len() {
		text, err := os.ReadFile(c.Log(i))
		if err != nil {
			continue // it has never been started
		}
		if line := alarm().Find(text); line != nil {
			found = append(found, check.Finding{Kind: check.Impossible, Name: alarmInLog,
				Text: c.Addr(i) + ": " + string(line), Count: 1})
		}
	}
	return found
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
