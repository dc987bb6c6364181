package proc

import (
	"strings"
	"testing"
)

// The account of a collection notices each way in which it can be wrong.
func TestCollectionsAreCompared(t *testing.T) {
	list := &collection{
		valueType: valueType{ordered: true},
		acked:     []entry{{"a", "1"}, {"b", "2"}}, unknown: map[string]bool{"u": true},
	}
	hash := &collection{acked: []entry{{"a", "1"}, {"b", "1"}}, unknown: list.unknown}
	for _, c := range []struct {
		account *collection
		found   []entry
		want    string
	}{
		{list, []entry{{"a", "1"}, {"b", "2"}}, ""},
		{list, []entry{{"a", "1"}, {"b", "2"}, {"u", "3"}}, ""},
		{list, []entry{{"a", "1"}}, "b was acknowledged and is lost"},
		{list, []entry{{"b", "1"}, {"a", "2"}}, "b stands before"},
		{list, []entry{{"a", "1"}, {"u", "2"}, {"b", "3"}}, "b was answered with 2"},
		{list, []entry{{"a", "1"}, {"b", "2"}, {"u", "3"}, {"u", "4"}}, "u was added more"},
		{list, []entry{{"a", "1"}, {"b", "2"}, {"x", "3"}}, "x was refused"},
		{hash, []entry{{"b", "1"}, {"a", "1"}}, ""},
		{hash, []entry{{"a", "1"}, {"b", "1"}, {"u", "2"}}, "u was added more"},
	} {
		got := strings.Join(c.account.compare(c.found), "\n")
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%v: %q, want %q", c.found, got, c.want)
		}
	}
}
