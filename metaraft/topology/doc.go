// Package topology is the cluster as one node knows it. It runs no member of any group.
//
//   - Topology has the newest map, and passes changes to the metadata group (topology.go).
//   - Addresses knows where this node and its peers are reached (addresses.go, own_host.go), who
//     else answers at their addresses (displaced.go), and when they see its stamp (stamps.go).
//
// Invariant: within one cluster only committed maps are shown, and none after a newer one.
package topology
