package keyspace

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// zsetModel is a sorted set as simple as it can be: a slice in order.
type zsetModel []scored

func (m *zsetModel) set(member string, score float64) {
	m.remove(member)
	at, _ := slices.BinarySearchFunc(*m, scored{member, score}, scored.compare)
	*m = slices.Insert(*m, at, scored{member, score})
}

func (m *zsetModel) remove(member string) {
	*m = slices.DeleteFunc(*m, func(s scored) bool { return s.member == member })
}

// checkZSet compares everything that can be observed but the order of elements.
func checkZSet(t interface{ Fatalf(string, ...any) }, z *ZSet, m zsetModel) {
	if z.Len() != len(m) {
		t.Fatalf("%d members, want %d", z.Len(), len(m))
	}
	var up, down []scored
	collect := func(to *[]scored) func([]byte, float64) bool {
		return func(member []byte, score float64) bool {
			*to = append(*to, scored{string(member), score})
			return true
		}
	}
	z.Range(0, z.Len(), collect(&up))
	z.RangeBack(0, z.Len(), collect(&down))
	slices.Reverse(down)
	if !slices.Equal(up, m) || !slices.Equal(down, m) {
		t.Fatalf("upwards %v\ndownwards %v\nwant %v", up, down, m)
	}
	for want, s := range m {
		rank, score, ok := z.Rank([]byte(s.member))
		again, found := z.Score([]byte(s.member))
		if !ok || rank != want || score != s.score || !found || again != score {
			t.Fatalf("%v has rank %d and score %v, want rank %d", s, rank, score, want)
		}
	}
	from, to := len(m)/3, len(m)/3*2
	up, down = nil, nil
	z.Range(from, to, collect(&up))
	z.RangeBack(from, to, collect(&down))
	slices.Reverse(down)
	if !slices.Equal(up, m[from:to]) || !slices.Equal(down, m[from:to]) {
		t.Fatalf("ranks %d to %d: %v, %v, want %v", from, to, up, down, m[from:to])
	}
	if len(m) > 0 {
		pivot := m[from].score
		want := slices.IndexFunc(m, func(s scored) bool { return s.score >= pivot })
		got := z.Search(func(_ []byte, score float64) bool { return score >= pivot })
		if got != want || z.RankOf(pivot, false) != want {
			t.Fatalf("score %v begins at rank %d and %d, want %d", pivot, got, z.RankOf(pivot, false), want)
		}
		end := slices.IndexFunc(m, func(s scored) bool { return s.score > pivot })
		if end < 0 {
			end = len(m)
		}
		if got := z.RankOf(pivot, true); got != end {
			t.Fatalf("score %v ends before rank %d, want %d", pivot, got, end)
		}
	}
}

// TestZSetAgainstModel compares a sorted set with a slice, and its clones with what they were
// cloned from.
func TestZSetAgainstModel(t *testing.T) {
	type pair struct {
		z *ZSet
		m zsetModel
	}
	rapid.Check(t, func(t *rapid.T) {
		now := pair{z: NewZSet()}
		var clones []pair
		members := rapid.SampledFrom([]int{30, 400, 5000}).Draw(t, "members")
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			do := rapid.SampledFrom([]string{
				"set", "set", "ascending", "remove", "range", "clone", "long",
			}).Draw(t, "do")
			rng := rand.New(rand.NewPCG(1, rapid.Uint64().Draw(t, "seed")))
			for range rapid.SampledFrom([]int{1, 10, 300}).Draw(t, "times") {
				member, score := fmt.Sprint(rng.IntN(members)), float64(rng.IntN(members)/4)
				switch do {
				case "ascending":
					score = float64(members + len(now.m))
					fallthrough
				case "set":
					added := now.z.Set([]byte(member), score)
					if added != (now.z.Len() > len(now.m)) {
						t.Fatalf("%s: added %v", member, added)
					}
					now.m.set(member, score)
				case "remove":
					now.z.Remove([]byte(member))
					now.m.remove(member)
				}
			}
			switch do {
			case "range":
				from := rng.IntN(len(now.m) + 1)
				to := from + rng.IntN(len(now.m)-from+1)
				now.z.RemoveRange(from, to)
				now.m = slices.Delete(now.m, from, to)
			case "clone":
				c := pair{now.z.Clone().(*ZSet), slices.Clone(now.m)}
				clones = append(clones, c)
				if rapid.Bool().Draw(t, "go on with the clone") {
					now, clones[len(clones)-1] = c, now
				}
			case "long":
				long := fmt.Sprintf("%065d", rng.IntN(3))
				now.z.Set([]byte(long), 5)
				now.m.set(long, 5)
			}
			checkZSet(t, now.z, now.m)
		}
		for _, c := range clones {
			checkZSet(t, c.z, c.m)
		}
	})
}

