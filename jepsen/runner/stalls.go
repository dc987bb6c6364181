package runner

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/mutant"
	"github.com/redoubtdb/redoubt/jepsen/report"
)

// The command stalls builds two random tests so that single goroutines stall in virtual time
// (package stall), and plays them in turn. It takes one processor; several may run side by side,
// with seeds that are far apart.

// stalledTest is a test that calls stall.Begin. count makes it about as long as the others.
type stalledTest struct {
	pkg, name string
	count     int
}

var stalledTests = []stalledTest{
	{"shardgroup/replica", "TestLeadersComeAndGo", 3},
	{"jepsen/sim/nemesis", "TestRandomSchedules", 1},
}

// StallOptions are the flags of the command stalls.
type StallOptions struct {
	Hours   float64
	Seed    uint64 // of the first schedule
	Dir     string // for the logs of failures
	Planted []mutant.Mutant
}

// Stalls plays each of stalledTests once, and then goes on for some hours.
func Stalls(ctx context.Context, o StallOptions, out, progress io.Writer) error {
	r, err := newStallRun(o.Dir)
	if err != nil {
		return err
	}
	defer os.RemoveAll(r.work)
	for _, t := range stalledTests {
		fmt.Fprintf(progress, "building %s with stalls; the first time that takes minutes\n", t.pkg)
		if err := r.build(t, o.Planted); err != nil {
			return err
		}
	}
	rounds := uint64(0)
	for began := time.Now(); err == nil && (rounds == 0 || time.Since(began).Hours() < o.Hours); {
		fmt.Fprintf(progress, "seed %d\n", o.Seed+rounds)
		if err = r.playRound(ctx, o.Seed+rounds, out); err == nil {
			rounds++
		}
	}
	fmt.Fprintf(out, "%d rounds, %d findings\n", rounds, r.findings)
	if r.findings > 0 {
		return errors.Join(report.ErrWrong, err)
	}
	return err
}

// stallRun is one run of the command.
type stallRun struct {
	source, work, logs string // directories
	findings           int
}

// newStallRun makes the directories. The caller removes work.
func newStallRun(logs string) (r *stallRun, err error) {
	r = new(stallRun)
	if r.source, err = mutant.Source(); err != nil {
		return nil, err
	}
	if r.logs, err = filepath.Abs(logs); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(r.logs, 0o755); err != nil {
		return nil, err
	}
	r.work, err = os.MkdirTemp("", "redoubt-jepsen")
	return r, err
}

func (r *stallRun) program(t stalledTest) string { return filepath.Join(r.work, t.name, "test") }

func (r *stallRun) build(t stalledTest, planted []mutant.Mutant) error {
	work := filepath.Dir(r.program(t))
	if err := os.Mkdir(work, 0o755); err != nil {
		return err
	}
	return mutant.BuildWithStalls(r.source, work, r.program(t), t.pkg, planted...)
}

// playRound runs each test, and keeps the output of those that do not pass.
func (r *stallRun) playRound(ctx context.Context, seed uint64, out io.Writer) error {
	for _, t := range stalledTests {
		text, err := r.command(ctx, t, seed).CombinedOutput()
		switch {
		case ctx.Err() != nil:
			return errInterrupted
		case err == nil && bytes.Contains(text, []byte("no tests to run")):
			return fmt.Errorf("%s has no %s", t.pkg, t.name)
		case err == nil:
			continue
		}
		log := filepath.Join(r.logs, fmt.Sprint(t.name, ".", seed))
		if err := os.WriteFile(log, text, 0o644); err != nil {
			return err
		}
		if exit, ok := errors.AsType[*exec.ExitError](err); !ok || !exit.Exited() {
			return fmt.Errorf("%s: %w; its output is in %s", t.name, err, log)
		}
		r.findings++
		fmt.Fprintf(out, "FAIL  %s: %s\n", t.name, log)
	}
	return nil
}

// command runs a test for one round. The user's settings for longer campaigns do not reach it.
func (r *stallRun) command(ctx context.Context, t stalledTest, seed uint64) *exec.Cmd {
	cmd := exec.CommandContext(ctx, r.program(t), "-test.run=^"+t.name+"$", "-test.cpu=1",
		"-test.timeout=20m", fmt.Sprint("-test.count=", t.count))
	cmd.Dir = filepath.Join(r.source, t.pkg)
	cmd.Env = append(os.Environ(), "REDOUBT_SCALE=0", fmt.Sprint("REDOUBT_SEED=", seed),
		"REDOUBT_LOG=")
	if t.pkg == "jepsen/sim/nemesis" { // it writes the logs of failures only
		cmd.Env = append(cmd.Env, "REDOUBT_LOG="+filepath.Join(r.logs, "nodes"))
	}
	return cmd
}
