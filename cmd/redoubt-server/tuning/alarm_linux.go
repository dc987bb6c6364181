package tuning

import (
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// workAlarm fires when this process has used a given amount of CPU time. It is a kernel timer, so
// an idle process need not wake up to poll.
type workAlarm struct{ in chan os.Signal }

func newWorkAlarm() *workAlarm {
	a := &workAlarm{in: make(chan os.Signal, 1)}
	signal.Notify(a.in, syscall.SIGVTALRM)
	return a
}

func (a *workAlarm) close() {
	_, _ = unix.Setitimer(unix.ItimerVirtual, unix.Itimerval{})
	signal.Stop(a.in)
}

// wait returns when this process has spent another used of user-mode CPU time, or at stop.
func (a *workAlarm) wait(used time.Duration, stop <-chan struct{}) {
	after := unix.Itimerval{Value: unix.NsecToTimeval(int64(used))}
	if _, err := unix.Setitimer(unix.ItimerVirtual, after); err != nil {
		return
	}
	select {
	case <-a.in:
	case <-stop:
	}
}
