// Package deploy holds the tests of what is in deploy/ and docs/install.md, and of the walk with
// which docs/operations.md opens, and its recipes.
//
// Their machines and containers are sets of namespaces, each with an address of proc.Machines and a
// root that is an overlay over this machine's. So a test installs the .deb with dpkg and starts its
// units with the real systemd, and nothing of that is left afterwards. No container engine is used:
// the tests read the Dockerfile, the compose file and the manifests, and do what these say.
//
// They need Linux and root, and are skipped without. The recipes need no root: they run as plain
// processes, with the package's files in a directory of the test.
package deploy
