package cfloat

import (
	"bytes"
	"math"
	"strconv"
	"testing"

	"pgregory.net/rapid"
)

func TestParseDouble(t *testing.T) {
	good := map[string]float64{
		"0": 0, "-0": 0, "007": 7, "1.50": 1.5, ".5": 0.5, "5.": 5, "+5": 5, "1e3": 1000,
		"inf": math.Inf(1), "-InfiNity": math.Inf(-1), "0x10": 16, "-0X1P3": -8, "0x.8": 0.5,
		"0xe": 14, "4e-324": 4e-324, "0e-999": 0, "0x0p-9999": 0,
		"123456789012345678": 123456789012345678,
	}
	for text, want := range good {
		if got, ok := ParseDouble([]byte(text)); !ok || got != want {
			t.Errorf("%q: got %v, %v", text, got, ok)
		}
	}
	for _, text := range []string{
		"", " 1", "1 ", "-", ".", "-.", "1e", "0x", "0x_1", "1_0", "1e400", "-1e400", "1e-400",
		"0x1p-9999", "nan", "-nan", "1.2.3", "1f", "0b1", "--1",
	} {
		if got, ok := ParseDouble([]byte(text)); ok {
			t.Errorf("%q: got %v", text, got)
		}
	}
}

// TestParseShortDouble: the short way gives what the long one does, to the last bit.
func TestParseShortDouble(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		text := rapid.StringMatching(`-?[0-9]{0,9}\.?[0-9]{0,9}`).Draw(t, "text")
		got, ok := parseShortDouble([]byte(text))
		want, err := strconv.ParseFloat(text, 64)
		if ok && (err != nil || math.Float64bits(got) != math.Float64bits(want)) {
			t.Fatalf("%q: %v, want %v, %v", text, got, want, err)
		}
	})
}

// In lower case, invalid UTF-8 takes three times its memory.
func TestLongNonsenseIsNotCopied(t *testing.T) {
	text := bytes.Repeat([]byte{0xff}, 1<<10)
	allocs := testing.AllocsPerRun(1, func() {
		if _, ok := ParseDouble(text); ok {
			t.Error("it is taken for a number")
		}
	})
	if allocs > 0 {
		t.Errorf("%v allocations", allocs)
	}
}
