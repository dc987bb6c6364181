package main

import (
	"bytes"
	"os"
	"runtime/debug"

	"github.com/redoubtdb/redoubt/resp/server/config"
)

// plantedVariable names an environment variable of tests: where DEBUG is allowed, the process
// overflows its stack whenever it applies an entry that contains the variable's text.
const plantedVariable = "REDOUBT_TEST_DEADLY_ENTRY"

// planted returns what is called before each entry, nil outside of such tests.
func planted(cfg *config.Config) func(entry []byte) {
	text := os.Getenv(plantedVariable)
	if text == "" || !cfg.Security.DebugCommand.Allows(true) {
		return nil
	}
	return func(entry []byte) {
		if bytes.Contains(entry, []byte(text)) {
			debug.SetMaxStack(1 << 20)
			var deeper func(n int) int
			deeper = func(n int) int { return deeper(n+1) + n }
			os.Exit(deeper(0)) // deeper never returns
		}
	}
}
