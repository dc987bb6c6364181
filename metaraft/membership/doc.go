// Package membership is how a node comes into a cluster and leaves it. It decides and asks; package
// agent opens and removes the stores.
//
//   - CLUSTER MEET: join.go tells the story, which meet.go and admit.go complete.
//   - CLUSTER FORGET and RESET: forget.go, reset.go.
//   - A node that has lost its data comes back: rejoin.go.
//   - A node gets the maps that its log does not bring it: newer_maps.go.
//   - Who may speak on the bus: protect.go.
//
// Invariants: clusters are never merged, and a node whose disk was lost never speaks under its old
// incarnation.
package membership
