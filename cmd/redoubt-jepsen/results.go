package main

import (
	"context"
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
	reportFile  = "report.html"
	resultsFile = "results.json"
	mutantsFile = "mutants.json"
)

// results are all that a run has shown, for programs.
type results struct {
	Date    time.Time `json:"date"`
	Args    []string  `json:"args"`              // that repeat it
	Verdict verdict   `json:"verdict"`           // of Redoubt, where there are two systems
	Problem string    `json:"problem,omitempty"` // why it is undecided
	Runs    []*result `json:"runs,omitempty"`
}

// verdict is what a run says of the store.
type verdict string

const (
	good      verdict = "good"
	wrong     verdict = "wrong"
	undecided verdict = "undecided" // the run shows nothing
)

// report writes the page and the results of a run. Its error is why the run was not a good one:
// err, or that the last of the systems has broken its promises.
func (s *settings) report(out io.Writer, err error, runs ...*result) error {
	all := results{Date: time.Now().UTC(), Args: s.again(), Verdict: good, Runs: runs}
	if err != nil {
		all.Verdict, all.Problem = undecided, err.Error()
	}
	if runs[len(runs)-1].total().wrong() > 0 {
		all.Verdict, err = wrong, errors.Join(errWrong, err)
	}
	page := filepath.Join(s.out, reportFile)
	printReport(out, page, commandLine(all.Args))
	return errors.Join(err, writePage(page, commandLine(all.Args), all.Problem, runs...),
		writeJSON(filepath.Join(s.out, resultsFile), all))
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

// again returns the arguments that make the same clients and faults. How the processes take turns
// is left to chance.
func (s *settings) again() []string {
	args := []string{s.command}
	add := func(more ...string) { args = append(args, more...) }
	if s.workloads != nil {
		add("-workload", strings.Join(s.workloads, ","))
	}
	switch {
	case s.addr != "":
		add("-addr", s.addr)
		if s.faults != nil {
			add("-faults", strings.Join(s.faults, ","))
		}
	case s.command == "mutants":
		if s.mutants != nil {
			add("-mutant", strings.Join(s.mutants, ","))
		}
	case len(s.faults) == 0:
		add("-faults", "none")
	default:
		add("-faults", strings.Join(s.faults, ","))
	}
	add("-seconds", fmt.Sprint(s.seconds), "-clients", fmt.Sprint(s.clients),
		"-rate", fmt.Sprint(s.rate), "-seed", fmt.Sprint(s.seed))
	if s.nodes() != usualMasters*usualMembers {
		add("-masters", fmt.Sprint(s.masters), "-members", fmt.Sprint(s.members))
	}
	if s.command == "test" && s.system == redis {
		add("-system", string(s.system))
	}
	if s.system == redoubt && s.command == "test" && !s.move {
		add("-move=false")
	}
	if s.system == redoubt && s.command == "test" && !s.replicas {
		add("-replicas=false")
	}
	if s.plant {
		add("-plant")
	}
	if s.named != "" {
		add("-server", s.named)
	}
	if s.next != "" {
		add("-next", s.next)
	}
	if s.proxy {
		add("-proxy")
	}
	if len(s.extra) > 0 {
		add(append([]string{"--"}, s.extra...)...)
	}
	return args
}

// commandLine is what people type.
func commandLine(args []string) string {
	text := "redoubt-jepsen"
	for _, a := range args {
		if a == "" || strings.ContainsAny(a, " \"'$*?") {
			a = "'" + strings.ReplaceAll(a, "'", `'\''`) + "'"
		}
		text += " " + a
	}
	return text
}

// repeat plays a run again whose results are in a directory.
func repeat(ctx context.Context, dir string, out, progress io.Writer) error {
	args, err := argsOf(dir)
	if err != nil {
		return err
	}
	fmt.Fprintln(progress, commandLine(args))
	return run(ctx, args, out, progress)
}

// argsOf returns the arguments of the run whose results are in a directory.
func argsOf(dir string) ([]string, error) {
	var before results
	if err := readJSON(filepath.Join(dir, resultsFile), &before); err != nil {
		return nil, err
	}
	if len(before.Args) == 0 || before.Args[0] == "repeat" {
		return nil, fmt.Errorf("%s does not say how to repeat the run", dir)
	}
	return before.Args, nil
}
