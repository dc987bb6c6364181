// Package membership holds the scenarios of nodes that join, change their role, are forgotten or
// are reset, and their votes. They are tests that run on the simulated clusters of package sim.
package membership
