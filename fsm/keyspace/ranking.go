package keyspace

import (
	"cmp"
	"slices"
	"sort"

	"github.com/redoubtdb/redoubt/fsm/keyspace/dense"
)

// scored is a member of a sorted set and its score.
type scored struct {
	member string
	score  float64
}

// compare orders members by score, then by their bytes.
func (a scored) compare(b scored) int {
	if a.score != b.score {
		return cmp.Compare(a.score, b.score)
	}
	return cmp.Compare(a.member, b.member)
}

const rankingWidth = 64 // maximum members or branches per node

// ranking holds the members of a sorted set in order. It is a B+ tree whose branches count what is
// below them, so that both the member of a rank and the rank of a member are found in logarithmic
// time.
//
// A node belongs to the ranking whose generation it has; see dense.Array. The tree's shape depends
// on its history, and changes when a snapshot is loaded, so nothing observable may depend on it.
type ranking struct {
	root *rankingNode
	gen  uint64
}

// rankingNode has members if it is a leaf, otherwise branches.
type rankingNode struct {
	gen      uint64
	members  []scored
	branches []branch
}

// branch is a child of a node. Its members are >= low, and < low of the next branch. The first
// branch has no lower bound, and its low is ignored.
type branch struct {
	low  scored
	n    int // members
	node *rankingNode
}

func newRanking() ranking { return ranking{root: &rankingNode{}} }

// clone returns a ranking with the same content. Both copy a node before they next write to it.
func (r *ranking) clone() ranking {
	r.gen++
	return *r
}

// own returns a node to write to.
func (r *ranking) own(node *rankingNode) *rankingNode {
	if node.gen == r.gen {
		return node
	}
	c := &rankingNode{gen: r.gen}
	if node.branches == nil {
		c.members = dense.Resized(node.members, cap(node.members))
	} else {
		c.branches = dense.Resized(node.branches, cap(node.branches))
	}
	return c
}

// leaf returns the leaf that holds the member of a rank, and its place there.
func (r *ranking) leaf(rank int) (members []scored, at int) {
	node := r.root
	for node.branches != nil {
		b := node.branches
		for ; rank >= b[0].n; b = b[1:] {
			rank -= b[0].n
		}
		node = b[0].node
	}
	return node.members, rank
}

// rank returns how many members stand before m.
func (r *ranking) rank(m scored) (rank int) {
	node := r.root
	for node.branches != nil {
		at := node.branchOf(m)
		for i := range at {
			rank += node.branches[i].n
		}
		node = node.branches[at].node
	}
	at, _ := slices.BinarySearchFunc(node.members, m, scored.compare)
	return rank + at
}

// rankOf is ZSet.RankOf. It goes down the tree once.
func (r *ranking) rankOf(score float64, above bool) (rank int) {
	before := func(other float64) bool { return other < score || above && other == score }
	node := r.root
	for node.branches != nil {
		at := sort.Search(len(node.branches)-1, func(i int) bool {
			return !before(node.branches[i+1].low.score)
		})
		for i := range at {
			rank += node.branches[i].n
		}
		node = node.branches[at].node
	}
	return rank + sort.Search(len(node.members), func(i int) bool {
		return !before(node.members[i].score)
	})
}

// branchOf returns the branch in which m stands, or would stand.
func (node *rankingNode) branchOf(m scored) int {
	compare := func(b branch, m scored) int { return b.low.compare(m) }
	at, found := slices.BinarySearchFunc(node.branches[1:], m, compare)
	if found {
		at++
	}
	return at
}

// insert adds a member that is not there yet.
func (r *ranking) insert(m scored) {
	r.root = r.own(r.root)
	right := r.insertBelow(r.root, m, true)
	if right == nil {
		return
	}
	left := branch{node: r.root, n: r.root.count()}
	r.root = &rankingNode{gen: r.gen, branches: []branch{left, right.asBranch()}}
}

