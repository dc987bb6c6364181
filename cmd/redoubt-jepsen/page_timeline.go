package main

import (
	"slices"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
)

// Below each finding the page has a time line: what clients did with its keys around then, one
// operation a row. The bars show which operations overlapped, and not how long they took: most take
// a millisecond, and lie a hundred apart.

// timelineAround is how many operations a time line has before a finding, and how many after it.
const timelineAround = 6

// bar is an operation in a time line.
type bar struct {
	check.Op
	Left, Width int  // in percent
	Named       bool // the finding tells of it
}

// timeline makes that of a finding, nil if it names no key. ops are in the order of their
// beginning.
func timeline(f check.Finding, ops []check.Op) (bars []bar) {
	words := make(map[string]bool)
	for word := range strings.FieldsSeq(f.Text) {
		words[strings.TrimRight(word, ".,:;")] = true
	}
	ops = slices.DeleteFunc(slices.Clone(ops), func(o check.Op) bool {
		return !slices.ContainsFunc(o.Steps, func(s check.Step) bool { return words[s.Key] })
	})
	at, _ := slices.BinarySearchFunc(ops, f.At,
		func(o check.Op, t time.Duration) int { return int(o.Began - t) })
	var moments []time.Duration
	for i, o := range ops {
		named := strings.Contains(f.Text, o.String())
		if named || at-timelineAround <= i && i < at+timelineAround {
			bars, moments = append(bars, bar{Op: o, Named: named}), append(moments, o.Began, o.Ended)
		}
	}
	slices.Sort(moments)
	percent := func(t time.Duration) int { return 100 * slices.Index(moments, t) / (len(moments) - 1) }
	for i, b := range bars {
		bars[i].Left, bars[i].Width = percent(b.Began), percent(b.Ended)-percent(b.Began)
	}
	return bars
}
