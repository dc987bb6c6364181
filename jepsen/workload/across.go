package workload

import (
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/jepsen/check"
)

// Where there are standalone ports, the clients of those run some workloads across masters: the
// steps of a transaction have any hash tags, and the keys of one step have several. The clients of
// the cluster port use the same keys, with those operations that stay in one slot.

// acrossSuffix ends the name of a key whose further keys have other hash tags.
const acrossSuffix = ":across"

// Crossing returns the names of the workloads that go across masters on standalone ports.
func Crossing() []string {
	return slices.DeleteFunc(Names(), func(name string) bool { return !kinds()[name].crosses })
}

// Across reports whether the workload's operations go across masters.
func (w *Workload) Across() bool { return w.across }

// spread lets a workload that nobody has used yet go across masters.
func (w *Workload) spread() {
	w.across = true
	w.begin()
}

// readsAcross reports whether each of its reads uses several slots.
func (w *Workload) readsAcross() bool {
	return w.across && (w.read == check.Balances || w.read == check.GetAll)
}

// elsewhere returns the name of a key with a hash tag that is n further, if it goes across masters.
func elsewhere(key string, n int) string {
	for tag := range Tags {
		if strings.HasSuffix(key, acrossSuffix) && strings.Contains(key, Tag(tag)) {
			return strings.Replace(key, Tag(tag), Tag((tag+n)%Tags), 1)
		}
	}
	return key
}

// spans reports whether steps have keys of several hash tags.
func spans(steps []check.Step) bool {
	tag := func(s check.Step) string { return s.Key[:strings.LastIndex(s.Key, "}")] }
	return slices.ContainsFunc(steps, func(s check.Step) bool { return tag(s) != tag(steps[0]) })
}
