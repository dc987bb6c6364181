// Package recovery holds the scenarios of what an operator does when a majority is lost, members
// are held, or old files come back. They are tests that run on the simulated clusters of package
// sim.
package recovery
