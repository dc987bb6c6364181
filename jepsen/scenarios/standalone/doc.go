// Package standalone holds the scenarios of the standalone port, on which each node is one Redis
// for clients that know nothing of clusters. They are tests that run on the simulated clusters of
// package sim. The words that they share are in vocabulary_test.go.
package standalone
