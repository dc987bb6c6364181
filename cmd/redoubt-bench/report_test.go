package main

import (
	"cmp"
	"strings"
	"testing"
	"time"
)

func TestTable(t *testing.T) {
	c := compare("requests/s", thousands)
	// The second system has half of the rate in most rounds, though the rates themselves jump about.
	for i, rate := range []float64{100, 1000, 10_000} {
		c.add("one", "A", rate)
		c.add("two", "A", []float64{rate / 2, rate * 2, rate / 2}[i])
		c.add("one", "B", 0)
		c.add("two", "B", 1_234_567)
	}
	const want = `| requests/s | A | B |
| --- | ---: | ---: |
| one | 1,000 | 0 |
| two | 2,000 | 1,234,567 |
| two / one | 0.50 | - |

| requests/s | one | two | two / one |
| --- | ---: | ---: | ---: |
| A | 1,000 | 2,000 | 0.50 |
| B | 0 | 1,234,567 | - |

`
	var got strings.Builder
	b := &bench{out: &got}
	if err := cmp.Or(b.printTable(c.table()), b.printTable(transposed(c.table()))); err != nil ||
		got.String() != want {
		t.Errorf("%v, tables:\n%s\nwant:\n%s", err, &got, want)
	}
}

func TestMedian(t *testing.T) {
	for _, c := range []struct {
		values []float64
		want   float64
	}{{nil, 0}, {[]float64{3}, 3}, {[]float64{9, 1}, 5}, {[]float64{9, 1, 2}, 2},
		{[]float64{4, 3, 2, 1}, 2.5}} {
		if got := median(c.values); got != c.want {
			t.Errorf("median of %v is %v, want %v", c.values, got, c.want)
		}
	}
}

func TestThousands(t *testing.T) {
	for rate, want := range map[float64]string{0: "0", 12.4: "12", 999.5: "1,000",
		64766.84: "64,767", 1130000: "1,130,000", -123456: "-123,456"} {
		if got := thousands(rate); got != want {
			t.Errorf("%v is written %s, want %s", rate, got, want)
		}
	}
}

func TestPercentile(t *testing.T) {
	upTo := func(n int) (all []time.Duration) {
		for i := range n {
			all = append(all, time.Duration(i+1))
		}
		return all
	}
	for _, c := range []struct {
		n     int
		share float64
		want  time.Duration
	}{
		{0, 0.5, 0}, {1, 0.5, 1}, {1, 0.999, 1}, {2, 0.5, 1}, {3, 0.5, 2}, {100, 0.5, 50},
		{100, 0.99, 99}, {100, 0.999, 100},
		{1000, 0.999, 999}, {1001, 0.999, 1000}, {10_000, 0.999, 9990}, {10_000, 1, 10_000},
		{10, 0, 1},
	} {
		if got := percentile(upTo(c.n), c.share); got != c.want {
			t.Errorf("%v of %d values is %d, want %d", c.share, c.n, got, c.want)
		}
	}
	l := latencies{all: []time.Duration{time.Millisecond, 1500 * time.Microsecond, 2 * time.Second},
		took: time.Second, refused: 2, reason: refusal("no")}
	row := l.row("a", "b")
	if got, want := strings.Join(row, " "),
		"a (2 refused: no) b 3 1.50 2000.00 2000.00 2000.00"; got != want ||
		len(latencyTitles("a", "b")) != len(row) {
		t.Errorf("cells %q, want %q", got, want)
	}
}
