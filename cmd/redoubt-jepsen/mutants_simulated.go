package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/mutant"
)

const (
	simulatedHours = 1 // of virtual time that a simulation may take to notice a mistake
	simulationLog  = "simulation.log"
)

// simulate plays the random schedules of jepsen/sim, or the test that the mutant's flags name,
// built with a mistake, until one fails.
func (s *settings) simulate(
	ctx context.Context, source string, m mutant.Mutant, progress io.Writer,
) (found *sighting, err error) {
	found = &sighting{Mutant: m.Name, About: m.About, Faults: m.Faults, Workloads: m.Workloads,
		By: make(map[string]time.Duration), Page: m.Name + "/" + simulationLog}
	work, err := os.MkdirTemp("", "redoubt-jepsen")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(work)
	program := filepath.Join(work, "simulation")
	if err := mutant.BuildSimulation(source, work, program, m); err != nil {
		return nil, err
	}
	page := filepath.Join(s.out, found.Page)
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
	args := append([]string{"-test.v", "-test.run", "^TestRandomSchedules$"}, m.Flags...)
	cmd := exec.CommandContext(playing, program, args...)
	cmd.Dir = filepath.Join(source, "jepsen", "sim")
	cmd.Env = append(os.Environ(), "SIM_VIRTUAL="+strconv.Itoa(simulatedHours))
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	cmd.Stderr = cmd.Stdout
	fmt.Fprintln(progress, "  in virtual time")
	began := time.Now()
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	lines := bufio.NewScanner(io.TeeReader(out, log))
	for !found.Noticed() && lines.Scan() {
		if text := lines.Text(); strings.HasPrefix(text, mutant.Finding) ||
			strings.HasPrefix(text, "--- FAIL: ") {
			found.By[mutant.Simulation] = time.Since(began)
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
