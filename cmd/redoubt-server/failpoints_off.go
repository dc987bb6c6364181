//go:build !failpoints

package main

import "github.com/redoubtdb/redoubt/cmd/redoubt-server/node"

// withFailpoints adds nothing in an ordinary build: see failpoints.go.
func withFailpoints(deps node.Deps, _ int) node.Deps { return deps }
