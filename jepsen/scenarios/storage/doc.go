// Package storage holds the scenarios of disks that are full, slow or lost, and losses of power.
// They are tests that run on the simulated clusters of package sim.
package storage
