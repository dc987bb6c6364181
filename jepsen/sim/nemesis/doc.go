// Package nemesis plays random schedules of faults on the simulated clusters of package sim, and
// checks what the clients were told. schedule.go tells how. Its tests also send administrative
// commands by chance.
package nemesis
