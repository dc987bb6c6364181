package report

import (
	"embed"
	"fmt"
	"html/template"
	"io"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/resp/client"
)

//go:embed *.html
var pages embed.FS

// render fills in one of the pages.
func render(out io.Writer, name string, data any) error {
	t, err := template.New(name).Funcs(template.FuncMap{"cycle": drawCycle}).
		ParseFS(pages, name, "style.html")
	if err != nil {
		return err
	}
	return t.Execute(out, data)
}

// pageRun is one run as the page shows it.
type pageRun struct {
	*Result
	Sum      Account
	Chart    template.HTML
	Findings []check.Finding
	More     int
}

// Timeline returns the time line of a finding.
func (r pageRun) Timeline(f check.Finding) []bar { return timeline(f, r.Ops) }

// findingsOfKind is how many findings of each kind and name the page tells.
const findingsOfKind = 3

// WritePage writes one page without any other files, with the runs side by side. problem is why
// they show nothing, "" if they do.
func WritePage(path, command, problem string, results ...*Result) error {
	page := struct {
		Title, About, Command, Problem string
		Undecided                      bool
		Runs                           []pageRun
	}{Command: command, Problem: problem}
	var titles []string
	var longest time.Duration
	for _, r := range results {
		longest = max(longest, r.Took)
	}
	for i, r := range results {
		sum := r.Total()
		titles = append(titles, title(r, &sum, i == 0))
		shown := choose(r.Findings)
		more := len(r.Findings) - len(shown)
		page.Runs = append(page.Runs, pageRun{r, sum, chart(r, longest), shown, more})
	}
	page.Title = strings.Join(titles, ", ")
	if problem != "" && results[len(results)-1].Total().Wrong() == 0 {
		page.Title, page.Undecided = "Undecided: this run shows nothing", true
	}
	if results[0].System != Visited {
		nodes := "every command is synced to disk before it is answered."
		if _, extra, ok := strings.Cut(command, " -- "); ok { // they may say otherwise
			nodes = "nodes of Redoubt were started with " + extra
		}
		page.About = results[0].Shape + "; " + nodes
	}
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	if err := render(f, "page.html", page); err != nil {
		_ = f.Close()
		return fmt.Errorf("writing %s: %w", path, err)
	}
	return f.Close()
}

// title says how many writes were lost, or else what was wrong; after the first system the rest
// goes without saying.
func title(r *Result, sum *Account, first bool) string {
	s := r.System.String()
	if r.Planted != "" {
		s += " with a planted mistake"
	}
	switch {
	case !first && sum.Lost == 0:
		return fmt.Sprintf("%v none", s)
	case !first:
		return fmt.Sprintf("%v %d", s, sum.Lost)
	case sum.Lost > 0:
		return fmt.Sprintf("%v lost %s", s, Counted(sum.Lost, "acknowledged write"))
	case sum.Wrong() > 0:
		return fmt.Sprintf("%v gave %s", s, Counted(sum.Wrong(), "impossible answer"))
	}
	return fmt.Sprintf("%v lost no acknowledged write", s)
}

// Counted is a number of things.
func Counted(n int, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return fmt.Sprintf("%d %ss", n, thing)
}

// choose picks the first findings of each kind and name, the worst kinds first.
func choose(found []check.Finding) (shown []check.Finding) {
	count := make(map[string]int)
	for _, f := range found {
		id := string(f.Kind) + f.Name
		if count[id]++; count[id] <= findingsOfKind {
			shown = append(shown, f)
		}
	}
	slices.SortStableFunc(shown, func(a, b check.Finding) int {
		return slices.Index(check.Kinds(), a.Kind) - slices.Index(check.Kinds(), b.Kind)
	})
	return shown
}

// Verdict is what the page says of a run that went wrong, "" of others.
func (a Account) Verdict() string {
	switch {
	case a.Lost > 0:
		return Counted(a.Lost, "acknowledged write") + " lost"
	case a.Wrong() > 0:
		return Counted(a.Wrong(), "impossible answer")
	}
	return ""
}

// Measures of the drawing of a cycle.
const (
	cycleStep   = 150 // from one transaction to the next
	cycleRadius = 16
	cycleLine   = 34 // height of the line that they stand on
	cycleHeight = 84
)

