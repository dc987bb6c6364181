// Package data holds the scenarios of commands, scripts, expiry and clocks, as clients see them
// while the cluster changes. They are tests that run on the simulated clusters of package sim.
package data
