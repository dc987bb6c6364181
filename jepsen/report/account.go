package report

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"text/tabwriter"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/resp/client"
)

// Account is the sum of a workload, or of a run.
type Account struct {
	Name string `json:"name"`

	// Operations.
	Attempted    int `json:"attempted"`
	Acknowledged int `json:"acknowledged"`
	Failed       int `json:"failed"`
	Unknown      int `json:"unknown"`
	Writes       int `json:"-"` // those with a write that were acknowledged

	// As the findings count them.
	Lost        int `json:"lost"`
	Doubled     int `json:"doubled"`
	Resurrected int `json:"resurrected"`
	Stale       int `json:"stale"`
	Impossible  int `json:"impossible"`
}

// Add adds the operations and findings of another account.
func (a *Account) Add(b Account) {
	a.Attempted, a.Acknowledged = a.Attempted+b.Attempted, a.Acknowledged+b.Acknowledged
	a.Failed, a.Unknown = a.Failed+b.Failed, a.Unknown+b.Unknown
	a.Lost, a.Doubled = a.Lost+b.Lost, a.Doubled+b.Doubled
	a.Resurrected += b.Resurrected
	a.Stale, a.Impossible = a.Stale+b.Stale, a.Impossible+b.Impossible
}

// Wrong counts all that must not happen.
func (a Account) Wrong() int {
	return a.Lost + a.Doubled + a.Resurrected + a.Stale + a.Impossible
}

// NewAccount adds up a history and what was found in it.
func NewAccount(name string, ops []check.Op, found []check.Finding) Account {
	a := Account{Name: name, Attempted: len(ops)}
	for _, o := range ops {
		switch o.Outcome {
		case client.Done:
			a.Acknowledged++
			if slices.ContainsFunc(o.Steps, func(s check.Step) bool { return s.Writes() }) {
				a.Writes++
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

// PrintAccounts prints a table, with a row for each.
func PrintAccounts(out io.Writer, accounts []Account) {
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

// PrintFindings prints the first findings, and counts the rest.
func PrintFindings(out io.Writer, found []check.Finding) {
	for i, f := range found {
		if i == maxPrinted {
			fmt.Fprintf(out, "… and %d more\n", len(found)-i)
			return
		}
		fmt.Fprintf(out, "%s, %s: %s\n", f.Kind, f.Name, f.Text)
	}
}

// WriteHistory writes one operation a line, in the order of their beginning.
func WriteHistory(path string, ops []check.Op) error {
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

// ReadHistory reads what WriteHistory has written.
func ReadHistory(path string) ([]check.Op, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var ops []check.Op
	for lines := json.NewDecoder(f); ; {
		var o check.Op
		if err := lines.Decode(&o); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, fmt.Errorf("%s: operation %d: %w", path, len(ops)+1, err)
		}
		if len(o.Steps) == 0 {
			return nil, fmt.Errorf("%s is no history: operation %d has no steps", path, len(ops)+1)
		}
		ops = append(ops, o)
	}
	if len(ops) == 0 {
		return nil, fmt.Errorf("%s is no history: it is empty", path)
	}
	return ops, nil
}
