package check

import (
	"slices"
	"testing"
)

func TestDeletedRegisters(t *testing.T) {
	const back, none = "deleted and there again", "not linearizable"
	written, deleted := did(0, 10, wrote("x", 1)), step(Delete, 0, 1)
	judgeAll(t, []nearMiss{
		{"the value is back", back, []Op{written, did(20, 30, deleted), did(40, 50, got("x", 1))}},
		{"a write finds it", back, []Op{written, did(20, 30, deleted),
			did(40, 50, step(Replace, 2, 1))}},
		{"it is deleted twice", none, []Op{written, did(20, 30, deleted), did(40, 50, deleted)}},
		{"it is in the way", none, []Op{written, did(20, 30, deleted),
			did(40, 50, step(Create, 2, 0))}},
		{"a write without an answer is", "", []Op{unsure(0, 5, wrote("x", 3)), written,
			did(20, 30, deleted), did(40, 50, step(Create, 2, 0))}},
		{"two create it", none, []Op{did(0, 10, step(Create, 1, 1)), did(0, 10, step(Create, 2, 1))}},
		{"two update the same value", none, []Op{written, did(20, 30, step(Update, 2, 1)),
			did(20, 30, step(Update, 3, 1))}},
		{"a write after the deletion is gone", "lost write", []Op{written, did(20, 30, deleted),
			did(40, 50, wrote("x", 2)), did(60, 70, got("x", 0))}},
		{"a deletion without an answer has run late", "", []Op{unsure(0, 5, deleted),
			did(40, 50, wrote("x", 2)), did(60, 70, got("x", 0))}},
		{"it has run twice", none, []Op{unsure(0, 5, deleted), written, did(20, 30, got("x", 0)),
			did(40, 50, wrote("x", 2)), did(60, 70, got("x", 0))}},
		{"it has made room for a write without an answer", "", []Op{written,
			unsure(20, 30, step(Create, 2, 0)), unsure(40, 50, deleted), did(60, 70, got("x", 2))}},
	})
}

// Porcupine could not try all subsets of so many writes.
func TestRegisterWithManyUnknownOutcomes(t *testing.T) {
	var ops []Op
	for i := range 60 {
		do := []Verb{Write, Replace, Update, Create}[i%4]
		ops = append(ops, unsure(i, 100, step(do, 2+i, 0)), unsure(i, 100, step(Delete, 0, 0)))
	}
	ops = append(ops, did(200, 210, wrote("x", 1)), did(220, 230, step(Delete, 0, 1)))
	judgeAll(t, []nearMiss{
		{"one has run late", "", slices.Concat(ops, []Op{did(240, 250, got("x", 9))})},
		{"the value is back", "deleted and there again", append(ops, did(240, 250, got("x", 1)))},
	})
}

func TestRegistersTogether(t *testing.T) {
	const back, none = "deleted and there again", "not linearizable"
	two := func(do Verb, got int, keys ...int) Step {
		return Step{Do: do, Key: "x", Value: 7, Got: got, Values: keys}
	}
	written, renamed := did(0, 10, two(WriteTwo, 0, 0, 1)), did(20, 30, two(Rename, 1, 0, 2))
	read := func(values ...int) Op { return did(40, 50, many(GetAll, values...)) }
	judgeAll(t, []nearMiss{
		{"half a write", none, []Op{unsure(0, 10, two(WriteTwo, 0, 0, 1)), read(7, 0, 0, 0)}},
		{"half a deletion", back, []Op{written, did(20, 30, two(DeleteTwo, 2, 0, 1)),
			read(0, 7, 0, 0)}},
		{"a key has its new name", "", []Op{written, renamed, read(0, 7, 7, 0)}},
		{"it has both", back, []Op{written, renamed, read(7, 7, 7, 0)}},
		{"it has neither", none, []Op{written, renamed, read(0, 7, 0, 0)}},
		{"it was not found", none, []Op{written, did(20, 30, two(Rename, 0, 0, 2))}},
		{"it has got the old one back without an answer", "", []Op{
			unsure(0, 5, two(Rename, 0, 2, 0)), written, renamed, read(7, 7, 0, 0)}},
	})
}
