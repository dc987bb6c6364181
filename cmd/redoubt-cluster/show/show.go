// Package show has what the commands of redoubt-cluster share in talking to people: progress,
// questions, numbers, and text that others have written.
package show

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/term"
)

// Number formats a count and a noun: "1 node", "2 nodes".
func Number[N int | int64 | uint64](n N, thing string) string {
	if n != 1 {
		thing += "s"
	}
	return fmt.Sprint(n, " ", thing)
}

// Bytes formats a size: "512 B", "1.5 MiB".
func Bytes[N int | int64 | uint64](n N) string {
	size, unit := float64(n), -1
	for ; size >= 1024; size /= 1024 {
		unit++
	}
	if unit < 0 {
		return fmt.Sprint(n, " B")
	}
	return fmt.Sprintf("%.1f %ciB", size, "KMGTPE"[unit])
}

// Plain returns text with all that a terminal could act on written as an escape, such as \x1b.
func Plain(text string) string {
	var b strings.Builder
	for _, r := range text {
		if unicode.IsPrint(r) {
			b.WriteRune(r)
		} else {
			b.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		}
	}
	return b.String()
}

// Quote returns text as one word of a shell's command line.
func Quote(text string) string {
	special := func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("-_./:,=@+", r)
	}
	if text != "" && !strings.ContainsFunc(text, special) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// IsTerminal reports whether f is a terminal that understands escape sequences.
func IsTerminal(f *os.File) bool {
	return term.IsTerminal(int(f.Fd())) && os.Getenv("TERM") != "dumb"
}

// HasColour reports whether text for f may be coloured (https://no-color.org).
func HasColour(f *os.File) bool { return IsTerminal(f) && os.Getenv("NO_COLOR") == "" }

// ErrDeclined is returned when the answer to a question is not yes.
var ErrDeclined = errors.New("cancelled")

// answers is shared by all questions, since it may read ahead.
var answers = bufio.NewScanner(os.Stdin)

// Confirm asks a question on standard output. It returns ErrDeclined unless the answer is yes.
func Confirm(ctx context.Context, question string) error {
	fmt.Printf("\n%s Type yes: ", question)
	answer := make(chan string, 1)
	go func() { // after an interrupt it ends with the program
		answers.Scan()
		answer <- strings.TrimSpace(answers.Text())
	}()
	select {
	case word := <-answer:
		if strings.EqualFold(word, "yes") && ctx.Err() == nil {
			return nil
		}
	case <-ctx.Done():
	}
	fmt.Println()
	return ErrDeclined
}