// drawCycle draws transactions of which each must have come before the next one, and the last
// before the first; "" if the finding is none of that kind.
func drawCycle(f check.Finding) template.HTML {
	if len(f.Cycle) == 0 {
		return ""
	}
	var b strings.Builder
	draw := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	x := func(i int) int { return 2*cycleRadius + i*cycleStep }
	last := len(f.Cycle) - 1
	draw(`<svg class="cycle" viewBox="0 0 %d %d" width="%d" role="img" aria-label="the cycle">`,
		x(last)+2*cycleRadius, cycleHeight, x(last)+2*cycleRadius)
	for i, why := range f.Cycle {
		draw(`<circle class="node" cx="%d" cy="%d" r="%d"/>`, x(i), cycleLine, cycleRadius)
		draw(`<text x="%d" y="%d" text-anchor="middle">T%d</text>`, x(i), cycleLine+4, i+1)
		if i < last {
			to := x(i+1) - cycleRadius
			draw(`<path class="way" d="M%d %dH%d"/>`, x(i)+cycleRadius, cycleLine, to)
			draw(`<path class="tip" d="M%d %dl-7 -4v8z"/>`, to, cycleLine)
			draw(`<text x="%d" y="%d" text-anchor="middle">%s</text>`,
				(x(i)+x(i+1))/2, cycleLine-6, why)
			continue
		}
		from, bottom := cycleLine+cycleRadius, cycleHeight-18
		draw(`<path class="way" d="M%d %dV%dH%dV%d"/>`, x(last), from, bottom, x(0), from)
		draw(`<path class="tip" d="M%d %dl-4 7h8z"/>`, x(0), from)
		draw(`<text x="%d" y="%d" text-anchor="middle">%s</text>`,
			(x(0)+x(last))/2, cycleHeight-4, why)
	}
	draw(`</svg>`)
	return template.HTML(b.String()) // words of this program only
}

// The chart has three panels over one time axis. Measures are those of its view box.
const (
	chartWidth  = 720
	chartLeft   = 48
	labelWidth  = 36
	rateTop     = 32
	rateHeight  = 110
	delayTop    = 162
	delayHeight = 110
	lostTop     = 290
	lostHeight  = 22
	chartHeight = 338
	rateStep    = 500 * time.Millisecond
	mostDots    = 3000
)

// chart draws a run. Times are scaled so that longest fills the width.
func chart(r *Result, longest time.Duration) template.HTML {
	var b strings.Builder
	draw := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	x := func(t time.Duration) float64 {
		return chartLeft + (chartWidth-chartLeft)*min(1, t.Seconds()/longest.Seconds())
	}
	draw(`<svg viewBox="0 0 %d %d" role="img" aria-label="the run over time">`,
		chartWidth, chartHeight)
	for i, f := range r.Faults {
		draw(`<path class="band" d="M%.1f %dH%.1fV%dH%.1fZ"/>`,
			x(f.Began), rateTop, x(f.Ended), lostTop+lostHeight, x(f.Began))
		const widest = 48 // of the names
		draw(`<text x="%.1f" y="%d">%s</text>`,
			min(x(f.Began), chartWidth-widest), rateTop-6-13*(i%2), f.Kind)
	}
	ops := slices.DeleteFunc(slices.Clone(r.Ops), func(o check.Op) bool {
		return o.Began > r.Took // a read in the end
	})
	drawRate(draw, x, ops, longest)
	drawDelays(draw, x, ops)
	for _, f := range r.Findings {
		if f.Kind == check.Lost {
			draw(`<path class="lost" d="M%.1f %dv%d"/>`, x(f.At), lostTop, lostHeight)
		}
	}
	label(draw, lostTop+16, "lost")
	draw(`<path class="axis" d="M%d %dH%d"/>`, chartLeft, lostTop+lostHeight, chartWidth)
	step := time.Second
	for longest/step > 10 {
		step = max(2*step, 5*time.Second)
	}
	for t := time.Duration(0); t < longest && x(t) < chartWidth-labelWidth; t += step {
		draw(`<text x="%.1f" y="%d">%.0f s</text>`, x(t), chartHeight-8, t.Seconds())
	}
	draw(`</svg>`)
	return template.HTML(b.String()) // numbers and names of faults only
}

