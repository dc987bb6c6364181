package show

import (
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"golang.org/x/term"
)

const (
	barWidth = 20
	// redrawInterval and lineInterval are the least time between two reports: on a terminal, and
	// elsewhere.
	redrawInterval = 100 * time.Millisecond
	lineInterval   = 10 * time.Second
	// firstLineDelay keeps short work out of logs.
	firstLineDelay = 2 * time.Second
	defaultColumns = 80
	clearLine      = "\r\x1b[K"
)

// Progress shows on standard error how far long work has come: in one line that is rewritten on a
// terminal, and in an occasional line elsewhere. Its methods may be called at any rate, from any
// goroutine.
type Progress struct {
	out     io.Writer
	columns int // of the terminal; 0: there is none

	mu    sync.Mutex // guards what is below
	next  time.Time  // nothing is shown before
	drawn bool       // the terminal has an unfinished line
}

// NewProgress returns a Progress that has shown nothing yet.
func NewProgress() *Progress {
	if !IsTerminal(os.Stderr) {
		return newProgress(os.Stderr, 0)
	}
	columns, _, err := term.GetSize(int(os.Stderr.Fd()))
	if err != nil || columns < 1 {
		columns = defaultColumns
	}
	return newProgress(os.Stderr, columns)
}

func newProgress(out io.Writer, columns int) *Progress {
	p := &Progress{out: out, columns: columns}
	if columns == 0 {
		p.next = time.Now().Add(firstLineDelay)
	}
	return p
}

// Set shows that done of total units of some work are done.
func (p *Progress) Set[N int | int64 | uint64](what string, done, total N) {
	share := min(1, max(0, float64(done)/float64(max(total, 1))))
	if p.columns == 0 {
		p.Say(fmt.Sprintf("%s: %d%%", what, int(100*share)))
		return
	}
	full := int(barWidth * share)
	p.Say(fmt.Sprintf("[%s%s] %3d%% %s", strings.Repeat("#", full),
		strings.Repeat(".", barWidth-full), int(100*share), what))
}

// Say shows what goes on, where there is no measure for it.
func (p *Progress) Say(text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	switch {
	case now.Before(p.next):
	case p.columns == 0:
		p.next = now.Add(lineInterval)
		fmt.Fprintln(p.out, Plain(text))
	default:
		p.next, p.drawn = now.Add(redrawInterval), true
		line := []rune(Plain(text)) // a line that wraps could not be rewritten
		fmt.Fprint(p.out, clearLine, string(line[:min(len(line), p.columns-1)]))
	}
}

// End removes the line from the terminal, so that other text can be printed. Set and Say may
// follow.
func (p *Progress) End() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.drawn {
		fmt.Fprint(p.out, clearLine)
		p.next, p.drawn = time.Time{}, false
	}
}
