//go:build !linux

package tuning

import "time"

// workAlarm is implemented on Linux only: elsewhere wait returns at once.
type workAlarm struct{}

func newWorkAlarm() *workAlarm { return &workAlarm{} }

func (*workAlarm) close() {}

func (*workAlarm) wait(time.Duration, <-chan struct{}) {}
