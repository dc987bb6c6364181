package target

import (
	"fmt"
	"testing"

	"github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Only answers which say that a command did not run, or may not have, let it be sent again.
func TestJudge(t *testing.T) {
	for text, want := range map[string]string{
		"OK":                              "false false",
		"BUSYKEY Target key name already": "false false",
		"OOM command not allowed":         "false false",
		"MISCONF Errors writing":          "false false",
		"MOVED 1 127.0.0.1:7000":          "true false",
		"TRYAGAIN":                        "true false",
		"NOTRUN this command":             "true false",
		"CLUSTERDOWN The cluster is down": "true false",
		"READONLY You can't write":        "true false",
		"INDETERMINATE the write may":     "true true",
	} {
		v := resp.ErrorValue(fmt.Errorf("%s", text))
		if text == "OK" {
			v = resp.SimpleStringValue(text)
		}
		again, unsure := Judge(v)
		if got := fmt.Sprint(again, unsure); got != want {
			t.Errorf("%s: %s, want %s", text, got, want)
		}
	}
}

func TestPartsAreInTheSlotOfTheirKey(t *testing.T) {
	for _, key := range []string{"a", "", "{tag}x", "}{", "{}", "x{y}z"} {
		name := PartsNames([]byte(key))[0]
		if slotmap.KeySlot(name) != slotmap.KeySlot([]byte(key)) {
			t.Errorf("%q: %s", key, name)
		}
	}
}
