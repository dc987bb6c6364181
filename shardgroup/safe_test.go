package shardgroup

import (
	"strconv"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// A witness may drop what a tick has called safe, so a data member that gets its vote must have all
// of it: the two could be the majority that is left.
func TestVoterHasWhatIsSafe(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		witness := slotmap.Node{ID: "w", Incarnation: "1"}
		fresh := slotmap.Node{ID: "c", Incarnation: "1"}
		for _, c := range []slotmap.Change{
			slotmap.AddNode(witness, slotmap.Group{ID: "of w"}, nil, 0, 0),
			slotmap.SetWitness(testGroup, witness.ID),
			slotmap.AddNode(fresh, slotmap.Group{ID: "of c"}, nil, 0, 0),
			slotmap.MoveNode(fresh.ID, testGroup),
		} {
			if _, err := g.Change(t.Context(), c); err != nil {
				t.Fatal(err)
			}
		}
		l := g.leader()
		// it lags, by fewer entries than keep it from voting
		g.net.Delay(string(l.node), "c", 100*time.Millisecond)
		g.open("c", false)
		for i, since := 0, 0; since < 1000; i++ {
			if _, err := g.doOn(l, "SET k "+strconv.Itoa(i)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Millisecond)
			if c, _ := l.replica.Configuration().Find("c:1"); !c.Voter {
				if i > 60_000 {
					t.Fatal("it never gets a vote")
				}
				continue
			}
			since++
			if has, safe := l.replica.Matched("c:1"), l.Machine().SafeIndex(); has < safe {
				t.Fatalf("it votes and is known to have %d entries; a tick says that all have %d",
					has, safe)
			}
		}
	})
}

// The safe index does not advance with a member that does not run.
func TestDurableIndexOfOthers(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		a, b := g.members[0], g.members[1]
		durable := func() uint64 { return a.truncation.durableOnAll(t.Context(), []string{"b:1"}) }
		g.until("the member counts", func() bool { return durable() == a.replica.LastIndex() })
		b.unhandle()
		if index := durable(); index != 0 {
			t.Errorf("%d entries count as durable on a member that does not run", index)
		}
	})
}

// As after a TAKEOVER, the leader is alone in the configuration, and has yet to add the map's other
// data member. The safe index waits for that one, so a witness keeps the keys for it.
func TestSafeIndexWaitsForTheMapsMembers(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		const size = 3 << 20
		a := g.members[0]
		g.writeLong("SET key", size)
		g.compactAfterWrite(a)
		g.fill(1)
		w := g.placeWitness("w", joinAlone("b"), slotmap.MoveNode("b", testGroup))
		g.limitDisk(w, size*3/2)
		g.until("the witness has a snapshot", func() bool { return w.replica.SnapshotIndex() > 0 })
		if safe, keys := a.Machine().SafeIndex(), w.replica.SnapshotBytes(); safe > 0 || keys < size {
			t.Fatalf("the safe index is %d; the witness has %d bytes of keys", safe, keys)
		}
	})
}

// The only voting replica is forgotten while its replacement is down, and the witness moves. The
// two witnesses must never be a majority: neither need have the keys.
func TestEveryMajorityHasADataMember(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		a := g.members[0]
		g.addWitness()
		g.placeWitness("v", joinAlone("c"), slotmap.MoveNode("c", testGroup), slotmap.SetLeaving("b"))
		g.until("the replica is out", func() bool { return a.replica.HasLeft("b:1") })
		if voters := a.replica.Configuration().VoterIDs(); len(voters) != 2 {
			t.Fatalf("the voters are %v", voters)
		}
		g.fill(1)
	})
}
