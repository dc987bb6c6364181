package resp

import "math"

// Glob reports whether s matches a pattern as KEYS and PSUBSCRIBE take it: '*'
// any bytes, '?' any one byte, '[a-z]' and '[^a-z]' one byte of a class, '\'
// takes the next byte literally. A class need not be closed at the pattern's end.
//
// Every element but '*' takes exactly one byte, so that only the last '*' passed
// ever needs another try: the time is at most len(pattern) * len(s).
func Glob(pattern, s []byte) bool {
	budget := math.MaxInt
	return GlobWithin(pattern, s, &budget)
}

// GlobWithin is Glob with a budget, for a pattern and a string that both come from clients: long
// and similar ones could take hours. Each byte of a failed attempt is subtracted from the budget.
// If the budget ends below 0, GlobWithin has given up and its result means nothing.
func GlobWithin(pattern, s []byte, budget *int) bool {
	if len(s) == 0 {
		return len(pattern) == 0 // not even "*", as in Redis
	}
	var afterStar, retry []byte // where to go on when the last '*' takes one byte more
	starred := false
	for len(s) > 0 {
		if len(pattern) > 0 && pattern[0] == '*' {
			pattern = skipStars(pattern)
			if len(pattern) == 0 {
				return true
			}
			afterStar, retry, starred = pattern, s, true
			continue
		}
		rest, ok := globOne(pattern, s[0])
		switch {
		case ok:
			pattern, s = rest, s[1:]
		case !starred:
			return false
		default:
			if *budget -= len(retry) - len(s); *budget < 0 {
				return false
			}
			retry = retry[1:]
			pattern, s = afterStar, retry
		}
	}
	return len(skipStars(pattern)) == 0
}

func skipStars(pattern []byte) []byte {
	for len(pattern) > 0 && pattern[0] == '*' {
		pattern = pattern[1:]
	}
	return pattern
}

// globOne matches c with the first element of pattern, which is no '*', and
// returns what follows the element.
func globOne(pattern []byte, c byte) (rest []byte, ok bool) {
	if len(pattern) == 0 {
		return nil, false
	}
	switch {
	case pattern[0] == '?':
		return pattern[1:], true
	case pattern[0] == '[':
		return globClass(pattern[1:], c)
	case pattern[0] == '\\' && len(pattern) > 1:
		pattern = pattern[1:]
	}
	return pattern[1:], pattern[0] == c
}

// globClass matches c with a class whose '[' is already consumed.
func globClass(class []byte, c byte) (rest []byte, ok bool) {
	not := len(class) > 0 && class[0] == '^'
	if not {
		class = class[1:]
	}
	for len(class) > 0 && class[0] != ']' {
		var low, high byte
		low, high, class = classRange(class)
		ok = ok || low <= c && c <= high
	}
	if len(class) > 0 {
		class = class[1:] // the ']'
	}
	return class, ok != not
}

// classRange reads the first range of a class, or its first byte.
func classRange(class []byte) (low, high byte, rest []byte) {
	low, high = class[0], class[0]
	switch {
	case low == '\\' && len(class) > 1:
		low, high = class[1], class[1]
		class = class[1:]
	case len(class) > 2 && class[1] == '-':
		low, high = min(low, class[2]), max(low, class[2])
		class = class[2:]
	}
	return low, high, class[1:]
}

// GlobFold returns Glob for one pattern and many strings, with ASCII letters in whatever case. The
// pattern, which may be as long as a client likes, is read once.
func GlobFold(pattern string) func(s string) bool {
	short := ShortGlob(Lower(pattern))
	return func(s string) bool { return Glob(short, Lower(s)) }
}

// Lower returns a copy of s with ASCII letters in lower case.
func Lower[T string | []byte](s T) []byte {
	b := append([]byte(nil), s...)
	for i, c := range b {
		if 'A' <= c && c <= 'Z' {
			b[i] = c + 'a' - 'A'
		}
	}
	return b
}

// shortClass is the longest class or run of stars, in bytes, that ShortGlob leaves unchanged.
const shortClass = 32

// ShortGlob returns an equivalent pattern whose classes and runs of stars are at most a few hundred
// bytes long. Use it before matching many strings against a client's pattern: each match takes time
// proportional to the length of those classes and runs.
func ShortGlob(pattern []byte) []byte {
	short, _ := ShortGlobStars(pattern)
	return short
}

// ShortGlobStars is ShortGlob, and also returns how many stars it has dropped from runs.
func ShortGlobStars(pattern []byte) (short []byte, dropped int) {
	const keptStars = 2 // a lone star would fit the empty name in KEYS and SCAN

	copied := 0 // bytes of pattern
	for at := 0; at < len(pattern); {
		switch {
		case pattern[at] == '\\':
			at += 2
		case pattern[at] == '*':
			end := len(pattern) - len(skipStars(pattern[at:]))
			if end-at > shortClass {
				short = append(short, pattern[copied:at+keptStars]...)
				copied, dropped = end, dropped+end-at-keptStars
			}
			at = end
		case pattern[at] != '[':
			at++
		default:
			rest, _ := globClass(pattern[at+1:], 0)
			end := len(pattern) - len(rest)
			if end-at > shortClass {
				class := readClass(pattern[at+1:])
				short = append(append(short, pattern[copied:at]...), class.text()...)
				copied = end
			}
			at = end
		}
	}
	if copied == 0 {
		return pattern, 0
	}
	return append(short, pattern[copied:]...), dropped
}

// LongestClass returns the length in bytes of the pattern's longest class, 0 if it has none.
func LongestClass(pattern []byte) (longest int) {
	for len(pattern) > 0 {
		rest, _ := globOne(pattern, 0)
		if pattern[0] == '[' {
			longest = max(longest, len(pattern)-len(rest))
		}
		pattern = rest
	}
	return longest
}

// byteClass is a parsed character class.
type byteClass struct {
	not   bool
	bytes [256]bool // the bytes that the class lists
}

// readClass reads a class whose '[' is already consumed.
func readClass(text []byte) (class byteClass) {
	class.not = len(text) > 0 && text[0] == '^'
	if class.not {
		text = text[1:]
	}
	var begin, end [256]int // how many ranges begin and end at each byte
	for len(text) > 0 && text[0] != ']' {
		var low, high byte
		low, high, text = classRange(text)
		begin[low]++
		end[high]++
	}
	inside := 0
	for c := range class.bytes {
		inside += begin[c]
		class.bytes[c] = inside > 0
		inside -= end[c]
	}
	return class
}

// text encodes the class compactly, as merged ranges.
func (class *byteClass) text() []byte {
	b := []byte{'['}
	if class.not {
		b = append(b, '^')
	}
	for low := 0; low < len(class.bytes); low++ {
		switch {
		case !class.bytes[low]:
		case low == '\\' || low == ']' || low == '^': // special inside a class, so escaped
			b = append(b, '\\', byte(low))
		default:
			high := low
			for high+1 < len(class.bytes) && class.bytes[high+1] {
				high++
			}
			b = append(b, byte(low), '-', byte(high))
			low = high
		}
	}
	return append(b, ']')
}
