package main

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// note tells what goes on.
func (b *bench) note(format string, args ...any) { fmt.Fprintf(b.progress, format+"\n", args...) }

// add adds a row to the table that is printed next.
func (b *bench) add(cells ...string) {
	b.rows = append(b.rows, cells)
	b.note("%s", strings.Join(cells, "  "))
}

// print prints the rows that were added, unless their measurement has ended with an error.
func (b *bench) print(err error, titles ...string) error {
	if err != nil {
		return err
	}
	return b.printTable(append([][]string{titles}, b.rows...))
}

// printTable writes Markdown. The first row has the titles, the first column is text, and the
// others are numbers.
func (b *bench) printTable(rows [][]string) error {
	var text string
	for i, cells := range rows {
		text += "| " + strings.Join(cells, " | ") + " |\n"
		if i == 0 {
			text += "| --- |" + strings.Repeat(" ---: |", len(cells)-1) + "\n"
		}
	}
	_, err := io.WriteString(b.out, text+"\n")
	return err
}

// transposed has a column for each row.
func transposed(rows [][]string) [][]string {
	columns := make([][]string, len(rows[0]))
	for _, cells := range rows {
		for i, cell := range cells {
			columns[i] = append(columns[i], cell)
		}
	}
	return columns
}

// comparison is numbers by system and title, one a round. Both keep the order in which they came.
type comparison struct {
	unit            string
	format          func(float64) string
	systems, titles []string
	values          map[[2]string][]float64
}

func compare(unit string, format func(float64) string) *comparison {
	return &comparison{unit: unit, format: format, values: map[[2]string][]float64{}}
}

func (c *comparison) add(system, title string, value float64) {
	if !slices.Contains(c.systems, system) {
		c.systems = append(c.systems, system)
	}
	if !slices.Contains(c.titles, title) {
		c.titles = append(c.titles, title)
	}
	at := [2]string{system, title}
	c.values[at] = append(c.values[at], value)
}

// table has a row with the medians of each system, and for all but the first a row with the ratios
// to the first.
func (c *comparison) table() [][]string {
	var pairs [][2]string
	for _, system := range c.systems[1:] {
		pairs = append(pairs, [2]string{system, c.systems[0]})
	}
	return c.tableWith(pairs)
}

// tableWith has the ratios of these pairs of systems instead, where both were measured.
func (c *comparison) tableWith(pairs [][2]string) [][]string {
	rows := [][]string{append([]string{c.unit}, c.titles...)}
	for _, system := range c.systems {
		rows = append(rows, c.row(system, func(title string) string {
			if values := c.values[[2]string{system, title}]; values != nil {
				return c.format(median(values))
			}
			return "-"
		}))
	}
	for _, p := range pairs {
		if slices.Contains(c.systems, p[0]) && slices.Contains(c.systems, p[1]) {
			rows = append(rows, c.row(p[0]+" / "+p[1], func(title string) string {
				return ratio(c.values[[2]string{p[0], title}], c.values[[2]string{p[1], title}])
			}))
		}
	}
	return rows
}

func (c *comparison) row(name string, cell func(title string) string) []string {
	cells := []string{name}
	for _, title := range c.titles {
		cells = append(cells, cell(title))
	}
	return cells
}

// ratio is the median of the rounds' ratios, for only what was measured one after the other is
// comparable on a machine that others use too.
func ratio(ours, theirs []float64) string {
	var ratios []float64
	for i := range min(len(ours), len(theirs)) {
		if theirs[i] > 0 {
			ratios = append(ratios, ours[i]/theirs[i])
		}
	}
	if ratios == nil {
		return "-"
	}
	return twoDigits(median(ratios))
}

// median is the middle value, or the mean of the two in the middle; of nothing it is 0.
func median(values []float64) float64 {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(values))
	n := len(sorted)
	return (sorted[(n-1)/2] + sorted[n/2]) / 2
}

// percentile is the smallest value that at least the given share of all do not exceed. The values
// are sorted; of none it is 0.
func percentile(sorted []time.Duration, share float64) time.Duration {
	if len(sorted) == 0 {
		return 0
	}
	rank := int(math.Ceil(share * float64(len(sorted))))
	return sorted[min(len(sorted), max(1, rank))-1]
}

// row is a title, further cells, and then the rate and the middle, tail and end of the latencies.
func (l latencies) row(title string, cells ...string) []string {
	if l.refused > 0 {
		title += fmt.Sprintf(" (%d refused: %v)", l.refused, l.reason)
	}
	row := slices.Concat([]string{title}, cells, []string{thousands(l.rate())})
	for _, share := range []float64{0.5, 0.99, 0.999, 1} {
		row = append(row, milliseconds(percentile(l.all, share)))
	}
	return row
}

// latencyTitles are those of such rows.
func latencyTitles(first ...string) []string {
	return append(first, "requests/s", "p50, ms", "p99, ms", "p99.9, ms", "max, ms")
}

// thousands writes a number as people read it: 64,700.
func thousands[T int | float64](n T) string {
	text := strconv.Itoa(int(math.Round(float64(n))))
	for i := len(text) - 3; i > 0 && text[i-1] != '-'; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

func twoDigits(v float64) string { return fmt.Sprintf("%.2f", v) }

func milliseconds(d time.Duration) string { return twoDigits(d.Seconds() * 1000) }
