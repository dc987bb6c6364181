package health

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// docs/reference.md has the table of Rules. The test of links checks its anchors, which findings
// name too.
func TestReference(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference.md")
	if err != nil {
		t.Fatal(err)
	}
	table := "| code | verdict | meaning |\n| --- | --- | --- |\n"
	for _, r := range Rules() {
		if r.Runbook != "" {
			r.Meaning = fmt.Sprintf("[%s](runbook.md#%s)", r.Meaning, r.Runbook)
		}
		table += fmt.Sprintf("| `%s` | %d | %s |\n", r.Code, r.Level.Verdict(), r.Meaning)
	}
	if !strings.Contains(string(page), table+"\n") {
		t.Errorf("docs/reference.md should have this table:\n%s", table)
	}
}
