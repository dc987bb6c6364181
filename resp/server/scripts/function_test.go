package scripts

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// countingEngine counts the libraries that it loads. All register the same functions.
type countingEngine struct {
	Engine
	functions []slotmap.Function
	loads     int
}

func (e *countingEngine) Load(code []byte) (slotmap.Library, error) {
	e.loads++
	return slotmap.Library{Code: slotmap.Text(code), Functions: e.functions}, nil
}

func TestFunctionRestoreIsBounded(t *testing.T) {
	const refused = "-ERR all libraries together may take 4194304 bytes\r\n"
	quarter := strings.Repeat("x", slotmap.MaxLibraryBytes/4)
	for name, tc := range map[string]struct {
		codes     []string
		functions []slotmap.Function
		loads     int
		want      string
	}{
		"at the limit": {slices.Repeat([]string{quarter}, 4), nil, 4, "+OK\r\n"},
		"sum":          {slices.Repeat([]string{quarter}, 5), nil, 0, refused},
		"one":          {[]string{strings.Repeat(quarter, 5)}, nil, 0, refused},
		"number":       {make([]string, 100_000), nil, 0, refused},
		"descriptions": {make([]string, 100),
			[]slotmap.Function{{Description: slotmap.Text(quarter)}}, 4, refused},
	} {
		e, w := &countingEngine{functions: tc.functions}, new(resp.Writer)
		h := &Handler{Engine: e, Changing: NewChangeLock(),
			Change: func(context.Context, slotmap.Change) error { return nil }}
		functionRestore(h, t.Context(), [][]byte{nil, nil, rdb.DumpFunctions(tc.codes)}, w)
		if got := string(w.Bytes()); got != tc.want || e.loads != tc.loads {
			t.Errorf("%s: %q after %d loads", name, got, e.loads)
		}
	}
}

// INFO and CLUSTER SLOTS wait for the processor that FUNCTION LIST holds.
func TestFunctionListGivesUpHardPatterns(t *testing.T) {
	m := slotmap.NewMap("c", slotmap.Node{ID: "a"}, slotmap.Group{ID: "g"})
	for _, first := range "bcdefg" { // no name is too hard by itself
		l := slotmap.Library{Name: string(first) + strings.Repeat("a", 4000)}
		var err error
		if m, err = m.Apply(slotmap.AddLibraries([]slotmap.Library{l}, false)); err != nil {
			t.Fatal(err)
		}
	}
	h := &Handler{Map: func() *slotmap.Map { return m }}
	for pattern, want := range map[string]string{
		"*" + strings.Repeat("a", 2000) + "z": "-ERR the pattern takes too long",
		"[BC]*AAA":                            "*2\r\n",
	} {
		var w resp.Writer
		functionList(h, t.Context(), [][]byte{nil, nil, []byte("LIBRARYNAME"), []byte(pattern)}, &w)
		if got := string(w.Bytes()); !strings.HasPrefix(got, want) {
			t.Errorf("%.10s: %.50q", pattern, got)
		}
	}
}
