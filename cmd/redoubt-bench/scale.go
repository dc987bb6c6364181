package main

// Whether time and memory grow in proportion to the data. One master is filled with the usual
// number of keys, takes a snapshot (SAVE), is killed and restarted from it, and gets a replica;
// then a fresh one does the same with ten times as many. The settings are the defaults, so the
// load includes the snapshots that it causes. Processor time and peak memory (VmHWM of /proc) are
// those of one process during one step: the master's, and in the last step the replica's.

import (
	"context"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

const (
	scaleKeys       = 1_000_000
	scaleFactor     = 10
	scaleValueBytes = 200
)

// scaleStep is one thing that is timed.
type scaleStep struct {
	title string
	node  int // whose process is watched
	run   func(*servers, context.Context) error
}

func scaleSteps() []scaleStep {
	return []scaleStep{
		{"loading", 0, (*servers).loadKeys}, {"a snapshot", 0, (*servers).save},
		{"a restart", 0, (*servers).restartMaster}, {"a new replica", 1, (*servers).addReplica},
	}
}

// scaling prints a table for each build.
func (b *bench) scaling(ctx context.Context) error {
	usual := b.scaled(scaleKeys, 1)
	for _, sys := range b.systems {
		c := compare(sys.name, twoDigits)
		for _, keys := range []int{usual, scaleFactor * usual} {
			if err := b.with(ctx, sys, shape{masters: 2, empty: 1}, func(v *servers) error {
				v.keys = keys
				return b.runScaleSteps(ctx, v, c)
			}); err != nil {
				return err
			}
		}
		if err := b.printTable(transposed(c.table())); err != nil {
			return err
		}
	}
	return nil
}

func (b *bench) runScaleSteps(ctx context.Context, v *servers, c *comparison) error {
	size := thousands(v.keys) + " keys"
	for _, step := range scaleSteps() {
		seconds, cpu, peak, err := step.measure(ctx, v)
		if err != nil {
			return fmt.Errorf("%s with %s: %w", step.title, size, err)
		}
		c.add(size, step.title+", s", seconds)
		c.add(size, step.title+", CPU s", cpu)
		c.add(size, step.title+", peak GB", float64(peak)/1e9)
		b.note("%s, %s: %.1f s, %d MiB", size, step.title, seconds, peak>>20)
	}
	return nil
}

func (s scaleStep) measure(
	ctx context.Context, v *servers,
) (seconds, cpu float64, peak int64, err error) {
	pid := v.Pid(s.node)
	const resetPeak = "5" // see proc_pid_clear_refs(5)
	if err := os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte(resetPeak), 0); err != nil {
		return 0, 0, 0, err
	}
	began, cpuBefore := time.Now(), cpuSecondsOf(pid)
	if err := s.run(v, ctx); err != nil {
		return 0, 0, 0, err
	}
	if seconds = time.Since(began).Seconds(); v.Pid(s.node) != pid {
		pid, cpuBefore = v.Pid(s.node), 0
	}
	peak, err = statusBytes(pid, "VmHWM")
	return seconds, cpuSecondsOf(pid) - cpuBefore, peak, err
}

func (v *servers) loadKeys(ctx context.Context) error {
	set := client.AppendCommand(nil, "SET", keyName(0), strings.Repeat("x", scaleValueBytes))
	return v.fillWith(ctx, v.keys, numbered(set))
}

func (v *servers) save(ctx context.Context) error { return v.last(ctx, 0, []string{"SAVE"}).Err }

func (v *servers) restartMaster(ctx context.Context) error {
	if err := v.Signal(0, syscall.SIGKILL); err != nil {
		return err
	}
	if err := v.Launch(0); err != nil {
		return err
	}
	return v.awaitKeys(ctx, 0)
}

// addReplica makes the master without slots a replica of the other.
func (v *servers) addReplica(ctx context.Context) error {
	master, err := v.ask(0, "CLUSTER", "MYID")
	if err != nil {
		return err
	}
	replicate := func() error { return v.Call(1, "CLUSTER", "REPLICATE", master).Err }
	if err := v.await(ctx, 1, replicate); err != nil {
		return err
	}
	return v.awaitKeys(ctx, 1)
}

// awaitKeys waits until a node serves the last key. Its read covers all acknowledged writes.
func (v *servers) awaitKeys(ctx context.Context, i int) error {
	return v.awaitWithin(ctx, i, restartTimeout, pollInterval, func() error {
		r := v.last(ctx, i, []string{"READONLY"}, []string{"STRLEN", keyName(v.keys - 1)})
		if r.Err == nil && r.Value.Integer() != scaleValueBytes {
			return fmt.Errorf("the last key has %d bytes", r.Value.Integer())
		}
		return r.Err
	})
}
