package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/jepsen/workload"
	"github.com/redoubtdb/redoubt/resp/client"
)

// account is the sum of a workload, or of a run.
type account struct {
	Name string `json:"name"`

	// Operations.
	Attempted    int `json:"attempted"`
	Acknowledged int `json:"acknowledged"`
	Failed       int `json:"failed"`
	Unknown      int `json:"unknown"`
	writes       int // those with a write that were acknowledged

	// As the findings count them.
	Lost        int `json:"lost"`
	Doubled     int `json:"doubled"`
	Resurrected int `json:"resurrected"`
	Stale       int `json:"stale"`
	Impossible  int `json:"impossible"`
}

func (a *account) add(b account) {
	a.Attempted, a.Acknowledged = a.Attempted+b.Attempted, a.Acknowledged+b.Acknowledged
	a.Failed, a.Unknown = a.Failed+b.Failed, a.Unknown+b.Unknown
	a.Lost, a.Doubled = a.Lost+b.Lost, a.Doubled+b.Doubled
	a.Resurrected += b.Resurrected
	a.Stale, a.Impossible = a.Stale+b.Stale, a.Impossible+b.Impossible
}

func (a account) wrong() int {
	return a.Lost + a.Doubled + a.Resurrected + a.Stale + a.Impossible
}

// newAccount adds up a history and what was found in it.
func newAccount(name string, ops []check.Op, found []check.Finding) account {
	a := account{Name: name, Attempted: len(ops)}
	for _, o := range ops {
		switch o.Outcome {
		case client.Done:
			a.Acknowledged++
			if slices.ContainsFunc(o.Steps, func(s check.Step) bool { return s.Writes() }) {
				a.writes++
			}
		case client.Failed:
			a.Failed++
		case client.Unknown:
			a.Unknown++
		}
	}
	sum := make(map[check.Kind]int)
	for _, f := range found {
		sum[f.Kind] += f.Count
	}
	a.Lost, a.Doubled, a.Resurrected = sum[check.Lost], sum[check.Doubled], sum[check.Resurrected]
	a.Stale, a.Impossible = sum[check.Stale], sum[check.Impossible]
	return a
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
			o.Began >= took {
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

func printAccounts(out io.Writer, accounts []account) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w,
		"\t attempted\tacknowledged\tfailed\tunknown\tlost\tdoubled\t"+
			"resurrected\tstale\timpossible\t")
	for _, a := range accounts {
		fmt.Fprintf(w, "%s\t%d\t%d\t%d\t%d\t%d\t%d\t%d\t%d\t%d\t\n",
			a.Name, a.Attempted, a.Acknowledged, a.Failed, a.Unknown,
			a.Lost, a.Doubled, a.Resurrected, a.Stale, a.Impossible)
	}
	_ = w.Flush()
}

// maxPrinted is how many findings are told on a terminal; the page has more.
const maxPrinted = 5

func printFindings(out io.Writer, found []check.Finding) {
	for i, f := range found {
		if i == maxPrinted {
			fmt.Fprintf(out, "… and %d more\n", len(found)-i)
			return
		}
		fmt.Fprintf(out, "%s, %s: %s\n", f.Kind, f.Name, f.Text)
	}
}

// writeHistory writes one operation a line, in the order of their beginning.
func writeHistory(path string, ops []check.Op) error {
	slices.SortStableFunc(ops, func(a, b check.Op) int { return int(a.Began - b.Began) })
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	w := bufio.NewWriter(f)
	lines := json.NewEncoder(w)
	for _, o := range ops {
		if err := lines.Encode(o); err != nil {
			return errors.Join(err, f.Close())
		}
	}
	return errors.Join(w.Flush(), f.Close())
}

// recheck judges a history that writeHistory has written.
func recheck(path string, out io.Writer) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	var ops []check.Op
	for lines := json.NewDecoder(f); ; {
		var o check.Op
		if err := lines.Decode(&o); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return fmt.Errorf("%s: operation %d: %w", path, len(ops)+1, err)
		}
		if len(o.Steps) == 0 {
			return fmt.Errorf("%s is no history: operation %d has no steps", path, len(ops)+1)
		}
		ops = append(ops, o)
	}
	if len(ops) == 0 {
		return fmt.Errorf("%s is no history: it is empty", path)
	}
	found, err := decided(check.All(ops))
	a := newAccount("all", ops, found)
	printAccounts(out, []account{a})
	printFindings(out, found)
	if a.wrong() > 0 {
		return errWrong
	}
	if a.writes == 0 {
		return fmt.Errorf("%s has no acknowledged write, so it shows nothing", path)
	}
	return err
}
