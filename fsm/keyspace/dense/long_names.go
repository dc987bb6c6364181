package dense

import "github.com/google/btree"

// An index needs the hashes of entries that a command does not name: when it is built, when the
// last entry moves, when a gap is closed, and when segments are split or merged. With names of many
// megabytes, each short command could take a tenth of a second. That work cannot be counted, since
// it depends on the seed.
//
// So a long name is hashed once, when it enters, and the index keeps the hash. An array with a long
// name always has an index. The hashes are in the directory, so that other indexes are no larger.

// longNameBytes is the length from which a name is long. Hashing it takes about half a microsecond.
const longNameBytes = 8 << 10

// longHashes are the hashes of long names, by position.
type longHashes struct {
	tree *btree.BTreeG[longHash] // nil: there are none
}

type longHash struct {
	pos  int
	hash uint64
}

func (a longHash) before(b longHash) bool { return a.pos < b.pos }

func (l *longHashes) at(pos int) uint64 {
	found, ok := l.tree.Get(longHash{pos: pos})
	if !ok {
		panic(Damage("the hash of a long name is missing from its index"))
	}
	return found.hash
}

func (l *longHashes) add(pos int, hash uint64) {
	const degree = 16
	if l.tree == nil {
		l.tree = btree.NewWithFreeListG(degree, longHash.before, btree.NewFreeListG[longHash](0))
	}
	l.tree.ReplaceOrInsert(longHash{pos, hash})
}

// remove forgets the hash at a position, if there is one.
func (l *longHashes) remove(pos int) {
	if l.tree.Delete(longHash{pos: pos}); l.tree.Len() == 0 {
		l.tree = nil
	}
}

// exchange swaps two positions. Their names need not be long.
func (l *longHashes) exchange(a, b int) {
	atA, longA := l.tree.Delete(longHash{pos: a})
	atB, longB := l.tree.Delete(longHash{pos: b})
	if longA {
		l.add(b, atA.hash)
	}
	if longB {
		l.add(a, atB.hash)
	}
}

// clone shares the tree's nodes with the original until one of them writes.
func (l *longHashes) clone() longHashes {
	if l.tree == nil {
		return longHashes{}
	}
	return longHashes{l.tree.Clone()}
}
