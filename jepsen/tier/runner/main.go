// Runner runs the tests of one tier, from the root of the repository:
//
//	go run ./jepsen/tier/runner TIER [PACKAGE...]
//
// It calls go test for each package, one more at a time than there are processors, and then for the
// tests that run alone. It ends with what the failed tests have said, the programs that are
// missing, and a line with the counts. bin/TIER.times has the tests by their time, and bin/TIER.log
// the whole output of those that failed or were skipped.
package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
)

const listFile = "jepsen/tier/tiers.txt"

// longest are begun first, so that the other packages run beside them.
var longest = []string{"jepsen/proc", "jepsen/scenarios/membership"}

func main() {
	if err := run(os.Args[1:]); err != nil {
		if !errors.Is(err, errFailed) {
			fmt.Fprintln(os.Stderr, err)
		}
		os.Exit(1)
	}
}

var errFailed = errors.New("tests have failed")

func run(args []string) error {
	if len(args) == 0 || !slices.Contains(tiers, args[0]) {
		return fmt.Errorf("usage: runner %s [PACKAGE...]", strings.Join(tiers, "|"))
	}
	name := args[0]
	entries, err := readList(listFile)
	if err != nil {
		return err
	}
	packages, err := listPackages(args[1:])
	if err != nil {
		return err
	}
	together, alone := plan(entries, name, packages)
	var sum results
	runJobs(together, runtime.GOMAXPROCS(0)+1, &sum) // the tests of processes mostly wait
	runJobs(alone, 1, &sum)
	base := filepath.Join("bin", name)
	if err := sum.save(base); err != nil {
		return err
	}
	sum.print(os.Stdout, base)
	if sum.failed > 0 {
		return errFailed
	}
	return nil
}

// listPackages returns the directories of the packages that have tests, the longest first.
func listPackages(patterns []string) ([]string, error) {
	if len(patterns) == 0 {
		patterns = []string{"./..."}
	}
	const format = `{{if or .TestGoFiles .XTestGoFiles}}` +
		`.{{slice .ImportPath (len .Module.Path)}}{{end}}`
	cmd := exec.Command("go", append([]string{"list", "-f", format}, patterns...)...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}
	packages := strings.Fields(string(out))
	for i, p := range packages {
		packages[i] = strings.TrimPrefix(p, "./")
	}
	rank := func(p string) uint { return uint(slices.Index(longest, p)) } // -1 comes last
	slices.SortStableFunc(packages, func(a, b string) int { return cmp.Compare(rank(a), rank(b)) })
	return packages, nil
}

// runJobs runs so many jobs at a time, and prints a line for each when it has ended.
func runJobs(jobs []job, atOnce int, sum *results) {
	var mu sync.Mutex // guards sum
	var running sync.WaitGroup
	places := make(chan struct{}, atOnce)
	for _, j := range jobs {
		places <- struct{}{}
		running.Go(func() {
			defer func() { <-places }()
			r := j.run(".")
			mu.Lock()
			defer mu.Unlock()
			verdict := "ok  "
			if r.failed > 0 {
				verdict = "FAIL"
			}
			fmt.Printf("%s  %-28s %4.0f s\n", verdict, j.pkg, r.seconds)
			sum.add(r)
		})
	}
	running.Wait()
}
