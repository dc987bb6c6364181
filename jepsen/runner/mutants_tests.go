package runner

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/mutant"
	"github.com/redoubtdb/redoubt/jepsen/report"
)

const (
	simulatedHours = 1 // of virtual time that the random schedules may take to notice a mistake
	testLog        = "test.log"
)

// failure matches the first line by which a test program says that it has failed, or dies.
var failure = regexp.MustCompile(`^(` + mutant.Finding + `|--- FAIL: |panic: |fatal error: )`)

// tryTest builds a mutant's test with the mistake, and runs it until it fails.
func (s *Settings) tryTest(
	ctx context.Context, source string, m mutant.Mutant, progress io.Writer,
) (found *report.Sighting, err error) {
	found = &report.Sighting{Mutant: m.Name, About: m.About, Faults: m.Faults,
		Workloads: m.Workloads, By: make(map[string]time.Duration), Page: m.Name + "/" + testLog}
	work, err := os.MkdirTemp("", "redoubt-jepsen")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(work)
	program := filepath.Join(work, "test")
	if err := mutant.BuildTests(source, work, program, m); err != nil {
		return nil, err
	}
	page := filepath.Join(s.Out, found.Page)
	if err := os.MkdirAll(filepath.Dir(page), 0o755); err != nil {
		return nil, err
	}
	log, err := os.Create(page)
	if err != nil {
		return nil, err
	}
	defer log.Close()

	playing, stop := context.WithCancel(ctx)
	defer stop()
	args := append([]string{"-test.v", "-test.run", "^" + m.Test + "$"}, m.Flags...)
	if m.Test == "TestRandomSchedules" {
		args = append(args, fmt.Sprintf("-virtual=%dh", simulatedHours))
	}
	cmd := exec.CommandContext(playing, program, args...)
	cmd.Dir = filepath.Join(source, m.Package)
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	cmd.Stderr = cmd.Stdout
	fmt.Fprintf(progress, "  %s of %s\n", m.Test, m.Package)
	began := time.Now()
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	lines := bufio.NewScanner(io.TeeReader(out, log))
	for !found.Noticed() && lines.Scan() {
		if failure.Match(lines.Bytes()) {
			found.By[m.Workloads[0]] = time.Since(began)
		}
	}
	if found.Noticed() || lines.Err() != nil { // otherwise it has come to its end
		stop()
	}
	err = cmd.Wait()
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if found.Noticed() {
		err = nil // it was stopped
	}
	return found, errors.Join(lines.Err(), err)
}
