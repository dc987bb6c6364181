// Package network holds the scenarios of new addresses, and links that are cut or slow. They are
// tests that run on the simulated clusters of package sim.
package network
