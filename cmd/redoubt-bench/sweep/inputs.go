package sweep

// From templates to commands. All that is random comes from a seed, so that each server gets the
// same commands.

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
)

// size says how large values are. Redis keeps small collections in listpacks, and large ones not.
type size struct{ elements, bytes int }

var (
	small = size{elements: 8, bytes: 16}
	large = size{elements: 1000, bytes: 16 << 10}
)

const (
	tag              = "{t}" // of all keys but $anykey
	libraryFunctions = 200
)

// template is the words of some commands, with variables in them.
type template []string

// parse splits a line at blanks. A word may be quoted as in Go.
func parse(line string) (words template, err error) {
	for ; line != ""; line = strings.TrimLeft(line, " ") {
		word, _, _ := strings.Cut(line, " ")
		length := len(word)
		if line[0] == '"' {
			if word, err = strconv.QuotedPrefix(line); err != nil {
				return nil, err
			}
			length = len(word)
			word, _ = strconv.Unquote(word) // it has just been checked
		}
		words, line = append(words, word), line[length:]
	}
	return words, nil
}

// split cuts at each word that is the separator.
func (t template) split(separator string) (parts []template) {
	for len(t) > 0 {
		end := slices.Index(t, separator)
		if end < 0 {
			return append(parts, t)
		}
		parts, t = append(parts, t[:end]), t[end+1:]
	}
	return parts
}

func (t template) title() string {
	return strings.NewReplacer("$", "", " ;", ";", "[ ", "[", " ]", "]").Replace(strings.Join(t, " "))
}

func (t template) sized() bool { return slices.Contains(t, "[") || slices.Contains(t, "$value") }

// inputs are the values of the variables.
type inputs struct {
	size
	seed     uint64
	random   *rand.Rand
	value    string
	i, j     int    // numbers of the operation and of the repetition, from 1
	copies   bool   // each operation has its own copy of each fixture
	lastOnce string // the last reply to the clause once
}

func newInputs(s size, seed uint64) *inputs {
	in := &inputs{size: s, seed: seed, random: rand.New(rand.NewPCG(seed, 0))}
	value := make([]byte, s.bytes)
	for i := range value {
		value[i] = byte('a' + in.random.IntN(26))
	}
	in.value = string(value)
	return in
}

// commands fills in a template.
func (in *inputs) commands(t template) []template {
	words := make(template, 0, len(t))
	for ; len(t) > 0; t = t[1:] {
		end := slices.Index(t, "]")
		if t[0] != "[" || end < 0 {
			words = in.appendWords(words, t[:1])
			continue
		}
		for in.j = 1; in.j <= in.elements; in.j++ {
			words = in.appendWords(words, t[1:end])
		}
		in.j, t = 0, t[end:]
	}
	return words.split(";")
}

func (in *inputs) appendWords(words, t template) template {
	for _, word := range t {
		words = append(words, os.Expand(word, func(name string) string {
			if text, ok := in.variable(name); ok {
				return text
			}
			return in.fixtureKey(name)
		}))
	}
	return words
}

func (in *inputs) fixtureKey(name string) string {
	if in.copies && in.i > 0 {
		return tag + name + ":" + strconv.Itoa(in.i)
	}
	return tag + name
}

// variable returns the value of a variable; false if there is none of that name.
func (in *inputs) variable(name string) (string, bool) {
	switch name {
	case "i":
		return strconv.Itoa(in.i), true
	case "j":
		return strconv.Itoa(in.j), true
	case "count":
		return strconv.Itoa(in.elements), true
	case "index":
		return strconv.Itoa(in.index()), true
	case "number":
		return strconv.Itoa(1 + in.random.IntN(1_000_000)), true
	case "degrees":
		return strconv.FormatFloat(40+in.random.Float64(), 'f', 5, 64), true
	case "value":
		return in.value, true
	case "word":
		return in.word(in.random.Uint64()), true
	case "element":
		return in.word(uint64(in.j)), true
	case "shifted":
		return in.word(uint64(in.j + in.elements/2)), true
	case "member":
		return in.word(uint64(in.index() + 1)), true
	case "new":
		return in.fresh(), true
	case "key":
		return tag + in.fresh(), true
	case "anykey":
		return "key:" + in.fresh(), true
	case "reply":
		return in.lastOnce, true
	case "library":
		return library(), true
	}
	return "", false
}

// index is a position in a collection. It is not the first, whose rank would look like no result.
func (in *inputs) index() int { return 1 + in.random.IntN(in.elements-1) }

// fresh is the word of this operation and repetition. No element is like it.
func (in *inputs) fresh() string { return in.word(uint64(in.i+1)<<32 | uint64(in.j)) }

// word returns a different word for each number, in no order: the factor is odd.
func (in *inputs) word(n uint64) string {
	return "w" + strconv.FormatUint((n+in.seed)*0x9e3779b97f4a7c15, 36)
}

func library() string {
	var text strings.Builder
	text.WriteString("#!lua name=many\n")
	for i := range libraryFunctions {
		fmt.Fprintf(&text, "redis.register_function('f%d', function(keys, args) "+
			"return redis.call('INCRBY', keys[1], %d) end)\n", i, i)
	}
	return text.String()
}
