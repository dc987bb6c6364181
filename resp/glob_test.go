package resp

import (
	"strings"
	"testing"
)

func TestGlob(t *testing.T) {
	tests := []struct {
		pattern, s string
		want       bool
	}{
		{"", "", true}, {"", "a", false}, {"*", "a", true}, {"*", "", false}, {"**", "", false},
		{"a", "a", true}, {"a", "b", false}, {"a*", "a", true}, {"*a", "ba", true},
		{"*a", "ab", false},
		{"h?llo", "hello", true}, {"h?llo", "hllo", false}, {"h*llo", "heeello", true},
		{"*ab*ab", "abab", true}, {"*ab*ab", "ab", false}, {"*aab", "aaab", true},
		{"a*b*c", "axxbyyc", true},
		{"h[ae]llo", "hallo", true}, {"h[ae]llo", "hillo", false}, {"h[^e]llo", "hallo", true},
		{"h[^e]llo", "hello", false},
		{"h[a-c]llo", "hbllo", true}, {"h[c-a]llo", "hbllo", true}, {"h[a-c]llo", "hdllo", false},
		{`\*`, "*", true}, {`\*`, "a", false}, {`\`, `\`, true}, {`a\`, `a\`, true},
		{`[\]]`, "]", true}, {`[\-z]`, "-", true},
		{"[abc", "b", true}, {"[abc", "d", false}, {"[", "a", false}, {"[^", "a", true},
		{"[]", "]", false}, {"[^]", "x", true},
		{"[a-", "-", true}, {"[a-]", "]", true}, {"[a-]x", "^", true}, {"a**", "a", true},
		{"?*", "x", true}, {"*?", "x", true},
		{"*[", "xx", false}, {"x*y", "x", false},
		{"a*c", "abbc", true}, {"a*c", "abb", false}, {"a?c", "abc", true}, {"a?c", "ac", false},
		{"[^a-c]x", "bx", false}, {"[^a-c]x", "dx", true}, {"**a**", "bab", true},
		{"a", "ab", false},
	}
	for _, tt := range tests {
		if got := Glob([]byte(tt.pattern), []byte(tt.s)); got != tt.want {
			t.Errorf("Glob(%q, %q) = %v, want %v", tt.pattern, tt.s, got, tt.want)
		}
		if got := GlobFold(tt.pattern)(strings.ToUpper(tt.s)); got != tt.want {
			t.Errorf("GlobFold(%q, %q) = %v, want %v", tt.pattern, tt.s, got, tt.want)
		}
	}
	if Glob([]byte("A"), []byte("a")) {
		t.Error("case is ignored though it should not be")
	}
}

// GlobWithin gives up where Glob would take an hour.
func TestGlobWithin(t *testing.T) {
	for _, tt := range []struct {
		pattern, s, budget int
		gaveUp             bool
	}{
		{256, 512, 64 << 10, false}, {100, 10_000, 1 << 20, false}, {1 << 20, 1 << 21, 1 << 20, true},
	} {
		pattern := "*" + strings.Repeat("a", tt.pattern) + "b"
		left, s := tt.budget, []byte(strings.Repeat("a", tt.s))
		if GlobWithin([]byte(pattern), s, &left) || left < 0 != tt.gaveUp {
			t.Errorf("%d bytes and %d: %d of %d are left", tt.pattern, tt.s, left, tt.budget)
		}
	}
}

// TestShortGlob also guards against a pattern of a megabyte that kept a node busy for minutes.
func TestShortGlob(t *testing.T) {
	class := strings.Repeat("x", 1<<20)
	for _, tt := range []struct{ pattern, want string }{
		{"*[" + class + "]b", "*[x-x]b"}, {"[^" + class, "[^x-x]"}, {"a*[b-c]d", "a*[b-c]d"},
		{`\[` + class + "]", `\[` + class + "]"},
	} {
		if got := string(ShortGlob([]byte(tt.pattern))); got != tt.want {
			t.Errorf("%.20q became %.20q, not %q", tt.pattern, got, tt.want)
		}
	}
}

// Each name that is compared with a row of stars takes as long as the row is. A row does not become
// a lone star, which fits even the empty name in KEYS and SCAN.
func TestShortGlobOfStars(t *testing.T) {
	stars := strings.Repeat("*", 1<<20)
	for _, tt := range []struct{ pattern, want string }{
		{stars, "**"}, {"a" + stars + "b" + stars, "a**b**"}, {`\` + stars + "x", `\***x`},
		{"[" + stars + "]" + stars, "[*-*]**"}, {"a***b", "a***b"},
	} {
		if got := string(ShortGlob([]byte(tt.pattern))); got != tt.want {
			t.Errorf("%.20q became %.20q, not %q", tt.pattern, got, tt.want)
		}
	}
	if short, dropped := ShortGlobStars([]byte(stars + stars)); len(short)+dropped != 2*len(stars) {
		t.Errorf("%d stars are left, and %d were dropped", len(short), dropped)
	}
}

// FuzzShortGlob compares with all strings of one byte, and some longer ones.
func FuzzShortGlob(f *testing.F) {
	for _, class := range []string{"a-c", `\]`, "^", "a-]", "-", "--", "[", `z-\`, "\xff", "^-a"} {
		f.Add([]byte("*["+strings.Repeat(class, shortClass)+"]x"), []byte("abx"))
		f.Add([]byte("[^"+strings.Repeat(class, shortClass)), []byte("a"))
	}
	f.Fuzz(func(t *testing.T, pattern, s []byte) {
		short := ShortGlob(pattern)
		if len(short) > 4*len(pattern) {
			t.Fatalf("%q has become longer: %q", pattern, short)
		}
		all := [][]byte{s}
		for c := range 256 {
			all = append(all, []byte{byte(c)}, append([]byte{byte(c)}, s...))
		}
		for _, s := range all {
			if Glob(pattern, s) != Glob(short, s) {
				t.Fatalf("%q and %q differ about %q", pattern, short, s)
			}
		}
	})
}
