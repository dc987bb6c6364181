package main

import (
	"bytes"
	"os/exec"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/tree"
	"github.com/redoubtdb/redoubt/jepsen/tier"
)

// man shows every command's description word for word, and its flags.
func TestPage(t *testing.T) {
	tier.Need(t, "groff")
	cmd := exec.Command("groff", "-man", "-Tascii", "-P-cbou", "-rLL=500n", "-rHY=0", "-ww")
	var warnings bytes.Buffer
	cmd.Stdin, cmd.Stderr = bytes.NewReader(page()), &warnings
	out, err := cmd.Output()
	if err != nil || strings.Contains(warnings.String(), "error") {
		t.Fatalf("groff: %v\n%s", err, &warnings)
	}
	words := func(text string) string { return strings.Join(strings.Fields(text), " ") }
	shown := words(string(out))
	for _, c := range tree.Root().Commands {
		if !strings.Contains(shown, words(c.Description)) {
			t.Errorf("the description of %s is missing or changed", c.Name)
		}
		for _, f := range c.VisibleFlags() {
			if !strings.Contains(shown, " --"+f.Names()[0]) {
				t.Errorf("--%s of %s is missing", f.Names()[0], c.Name)
			}
		}
	}
	if t.Failed() {
		t.Log(string(out))
	}
}
