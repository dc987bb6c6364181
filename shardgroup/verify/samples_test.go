package verify

import (
	"reflect"
	"testing"

	"github.com/redoubtdb/redoubt/fsm"
)

func TestJudge(t *testing.T) {
	at := func(index, state uint64) fsm.Sample {
		return fsm.Sample{Index: index, Log: 1, State: state}
	}
	list := func(s ...fsm.Sample) []fsm.Sample { return s }
	three := []string{"a", "b", "c"}
	for _, c := range []struct {
		name     string
		data     []string
		seen     map[string][]fsm.Sample
		compared uint64
		index    uint64
		wrong    []string
	}{
		{"nobody answered", three, map[string][]fsm.Sample{"a": list(at(5, 1))}, 0, 0, nil},
		{"no entry in common", three, map[string][]fsm.Sample{"a": list(at(5, 1)),
			"b": list(at(6, 1))}, 0, 0, nil},
		{"all alike", three, map[string][]fsm.Sample{"a": list(at(5, 1), at(6, 2)),
			"b": list(at(5, 1), at(6, 2)), "c": list(at(5, 1))}, 6, 0, nil},
		{"one of three is wrong", three,
			map[string][]fsm.Sample{"a": list(at(5, 1)), "b": list(at(5, 2)), "c": list(at(5, 1))},
			5, 5, []string{"b"}},
		{"one lags, two differ: nobody can tell", three,
			map[string][]fsm.Sample{"a": list(at(5, 1)), "b": list(at(5, 2)), "c": list(at(4, 1))},
			5, 5, nil},
		{"three differ", three, map[string][]fsm.Sample{"a": list(at(5, 1)), "b": list(at(5, 2)),
			"c": list(at(5, 3))}, 5, 5, nil},
		{"one of two: nobody can tell", []string{"a", "b"},
			map[string][]fsm.Sample{"a": list(at(5, 1)), "b": list(at(5, 2))}, 5, 5, nil},
		{"two of four: nobody can tell", []string{"a", "b", "c", "d"}, map[string][]fsm.Sample{
			"a": list(at(5, 1)), "b": list(at(5, 2)), "c": list(at(5, 1)), "d": list(at(5, 2))}, 5,
			5, nil},
		{"the first difference counts", three, map[string][]fsm.Sample{
			"a": list(at(5, 1), at(6, 1), at(7, 1)), "b": list(at(5, 1), at(6, 2), at(7, 2)),
			"c": list(at(6, 1), at(7, 3))}, 7, 6, []string{"b"}},
		{"the logs differ", three, map[string][]fsm.Sample{"a": list(at(5, 1)), "b": list(at(5, 1)),
			"c": list(fsm.Sample{Index: 5, Log: 2, State: 1})}, 5, 5, []string{"c"}},
	} {
		v := compareSamples(c.data, c.seen)
		if v.compared != c.compared || v.index != c.index || !reflect.DeepEqual(v.wrong, c.wrong) {
			t.Errorf("%s: %+v", c.name, v)
		}
	}
}

func TestSamplesTravel(t *testing.T) {
	want := []fsm.Sample{{Index: 1, Log: 2, State: 3}, {Index: 1 << 60, Log: 1 << 63, State: 7}}
	got, err := decodeSamples(encodeSamples(want))
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%v %v", got, err)
	}
	other := encodeSamples(want)
	other[0]++
	if got, err := decodeSamples(append(other, 1, 2, 3)); err != nil || len(got) != 0 {
		t.Errorf("samples of another version: %v %v", got, err)
	}
	for _, bad := range [][]byte{nil, encodeSamples(want)[:20]} {
		if _, err := decodeSamples(bad); err == nil {
			t.Errorf("% x was taken", bad)
		}
	}
}
