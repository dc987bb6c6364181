// Package backup holds the scenarios of CLUSTER BACKUP: that it is one moment while the cluster
// changes, how long it pauses writes, and what it refuses. They are tests that run on the simulated
// clusters of package sim.
package backup
