// Package cross holds the scenarios in which batches across groups meet faults. They are tests that
// run on the simulated clusters of package sim, while the workloads of redoubt-jepsen use both
// ports. Package shardgroup/cross tells the steps of a batch.
package cross
