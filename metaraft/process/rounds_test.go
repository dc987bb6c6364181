package process

import (
	"fmt"
	"testing"
)

// After the first round few peers are asked, but each in its turn, and a silent one always.
func TestRounds(t *testing.T) {
	const peers, silent = 4*restedPerRound + 1, "0"
	var r Rounds
	round := func(asked map[string]int) (n int) {
		due := r.Next()
		for i := range peers {
			if peer := fmt.Sprint(i); due(peer) {
				r.Note(peer, peer != silent)
				asked[peer]++
				n++
			}
		}
		return n
	}
	for range 2 {
		if n := round(map[string]int{}); n != peers {
			t.Errorf("the first round asks %d peers", n)
		}
		asked := map[string]int{}
		for range 4 {
			if n := round(asked); n != restedPerRound+1 {
				t.Errorf("a later round asks %d peers", n)
			}
		}
		if len(asked) != peers || asked[silent] != 4 {
			t.Errorf("four rounds have asked %v", asked)
		}
		r.Reset()
	}
}
