package resp

import (
	"iter"
	"strings"
)

// maxNearBytes bounds the words that Nearest compares.
const maxNearBytes = 128

// Nearest returns the known word that most resembles a mistyped one, or "" if none does. Of equally
// near ones it is the first in the alphabet. The known words are in lower case.
func Nearest(word string, known iter.Seq[string]) (nearest string) {
	if len(word) > maxNearBytes {
		return ""
	}
	word = strings.ToLower(word)
	least := len(word)/2 + 1
	for other := range known {
		if n := edits(word, other); n < least || n == least && other < nearest {
			nearest, least = other, n
		}
	}
	return nearest
}

// edits counts the bytes that must be added, dropped, changed or swapped with the next to make b
// of a.
func edits(a, b string) int {
	older, last, row := make([]int, len(b)+1), make([]int, len(b)+1), make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		older, last, row = last, row, older
		row[0] = i + 1
		for j := range len(b) {
			n := last[j]
			if a[i] != b[j] {
				n++
			}
			if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				n = min(n, older[j-1]+1)
			}
			row[j+1] = min(n, last[j+1]+1, row[j]+1)
		}
	}
	return row[len(b)]
}
