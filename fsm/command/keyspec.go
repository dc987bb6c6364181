package command

import (
	"errors"
	"slices"
	"strings"
)

// KeySpec says where some of a command's keys stand and what happens to them. Redis calls it a key
// specification; COMMAND INFO shows it.
type KeySpec struct {
	Notes string
	Flags string // separated by spaces, such as "RO access"
	// Varies returns the flags for one request, if its options decide about them; nil: they do not.
	Varies func(args [][]byte) string

	// The search begins at the argument Index, or after the argument that equals
	// Keyword, looked for from StartFrom on. Both zero: unknown.
	Index     int
	Keyword   string
	StartFrom int

	// A range of keys: Last counts from the beginning of the search (negative:
	// from the end of the arguments); Limit divides what is left, 0 for no limit.
	Last, Step, Limit int
	// With KeyNum the count of keys stands at KeyNumIndex and the first at
	// FirstKey, both counted from the beginning of the search.
	KeyNum                bool
	KeyNumIndex, FirstKey int
}

// ErrKeyArguments is returned when the keys of a request cannot be told from its
// arguments; COMMAND GETKEYS shows its text.
//
//lint:ignore ST1005 a client sees this text
var ErrKeyArguments = errors.New("Invalid arguments specified for command")

// oneKey declares the single key that most commands have as their first argument.
func oneKey(flags string) []KeySpec { return keysAt(1, 0, flags) }

// allKeys declares that every argument is a key.
func allKeys(flags string) []KeySpec { return keysAt(1, -1, flags) }

// keysAt declares the keys from position first to last, which is counted from first, or from the
// end of the arguments if it is negative.
func keysAt(first, last int, flags string) []KeySpec {
	return []KeySpec{{Flags: flags, Index: first, Last: last, Step: 1}}
}

// twoKeys declares two keys that are used differently, such as RENAME's.
func twoKeys(first, second string) []KeySpec {
	return append(keysAt(1, 0, first), keysAt(2, 0, second)...)
}

// targetAndSources declares the key that a result is stored at, and all others that it is made of.
func targetAndSources(target, sources string) []KeySpec {
	return append(keysAt(1, 0, target), keysAt(2, -1, sources)...)
}

// countedKeys declares "numkeys key [key ...]" with numkeys at a position.
func countedKeys(at int, flags string) []KeySpec {
	return []KeySpec{{Flags: flags, Index: at, KeyNum: true, FirstKey: 1, Step: 1}}
}

// targetAndCounted declares the key that a result is stored at, and "numkeys key [key ...]" after
// it.
func targetAndCounted(target, sources string) []KeySpec {
	return append(keysAt(1, 0, target), countedKeys(2, sources)...)
}

// keyTriple is the older way to tell where keys stand: positions of the first and the last key, the
// latter counted from the end if negative, and the step between two. All zero: it cannot tell.
type keyTriple struct{ first, last, step int }

// Triple returns the key triple that COMMAND INFO shows.
func (s *Spec) Triple() (first, last, step int) {
	return s.triple.first, s.triple.last, s.triple.step
}

// HasKeys reports whether some argument of the command may be a key.
func (s *Spec) HasKeys() bool { return len(s.Keys) > 0 || s.FindKeys != nil }

func (k *KeySpec) isRange() bool { return k.Index != 0 && !k.KeyNum }

// end is the position of the last key of a range, from the end of the arguments if negative.
func (k *KeySpec) end() int {
	if k.Last < 0 {
		return k.Last
	}
	return k.Index + k.Last
}

// tripleOf joins ranges that stand side by side. movable: there are keys that the triple does not
// tell.
func tripleOf(keys []KeySpec) (t keyTriple, movable bool) {
	for i := range keys {
		k := &keys[i]
		switch {
		case !k.isRange():
			movable = true
		case t.first == 0:
			t = keyTriple{k.Index, k.end(), k.Step}
		case t.step != 1 || k.Step != 1 || t.last != k.Index-1:
			return t, true
		default:
			t.last = k.end()
		}
	}
	return t, movable
}

// KeyPositions returns the positions in args of the command's keys, nil if it has none.
func (s *Spec) KeyPositions(args [][]byte) ([]int, error) {
	return s.AppendKeyPositions(nil, args)
}