// TestZSetFormsAgree: what elements say of a large set makes an equal one, in the same order.
func TestZSetFormsAgree(t *testing.T) {
	z := NewZSet()
	for i := range 1000 {
		z.Set(fmt.Append(nil, i), float64(i%7))
	}
	for i := range 950 {
		z.Remove(fmt.Append(nil, i))
	}
	c := NewZSet()
	c.SetSticky()
	z.Elements(0, z.Count(), func(e Element) bool { return c.Take(e) })
	if render(c) != render(z) || c.Len() != 50 || c.Size() != z.Size() {
		t.Errorf("%s\n%s", render(c), render(z))
	}
	if c.Take(Element{A: []byte("999")}) {
		t.Error("a member is taken twice")
	}
}

func TestZSetEncoding(t *testing.T) {
	z := NewZSet()
	for i := range 128 {
		z.Set(fmt.Append(nil, i), 0)
	}
	before := z.Encoding()
	z.Set([]byte("128"), math.Copysign(0, -1))
	score, _ := z.Score([]byte("128"))
	if before != "listpack" || z.Encoding() != "skiplist" || math.Signbit(score) {
		t.Errorf("%s, then %s with a score of %v", before, z.Encoding(), score)
	}
	z.RemoveRange(1, 129)
	if z.Len() != 1 || z.Encoding() != "skiplist" {
		t.Error("a set that was large once becomes a listpack again")
	}
	long := NewZSet()
	long.Set(make([]byte, blockMember), 1)
	before = long.Encoding()
	long.Set(make([]byte, blockMember+1), 1)
	if before != "listpack" || long.Encoding() != "skiplist" {
		t.Errorf("%s, then %s", before, long.Encoding())
	}
}

// TestRankingStaysCompact removes most members, at random, and counts the nodes that are left.
func TestRankingStaysCompact(t *testing.T) {
	z := NewZSet()
	for i := range 100_000 {
		z.Set(fmt.Append(nil, i), float64(i))
	}
	if n := leaves(z.large.ranking.root); n > 100_000/rankingWidth+2 {
		t.Errorf("%d leaves for members that came in order", n)
	}
	rng := rand.New(rand.NewPCG(3, 4))
	for z.Len() > 2000 {
		m, _ := z.At(rng.IntN(z.Len()))
		z.Remove(m)
	}
	if n := leaves(z.large.ranking.root); n > 2000/rankingWidth*4 {
		t.Errorf("%d leaves for 2000 members", n)
	}
	var left zsetModel
	z.Elements(0, z.Len(), func(e Element) bool {
		left = append(left, scored{string(e.A), e.Score})
		return true
	})
	slices.SortFunc(left, scored.compare)
	checkZSet(t, z, left)
}

func leaves(node *rankingNode) int {
	if node.branches == nil {
		return 1
	}
	n := 0
	for _, b := range node.branches {
		n += leaves(b.node)
	}
	return n
}

// TestRemovalOfSomeCopiesNothing: who removes what is out of date from a large set, a few hundred
// members at a time, does not pay for all the others.
func TestRemovalOfSomeCopiesNothing(t *testing.T) {
	db := New()
	s, key, z := db.Slot(0).In(0), []byte("z"), NewZSet()
	for i := range 200_000 {
		z.Set(fmt.Appendf(nil, "%d", i), float64(i))
	}
	s.Put(key, z, 0)
	remove := func() {
		db.BeginUndo()
		s.Edit(key).(*ZSet).RemoveRange(0, 500)
		db.EndUndo()
	}
	if n := testing.AllocsPerRun(50, remove); n > 100 {
		t.Errorf("%v allocations for 500 members", n)
	}
}

// A scan sees all members that stay, though most are removed in the middle of it.
func TestScanAcrossRemoveRange(t *testing.T) {
	const members, kept = 5000, 300
	z := NewZSet()
	for i := range members {
		z.Set(fmt.Append(nil, i), float64(i*7919%100))
	}
	seen := map[string]bool{}
	see := func(member []byte, _ float64) { seen[string(member)] = true }
	cursor := z.Scan(0, members-kept, see)
	z.RemoveRange(kept+1, members-kept+1)
	for cursor != 0 {
		cursor = z.Scan(cursor, 10, see)
	}
	for rank := range 2 * kept {
		if member, _ := z.At(rank); !seen[string(member)] {
			t.Fatalf("the scan has missed %s", member)
		}
	}
}

// BenchmarkZSet changes scores in a set of a million members.
func BenchmarkZSet(b *testing.B) {
	const members = 1_000_000
	before := heapBytes()
	z, rng := NewZSet(), rand.New(rand.NewPCG(1, 2))
	for i := range members {
		z.Set(fmt.Appendf(nil, "member:%08d", i), rng.Float64())
	}
	perMember := float64(heapBytes()-before) / members
	name := make([]byte, 0, 32)
	for b.Loop() {
		name = fmt.Appendf(name[:0], "member:%08d", rng.IntN(members))
		z.Set(name, rng.Float64())
	}
	b.ReportMetric(perMember, "bytes/member")
}
