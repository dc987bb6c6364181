package recovery

import (
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/slotmap"
)

const somePlan = `plan 7f3e: a new cluster of a2; a1 can return only empty
metadata: from a2, entry 912; later changes, also of users, may be lost
0-99,300: no copy survives; the slots become unassigned, and need a backup
400-499: from a2, entry 88140; later writes may be lost
no slots: no survivor has the keys; the group begins empty, and needs a backup
slots 600: their group has left the cluster; they become unassigned, and need a backup`

const someNodes = `a1 ::1:7000@17000,name master,fail - 0 0 1 disconnected 0-99 300 [5->-b1]
a2 192.0.2.1:7001@17001 myself,slave a1 0 0 1 connected
`

func TestPlan(t *testing.T) {
	p := plan(strings.Split(somePlan, "\n"))
	backup := slotmap.FormatRanges(p.needBackup())
	if p.id() != "7f3e" || !p.isForCluster() || backup != "0-99,300,600" {
		t.Errorf("id %q, for the cluster %v, backup for %s", p.id(), p.isForCluster(), backup)
	}
}

func TestPlanNamesAddresses(t *testing.T) {
	p := plan{"plan 7f3e: a new cluster of a2 a3; a1 can return only empty",
		"0-99: a2 has a copy; it is left for later: a spare node needs CLUSTER REPLICATE a1, and so on"}
	got := p.text([]access.Member{
		{ID: "a1", Addr: "x:1"}, {ID: "a2", Addr: "y:1"}, {ID: "a3", Addr: "x:1"}})
	want := "plan 7f3e: a new cluster of y:1 a3; a1 can return only empty\n" +
		"  0-99: y:1 has a copy; it is left for later: a second plan follows, on a spare node"
	if got != want {
		t.Errorf("the plan reads:\n%s", got)
	}
}

// Whatever a node answers, the slots that are read from it exist.
func FuzzAnswers(f *testing.F) {
	f.Add(somePlan)
	f.Add(someNodes)
	f.Fuzz(func(t *testing.T, text string) {
		slots := plan(strings.Split(text, "\n")).needBackup()
		all, _ := access.ParseMembers(text)
		for _, m := range all {
			slots = append(slots, m.Slots...)
		}
		for _, r := range slots {
			if r.Start > r.End || r.End >= slotmap.SlotCount {
				t.Errorf("slots %v", r)
			}
		}
	})
}
