// Package process is what all parts of a node share: what it takes from the world around it, its
// configuration and time-outs, its goroutines, and its end. It knows nothing of clusters.
//
// The control plane is built on it in layers, each of which imports only those before it: identity,
// topology, agent, membership, recovery. cmd/redoubt-server/node wires them.
package process
