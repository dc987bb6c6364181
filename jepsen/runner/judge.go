package runner

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/jepsen/report"
	"github.com/redoubtdb/redoubt/jepsen/workload"
	"github.com/redoubtdb/redoubt/resp/client"
)

// judge makes the account, and writes the history. There may be findings already.
func (r *playedRun) judge(s *Settings, histories []*workload.History) (err error) {
	total := report.Account{Name: "all", Impossible: len(r.Findings)}
	r.histories = histories
	reads := 0
	for _, h := range histories {
		found, open := decided(h.Judge())
		err = errors.Join(err, open)
		if s.System == report.Redoubt {
			found = append(found, unanswered(h.Ops(), r.disturbed(), r.Took)...)
			found = append(found, refusedSlots(h.Ops(), r.disturbed(), r.Took)...)
		}
		if s.startsRedoubt() { // the faults of other clusters are not known
			found = append(found, r.gaps(h.Ops())...)
		}
		a := report.NewAccount(h.Workload.Name, h.Ops(), found)
		if a.Writes < leastWrites*s.Seconds {
			err = errors.Join(err,
				fmt.Errorf("%s: %d acknowledged writes show nothing", a.Name, a.Writes))
		}
		if kind := neverAcknowledged(h.Ops(), r.Took); kind != "" {
			err = errors.Join(err, fmt.Errorf("%s: no %s was ever acknowledged", a.Name, kind))
		}
		single, byReplicas := singleReads(a.Name, h.Ops(), r.Took)
		reads, r.ByReplicas = reads+single, r.ByReplicas+byReplicas
		total.Add(a)
		r.Accounts, r.Findings = append(r.Accounts, a), append(r.Findings, found...)
		r.Ops = append(r.Ops, h.Ops()...)
	}
	r.Accounts = append(r.Accounts, total)
	if s.Replicas && reads >= leastReads*s.Masters && r.ByReplicas == 0 {
		err = errors.Join(err, fmt.Errorf("none of %d reads was answered by a replica", reads))
	}
	r.Pause = longestPause(r.Ops, r.Took)
	return errors.Join(err, report.WriteHistory(filepath.Join(s.Out, r.HistoryFile()), r.Ops))
}

// decided makes an error of what a checker could not judge: the store is not to blame for it.
func decided(all []check.Finding) (found []check.Finding, err error) {
	for _, f := range all {
		if f.Name == check.Undecided {
			err = errors.Join(err, errors.New(f.Text))
		} else {
			found = append(found, f)
		}
	}
	return found, err
}

// leastTries is how often something has to be tried in vain before that says anything.
const leastTries = 20

// neverAcknowledged names a kind of operation that clients tried in vain for as long as they
// worked, "" if there is none. Other kinds may have made the minimum rate all the same.
func neverAcknowledged(ops []check.Op, took time.Duration) string {
	tried, done := make(map[string]int), make(map[string]bool)
	for _, o := range ops {
		kind := string(o.Steps[0].Do)
		if len(o.Steps) > 1 {
			kind = "transaction"
		}
		if o.Began < took {
			tried[kind]++
			done[kind] = done[kind] || o.Outcome == client.Done
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(tried)) {
		if tried[kind] >= leastTries && !done[kind] {
			return kind
		}
	}
	return ""
}

// leastReads is how many single reads for each master show that replicas answer none. Some 17 of
// them are sent to a replica of their key, so chance explains that in one run of ten million.
const leastReads = 100

// singleReads counts the reads of a workload that may be sent to any node, and those that a replica
// has answered.
func singleReads(name string, ops []check.Op, took time.Duration) (all, byReplicas int) {
	if workload.UsesLibrary(name) { // the library asks only masters
		return 0, 0
	}
	for _, o := range ops {
		s := o.Steps[0]
		if len(o.Steps) > 1 || s.Writes() || s.Do == check.Hear || o.Outcome != client.Done ||
			o.Began >= took || o.Standalone {
			continue
		}
		if all++; s.ByReplica {
			byReplicas++
		}
	}
	return all, byReplicas
}

// tagOf returns the hash tag of an operation's keys, without the braces.
func tagOf(o check.Op) string {
	_, rest, _ := strings.Cut(o.Steps[0].Key, "{")
	tag, _, _ := strings.Cut(rest, "}")
	return tag
}

// longestPause is the longest time for which no operation was acknowledged on the keys of some hash
// tag, while clients worked. Messages do not count: any node takes them.
func longestPause(ops []check.Op, took time.Duration) (longest time.Duration) {
	ends := make(map[string][]time.Duration)
	for _, o := range ops {
		tag := tagOf(o)
		messages := o.Steps[0].Do == check.Publish || o.Steps[0].Do == check.Hear
		switch {
		case messages || o.Began >= took:
		case o.Outcome == client.Done && o.Ended < took:
			ends[tag] = append(ends[tag], o.Ended)
		case ends[tag] == nil: // a tag counts even if nothing is ever acknowledged
			ends[tag] = []time.Duration{0}
		}
	}
	for _, times := range ends {
		slices.Sort(times)
		last := time.Duration(0)
		for _, t := range append(times, took) {
			longest, last = max(longest, t-last), t
		}
	}
	return longest
}

// Recheck judges a history that a run has written.
func Recheck(path string, out io.Writer) error {
	ops, err := report.ReadHistory(path)
	if err != nil {
		return err
	}
	found, err := decided(check.All(ops))
	a := report.NewAccount("all", ops, found)
	report.PrintAccounts(out, []report.Account{a})
	report.PrintFindings(out, found)
	if a.Wrong() > 0 {
		return report.ErrWrong
	}
	if a.Writes == 0 {
		return fmt.Errorf("%s has no acknowledged write, so it shows nothing", path)
	}
	return err
}