// insertBelow adds a member to a subtree. If node has to be split, it returns the new right
// sibling. last says that node is the rightmost of its level.
func (r *ranking) insertBelow(node *rankingNode, m scored, last bool) (right *rankingNode) {
	if node.branches == nil {
		at, _ := slices.BinarySearchFunc(node.members, m, scored.compare)
		if members := insertInto(&node.members, at, m, last); members != nil {
			right = &rankingNode{gen: r.gen, members: members}
		}
		return right
	}
	at := node.branchOf(m)
	last = last && at == len(node.branches)-1
	b := &node.branches[at]
	b.node = r.own(b.node)
	b.n++
	if right = r.insertBelow(b.node, m, last); right == nil {
		return nil
	}
	next := right.asBranch()
	b.n -= next.n
	branches := insertInto(&node.branches, at+1, next, last)
	if branches == nil {
		return nil
	}
	return &rankingNode{gen: r.gen, branches: branches}
}

// insertInto inserts v into the members or branches of a node. If the node is full it splits off
// the upper half and returns it. An insert at the very end of the set leaves the old node full
// instead, since many sets grow only there.
func insertInto[T any](all *[]T, at int, v T, last bool) (right []T) {
	if len(*all) < rankingWidth {
		*all = slices.Insert(*all, at, v)
		return nil
	}
	half := rankingWidth / 2
	if last && at == rankingWidth {
		half = rankingWidth
	}
	right = slices.Clone((*all)[half:])
	clear((*all)[half:])
	*all = (*all)[:half]
	if at < half {
		*all = slices.Insert(*all, at, v)
		return right
	}
	return slices.Insert(right, at-half, v)
}

// asBranch returns the branch for a node that was cut off another one.
func (node *rankingNode) asBranch() branch {
	b := branch{node: node, n: node.count()}
	if node.branches == nil {
		b.low = node.members[0]
	} else {
		b.low = node.branches[0].low
	}
	return b
}

// count returns the number of members below the node.
func (node *rankingNode) count() int {
	n := len(node.members)
	for i := range node.branches {
		n += node.branches[i].n
	}
	return n
}

// remove takes out a member that is there.
func (r *ranking) remove(m scored) {
	r.root = r.own(r.root)
	r.removeBelow(r.root, m)
	for len(r.root.branches) == 1 {
		r.root = r.root.branches[0].node
	}
}

func (r *ranking) removeBelow(node *rankingNode, m scored) {
	if node.branches == nil {
		at, ok := slices.BinarySearchFunc(node.members, m, scored.compare)
		if !ok {
			panic(Damage("a member is missing from its ranking"))
		}
		node.members = slices.Delete(node.members, at, at+1)
		return
	}
	at := node.branchOf(m)
	b := &node.branches[at]
	b.node = r.own(b.node)
	b.n--
	r.removeBelow(b.node, m)
	r.unite(node, at)
	r.unite(node, at-1)
}

// unite joins a branch with the next one if both would fill half a node at most, and drops one that
// is empty.
func (r *ranking) unite(node *rankingNode, at int) {
	if at < 0 || at+1 >= len(node.branches) {
		return
	}
	a, b := &node.branches[at], &node.branches[at+1]
	size := max(len(a.node.members)+len(b.node.members), len(a.node.branches)+len(b.node.branches))
	switch {
	case a.n == 0:
		node.branches = slices.Delete(node.branches, at, at+1)
		return
	case b.n == 0:
	case size > rankingWidth/2:
		return
	case b.node.branches == nil:
		a.node = r.own(a.node)
		a.node.members = append(a.node.members, b.node.members...)
	default:
		a.node = r.own(a.node)
		next := len(a.node.branches)
		a.node.branches = append(a.node.branches, b.node.branches...)
		a.node.branches[next].low = b.low
	}
	a.n += b.n
	node.branches = slices.Delete(node.branches, at+1, at+2)
}
