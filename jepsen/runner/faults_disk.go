package runner

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// Faults that fill, stall or damage the disks of nodes, or take what was not synced.

func diskFaults() []faultKind {
	return []faultKind{
		{name: "power", traits: rare | last, need: disks, who: (*disturber).everybody,
			do: cutPower, undo: launch, hold: time.Second, proof: noProcess},
		{name: "torn", traits: rare | redoubtOnly | last, who: (*disturber).everybody,
			do: tear, undo: launch, hold: time.Second, proof: noProcess},
		{name: "disk-full", traits: rare | aimed | sparesMajority, need: disks,
			do: fill, undo: drain, hold: 5 * time.Second, proof: (*disturber).isFull},
		{name: "disk-stall", traits: rare | aimed | sparesMajority, need: disks,
			do: freeze, undo: thaw, hold: 5 * time.Second, proof: (*disturber).hangs},
		{name: "damage", traits: rare | redoubtOnly | aimed | sparesMajority | erases,
			do: damage, undo: repair, hold: 4 * time.Second, proof: noProcess},
	}
}

// diskMiB is the size of each node's disk, where nodes have disks of their own. Only what is used
// takes space.
const diskMiB = 1024

// almostFull is what a full disk still has, less than a node wants to have left.
const almostFull = 1 << 20

func fill(d *disturber, who []int) error {
	return forEach(who, func(i int) error { return d.disks[i].Fill(almostFull) })
}

func drain(d *disturber, who []int) error {
	return forEach(who, func(i int) error { return d.disks[i].Drain() })
}

func (d *disturber) isFull(i int) string {
	if free, err := d.disks[i].Free(); err != nil || free > 2*almostFull {
		return ""
	}
	return "its disk has no space left"
}

func freeze(d *disturber, who []int) error {
	return forEach(who, func(i int) error { return d.disks[i].Freeze() })
}

func thaw(d *disturber, who []int) error {
	return forEach(who, func(i int) error { return d.disks[i].Thaw() })
}

// hangs tries a write to the disk of a node, which must not end. Another process makes it, since
// this one must not write to a frozen disk (proc.Disk.Freeze).
func (d *disturber) hangs(i int) string {
	written := make(chan error, 1)
	go func() { // it ends when the disk goes on
		probe := filepath.Join(d.cluster.DataDir(i), "probe")
		written <- errors.Join(exec.Command("touch", probe).Run(), os.Remove(probe))
	}()
	select {
	case <-written:
		return ""
	case <-time.After(proofTimeout):
		return "writes to its disk do not end"
	}
}

// damage kills nodes and flips a bit in the last file of each one's log, or in its newest snapshot.
func damage(d *disturber, who []int) error {
	return errors.Join(send(syscall.SIGKILL)(d, who), forEach(who, func(i int) error {
		group := filepath.Join(d.cluster.DataDir(i), "groups/group-*")
		logs, _ := filepath.Glob(filepath.Join(group, "wal/*.wal"))
		snapshots, _ := filepath.Glob(filepath.Join(group, "snapshots/*[0-9]/dump.rdb"))
		if len(logs) == 0 {
			return errors.New("it has no log to damage")
		}
		path := logs[len(logs)-1]
		b, err := os.ReadFile(path)
		if len(snapshots) > 0 && (d.rand.IntN(2) == 0 || writtenPart(b) == 0) {
			path = slices.MaxFunc(snapshots, byAge)
			b, err = os.ReadFile(path)
		}
		if writtenPart(b) == 0 {
			return errors.Join(err, fmt.Errorf("%s has nothing to damage", path))
		}
		b[d.rand.IntN(writtenPart(b))] ^= 1 << d.rand.IntN(8)
		return os.WriteFile(path, b, 0o600)
	}))
}

// byAge orders the files of snapshots, whose directories' names end in the time.
func byAge(a, b string) int {
	return strings.Compare(a[strings.LastIndex(a, "-"):], b[strings.LastIndex(b, "-"):])
}

// writtenPart is the length of a file without the zeros at its end, which logs keep in reserve.
func writtenPart(file []byte) int { return len(bytes.TrimRight(file, "\x00")) }

// tear kills nodes, and lets each of their logs end in an append that has reached the disk in part.
// A kill alone seldom leaves one. The nodes have to start again without help.
func tear(d *disturber, who []int) error {
	return errors.Join(send(syscall.SIGKILL)(d, who), forEach(who, func(i int) (err error) {
		dirs, _ := filepath.Glob(filepath.Join(d.cluster.DataDir(i), "groups/*/wal"))
		some := false
		for _, dir := range dirs {
			if logs, _ := filepath.Glob(filepath.Join(dir, "*.wal")); len(logs) > 0 {
				torn, failed := d.tearLog(logs[len(logs)-1])
				some, err = some || torn, errors.Join(err, failed)
			}
		}
		if err == nil && !some {
			return errors.New("it has no log to tear")
		}
		return err
	}))
}

// tearLog writes the head of an entry, and up to a page of other bytes, behind the last append of a
// file. A file without entries is left alone. persistence/wal/log_end.go tells the layout: an
// append ends with a commit, whose first byte is not 0, so nothing of it is overwritten.
func (d *disturber) tearLog(path string) (torn bool, err error) {
	const header, frame, page = 32, 8, 4096
	b, err := os.ReadFile(path)
	end := (writtenPart(b) + frame - 1) / frame * frame
	if err != nil || end <= header {
		return false, err
	}
	part := slices.Clone(b[header : header+frame])
	for range d.rand.IntN(page) {
		part = append(part, byte(d.rand.Uint32()))
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return false, err
	}
	_, err = f.WriteAt(part, int64(end))
	return true, errors.Join(err, f.Close())
}

// repair starts damaged nodes again. If one refuses and asks for its data to be deleted, that is
// done.
func repair(d *disturber, who []int) error {
	return forEach(who, func(i int) error {
		err := errors.Join(launch(d, []int{i}), d.cluster.AwaitPing(i, settleTimeout))
		if err == nil || d.cluster.Running(i) {
			return err
		}
		if log := d.cluster.LogTail(i); !strings.Contains(log, "the node will rejoin") {
			return &endedError{d.cluster.Addr(i), log}
		}
		d.note("%s has noticed the damage, and begins anew", d.cluster.Addr(i))
		return errors.Join(empty(d.cluster.DataDir(i)), d.cluster.Launch(i))
	})
}

// cutPower ends all nodes at once, and takes from their disks what they have not synced.
func cutPower(d *disturber, who []int) error {
	return errors.Join(d.cluster.Pause(who...), forEach(who, func(i int) error {
		return d.cluster.CutPower(i, d.disks[i])
	}))
}
