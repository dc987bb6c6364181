// Package failover holds the scenarios of elections, transfers of leadership, restarts and
// witnesses. They are tests that run on the simulated clusters of package sim.
package failover
