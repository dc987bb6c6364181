package runner

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/resp/client"
)

// Faults that kill, stop and restart the processes of nodes.

func processFaults() []faultKind {
	kill, resume := send(syscall.SIGKILL), send(syscall.SIGCONT)
	return []faultKind{
		{name: "kill", traits: aimed | sparesMajority,
			do: kill, undo: launch, hold: 4 * time.Second, proof: noProcess},
		{name: "kill-often", traits: rare | aimed | first,
			do: often(kill, launch), undo: launch, proof: noProcess},
		{name: "kill-most", traits: rare | last, who: (*disturber).justOverHalf,
			do: kill, undo: launch, hold: 4 * time.Second, proof: noProcess},
		{name: "kill-all", traits: last, who: (*disturber).everybody,
			do: kill, undo: launch, hold: time.Second, proof: noProcess},
		{name: "wipe", traits: aimed | sparesMajority | erases,
			do: wipe, undo: launch, hold: 4 * time.Second, proof: isWiped},
		{name: "pause", traits: aimed | sparesMajority,
			do: pause, undo: resume, hold: 5 * time.Second, proof: (*disturber).isSilent},
		{name: "pause-often", traits: rare | aimed | first,
			do: often(pause, resume), undo: resume, proof: (*disturber).isSilent},
		{name: "upgrade", traits: rare | redoubtOnly | first | last, who: (*disturber).everybody,
			do: upgrade, undo: nothing, proof: (*disturber).runsAgain},
	}
}

// send sends a signal to nodes.
func send(s syscall.Signal) action {
	return func(d *disturber, who []int) error {
		return forEach(who, func(i int) error { return d.cluster.Signal(i, s) })
	}
}

// launch starts nodes that do not run; where faults happen together somebody else may have.
func launch(d *disturber, who []int) error {
	return forEach(who, func(i int) error {
		if d.cluster.Running(i) {
			return nil
		}
		return d.cluster.Launch(i)
	})
}

// noProcess is the proof that a node was killed.
func noProcess(d *disturber, i int) string {
	if d.cluster.Running(i) {
		return ""
	}
	return "no process is left"
}

// pause stops the processes of nodes.
func pause(d *disturber, who []int) error {
	d.paused = append(d.paused, who...)
	return send(syscall.SIGSTOP)(d, who)
}

// isSilent pings a stopped node until a PING times out; the kernel still accepts connections for
// it. SIGSTOP does not act at once: the thread that gets it may be waiting for the disk.
func (d *disturber) isSilent(i int) string {
	if !proc.Until(settleTimeout, func() bool {
		conn, err := client.Open(context.Background(), proc.Dial, d.cluster.Addr(i), proofTimeout)
		if err == nil {
			err = conn.Do("PING").Err
			conn.Close()
		}
		var late net.Error
		return errors.As(err, &late) && late.Timeout()
	}) {
		return ""
	}
	return "its process does not answer"
}

// wipe kills nodes and deletes all but what tells them which cluster they are in.
func wipe(d *disturber, who []int) error {
	return errors.Join(send(syscall.SIGKILL)(d, who), forEach(who, func(i int) error {
		ofRedis := filepath.Join(filepath.Dir(d.cluster.ConfigFile(i)), "appendonlydir")
		return errors.Join(empty(d.cluster.DataDir(i)), empty(ofRedis))
	}))
}

// isWiped looks into the node's directory.
func isWiped(d *disturber, i int) string {
	if left, _ := os.ReadDir(d.cluster.DataDir(i)); len(left) > 0 || d.cluster.Running(i) {
		return ""
	}
	return "neither a process nor data are left"
}

// empty removes all that is in a directory. The directory stays, since it may be a mount point.
func empty(dir string) (err error) {
	inside, _ := filepath.Glob(filepath.Join(dir, "*"))
	for _, path := range inside {
		err = errors.Join(err, os.RemoveAll(path))
	}
	return err
}

// upgrade has all nodes end in order and start again, one after the other, with the next program.
func upgrade(d *disturber, who []int) error {
	d.cluster.Use(d.next)
	return forEach(who, func(i int) error {
		return errors.Join(d.cluster.Signal(i, syscall.SIGTERM), d.cluster.Start(i),
			d.cluster.Settle(settleTimeout))
	})
}

// runsAgain is the proof of upgrade, which has waited for the end of each node.
func (d *disturber) runsAgain(i int) string {
	if !d.cluster.Running(i) {
		return ""
	}
	return "all have ended and run again, one after the other"
}
