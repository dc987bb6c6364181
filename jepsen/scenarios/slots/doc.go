// Package slots holds the scenarios of slots and their migrations. They are tests that run on the
// simulated clusters of package sim.
package slots
