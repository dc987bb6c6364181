// Package apps runs applications, as people write them with the client libraries that they use,
// against a cluster of real processes while its masters are killed.
//
// Each application keeps its own accounts: of what the cluster has acknowledged, and of the errors
// it was given. It works until it is told to stop, and compares its accounts with what is there.
// applications_test.go has the list of them, and tells how they and the test talk.
// standalone_test.go has those that use a standalone port or Sentinel ports instead.
package apps