// AppendKeyPositions is KeyPositions that appends to dst, so that a caller on the
// hot path needs no allocation.
func (s *Spec) AppendKeyPositions(dst []int, args [][]byte) ([]int, error) {
	if s.FindKeys != nil {
		found, err := s.FindKeys(args)
		return append(dst, found...), err
	}
	if !s.Flags.Has(movableKeys) {
		return s.triple.appendTo(dst, len(args))
	}
	least := 1 // of keys that are counted
	if s.Flags.Has(NoMandatoryKeys) {
		least = 0
	}
	for i := range s.Keys {
		var err error
		if dst, err = s.Keys[i].appendTo(dst, args, least); err != nil {
			return dst, err
		}
	}
	return dst, nil
}

// KeyUse says what a command does with the key at a position of its arguments. A command that
// answers only whether there is a key, or how long its value is, does neither.
type KeyUse struct {
	At          int
	Read, Write bool
}

// KeyUses returns the keys of a request and whether each is read or written; both, if unknown.
func (s *Spec) KeyUses(args [][]byte) (uses []KeyUse) {
	least := 1
	if s.Flags.Has(NoMandatoryKeys) {
		least = 0
	}
	var at []int
	for i := range s.Keys {
		k := &s.Keys[i]
		if k.has("not_key") {
			continue
		}
		at, _ = k.appendTo(at[:0], args, least) // the command itself reports what is wrong
		read, write := k.use(args)
		for _, at := range at {
			uses = append(uses, KeyUse{at, read, write})
		}
	}
	if s.FindKeys == nil {
		return uses
	}
	found, err := s.FindKeys(args)
	if err != nil || len(found) > 0 && slices.Max(found) >= len(args) { // args may be too few
		return uses
	}
	left := make([]bool, len(args)) // keys whose use is not known yet: there may be a million
	for _, at := range found {
		left[at] = true
	}
	uses = slices.DeleteFunc(uses, func(u KeyUse) bool { return !left[u.At] })
	for _, u := range uses {
		left[u.At] = false
	}
	read, write := true, true
	if n := len(s.Keys); n > 0 { // the remaining keys use the last spec: SORT … STORE
		read, write = s.Keys[n-1].use(args)
	}
	for _, at := range found {
		if left[at] {
			uses, left[at] = append(uses, KeyUse{at, read, write}), false
		}
	}
	return uses
}

// FlagsOf returns the flags that hold for one request.
func (k *KeySpec) FlagsOf(args [][]byte) []string {
	if k.Varies != nil {
		return strings.Fields(k.Varies(args))
	}
	return strings.Fields(k.Flags)
}

// use reports whether the keys of a request are read and written.
func (k *KeySpec) use(args [][]byte) (read, write bool) {
	flags := k.FlagsOf(args)
	has := func(flag string) bool { return slices.Contains(flags, flag) }
	if len(flags) == 0 {
		return true, true
	}
	return has("access"), has("insert") || has("delete") || has("update")
}

// anyOf reports whether one of the arguments from a position on is one of the words.
func anyOf(args [][]byte, from int, words ...string) bool {
	return slices.ContainsFunc(args[min(len(args), from):], func(arg []byte) bool {
		return IsAny(arg, words...)
	})
}

func (k *KeySpec) has(flag string) bool { return slices.Contains(strings.Fields(k.Flags), flag) }

func (t keyTriple) appendTo(dst []int, args int) ([]int, error) {
	if t.first == 0 {
		return dst, nil
	}
	last := t.last
	if last < 0 {
		last += args
	}
	if t.first >= args || last >= args {
		return dst, ErrKeyArguments
	}
	for i := t.first; i <= last; i += max(t.step, 1) {
		dst = append(dst, i)
	}
	return dst, nil
}

// appendTo finds the keys of one specification. What it cannot tell needs Spec.FindKeys.
func (k *KeySpec) appendTo(dst []int, args [][]byte, least int) ([]int, error) {
	if !k.KeyNum {
		return keyTriple{k.Index, k.end(), k.Step}.appendTo(dst, len(args))
	}
	at, first := k.Index+k.KeyNumIndex, k.Index+k.FirstKey
	if at >= len(args) {
		return dst, ErrKeyArguments
	}
	n, ok := ParseInt(args[at])
	step := max(k.Step, 1)
	if !ok || n < int64(least) || n > int64((len(args)-first+step-1)/step) {
		return dst, ErrKeyArguments
	}
	for i := range int(n) {
		dst = append(dst, first+i*step)
	}
	return dst, nil
}
