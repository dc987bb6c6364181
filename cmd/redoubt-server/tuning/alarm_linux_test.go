package tuning

import (
	"strings"
	"testing"
	"time"
)

// The alarm comes when the process works, and not before.
func TestWorkAlarm(t *testing.T) {
	a := newWorkAlarm()
	defer a.close()
	rung := make(chan struct{})
	go func() {
		a.wait(20*time.Millisecond, nil)
		close(rung)
	}()
	before := processorTime()
	for i := 0; ; i++ {
		select {
		case <-rung:
			if used := processorTime() - before; used < 10*time.Millisecond {
				t.Errorf("it came after %v of work", used)
			}
			return
		default:
			_ = strings.Repeat("work", i%9)
		}
		if processorTime()-before > 10*time.Second {
			t.Fatal("it never came")
		}
	}
}

func TestWorkAlarmStops(t *testing.T) {
	a := newWorkAlarm()
	defer a.close()
	stop := make(chan struct{})
	close(stop)
	a.wait(time.Hour, stop)
}
