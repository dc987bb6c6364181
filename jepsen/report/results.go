package report

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// Names of files in the directory of a run. The histories stand beside them.
const (
	PageFile    = "report.html"
	resultsFile = "results.json"
	mutantsFile = "mutants.json"
)

// ErrWrong is returned when clients were told what cannot be; the details are printed by then.
var ErrWrong = errors.New("the store has broken its promises")

// results are all that a run has shown, for programs.
type results struct {
	Date    time.Time `json:"date"`
	Args    []string  `json:"args"`              // that repeat it
	Verdict verdict   `json:"verdict"`           // of Redoubt, where there are two systems
	Problem string    `json:"problem,omitempty"` // why it is undecided
	Runs    []*Result `json:"runs,omitempty"`
}

// verdict is what a run says of the store.
type verdict string

const (
	good      verdict = "good"
	wrong     verdict = "wrong"
	undecided verdict = "undecided" // the run shows nothing
)

// Write writes the page and the results of a run into a directory; args repeat the run. Its
// error is why the run was not a good one: err, or that the last of the systems has broken its
// promises.
func Write(out io.Writer, dir string, args []string, err error, runs ...*Result) error {
	all := results{Date: time.Now().UTC(), Args: args, Verdict: good, Runs: runs}
	if err != nil {
		all.Verdict, all.Problem = undecided, err.Error()
	}
	if runs[len(runs)-1].Total().Wrong() > 0 {
		all.Verdict, err = wrong, errors.Join(ErrWrong, err)
	}
	page := filepath.Join(dir, PageFile)
	printReport(out, page, CommandLine(all.Args))
	return errors.Join(err, WritePage(page, CommandLine(all.Args), all.Problem, runs...),
		writeJSON(filepath.Join(dir, resultsFile), all))
}

// printReport says where the page is and how to repeat the run. It names this program as it was
// called, since that is seldom in the PATH.
func printReport(out io.Writer, page, command string) {
	command = strings.Replace(command, "redoubt-jepsen", os.Args[0], 1)
	fmt.Fprintf(out, "\nreport   %s\nrepeat   %s\n", page, command)
}

// writeJSON writes a value for programs to read.
func writeJSON(path string, v any) error {
	text, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(text, '\n'), 0o644)
}

func readJSON(path string, v any) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, v); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// CommandLine is what people type.
func CommandLine(args []string) string {
	text := "redoubt-jepsen"
	for _, a := range args {
		if a == "" || strings.ContainsAny(a, " \"'$*?") {
			a = "'" + strings.ReplaceAll(a, "'", `'\''`) + "'"
		}
		text += " " + a
	}
	return text
}

// ArgsOf returns the arguments of the run whose results are in a directory.
func ArgsOf(dir string) ([]string, error) {
	var before results
	if err := readJSON(filepath.Join(dir, resultsFile), &before); err != nil {
		return nil, err
	}
	if len(before.Args) == 0 || before.Args[0] == "repeat" {
		return nil, fmt.Errorf("%s does not say how to repeat the run", dir)
	}
	return before.Args, nil
}
