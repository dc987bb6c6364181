// Package security holds the scenarios of passwords, users, certificates and hostile peers. They
// are tests that run on the simulated clusters of package sim.
package security