// draw adds to the drawing; a scale says where a moment is in it.
type (
	draw  func(format string, args ...any)
	scale func(time.Duration) float64
)

// label writes a word left of the axis.
func label(draw draw, y int, text string) {
	draw(`<text x="%d" y="%d" text-anchor="end">%s</text>`, chartLeft-6, y, text)
}

// drawRate draws how many operations were acknowledged a second.
func drawRate(draw draw, x scale, ops []check.Op, longest time.Duration) {
	steps := make([]int, int(longest/rateStep)+1)
	most := 1
	for _, o := range ops {
		if i := int(o.Ended / rateStep); o.Outcome == client.Done && i < len(steps)-1 {
			steps[i]++
			most = max(most, steps[i])
		}
	}
	path := fmt.Sprintf("M%d %d", chartLeft, rateTop+rateHeight)
	for i, n := range steps[:len(steps)-1] {
		y := rateTop + rateHeight - float64(rateHeight*n)/float64(most)
		from := time.Duration(i) * rateStep
		path += fmt.Sprintf("L%.1f %.1fH%.1f", x(from), y, x(from+rateStep))
	}
	draw(`<path class="rate" d="%sV%dZ"/>`, path, rateTop+rateHeight)
	label(draw, rateTop+10, fmt.Sprintf("%d/s", most*int(time.Second/rateStep)))
	label(draw, rateTop+rateHeight, "0")
}

// drawDelays draws a dot for each operation, or for some of them, from 0.1 ms to 10 s.
func drawDelays(draw draw, x scale, ops []check.Op) {
	const decades = 5
	for i := range decades + 1 {
		y := delayTop + delayHeight - delayHeight*i/decades
		draw(`<path class="axis" d="M%d %dH%d"/>`, chartLeft, y, chartWidth)
		if i%2 == 1 {
			label(draw, y+4, []string{"1 ms", "100 ms", "10 s"}[i/2])
		}
	}
	every := len(ops)/mostDots + 1
	for i, o := range ops {
		if o.Outcome != client.Unknown && i%every != 0 {
			continue
		}
		share := (math.Log10((o.Ended - o.Began).Seconds()) + 4) / decades
		radius := 1.6
		if o.Outcome == client.Unknown {
			radius = 3
		}
		draw(`<circle class="%v" cx="%.1f" cy="%.1f" r="%.1f"/>`, o.Outcome, x(o.Began),
			delayTop+delayHeight-delayHeight*min(1, max(0, share)), radius)
	}
}

// Below each finding the page has a time line: what clients did with its keys around then, one
// operation a row. The bars show which operations overlapped, and not how long they took: most are
// so much shorter than the pauses between them that they would not be seen.

// timelineAround is how many operations a time line has before a finding, and how many after it.
const timelineAround = 6

// bar is an operation in a time line.
type bar struct {
	check.Op
	Left, Width int  // in percent
	Named       bool // the finding tells of it
}

// timeline makes the bars of a finding, nil if it names no key. ops are in the order of their
// beginning.
func timeline(f check.Finding, ops []check.Op) (bars []bar) {
	words := make(map[string]bool)
	for word := range strings.FieldsSeq(f.Text) {
		words[strings.TrimRight(word, ".,:;")] = true
	}
	ops = slices.DeleteFunc(slices.Clone(ops), func(o check.Op) bool {
		return !slices.ContainsFunc(o.Steps, func(s check.Step) bool { return words[s.Key] })
	})
	at, _ := slices.BinarySearchFunc(ops, f.At,
		func(o check.Op, t time.Duration) int { return int(o.Began - t) })
	var moments []time.Duration
	for i, o := range ops {
		named := strings.Contains(f.Text, o.String())
		if named || at-timelineAround <= i && i < at+timelineAround {
			bars = append(bars, bar{Op: o, Named: named})
			moments = append(moments, o.Began, o.Ended)
		}
	}
	slices.Sort(moments)
	percent := func(t time.Duration) int {
		return 100 * slices.Index(moments, t) / (len(moments) - 1)
	}
	for i, b := range bars {
		bars[i].Left, bars[i].Width = percent(b.Began), percent(b.Ended)-percent(b.Began)
	}
	return bars
}
