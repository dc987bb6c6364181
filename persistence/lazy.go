package persistence

import (
	"sync"
	"time"
)

// Under GroupOptions.NoSync the log is synced periodically if SyncEvery is set, before a segment is
// listed as closed or a snapshot is added, and at Close. So a crash of the machine can tear only
// the segment that was being written.

// periodicSync syncs a log in the background.
type periodicSync struct {
	stop chan struct{}
	wg   sync.WaitGroup
}

// startPeriodicSync calls syncLog at an interval until Close, or until it fails.
func startPeriodicSync(every time.Duration, syncLog func() error) *periodicSync {
	p := &periodicSync{stop: make(chan struct{})}
	p.wg.Go(func() { p.run(every, syncLog) })
	return p
}

func (p *periodicSync) run(every time.Duration, syncLog func() error) {
	t := time.NewTicker(every)
	defer t.Stop()
	for {
		select {
		case <-t.C:
			if syncLog() != nil { // the group is closing, or the guard has reported the failure
				return
			}
		case <-p.stop:
			return
		}
	}
}

// Close ends the syncing.
func (p *periodicSync) Close() error {
	close(p.stop)
	p.wg.Wait()
	return nil
}

// unsyncedName is a file that exists in a group's directory while its log may hold unsynced
// entries. After a crash of the machine the last segment may then have holes anywhere, so an intact
// entry after a hole does not prove damage.
const unsyncedName = "unsynced"
