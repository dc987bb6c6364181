package command

import (
	"bytes"
	"testing"
)

// A command that may need several groups says how it crosses, and no other does.
func TestEveryCommandSaysHowItCrosses(t *testing.T) {
	for _, top := range Specs() {
		for _, s := range append([]*Spec{top}, top.Subs...) {
			several := len(s.Keys) > 1 || s.FindKeys != nil || s.Flags.Has(AllSlots)
			for _, k := range s.Keys {
				several = several || k.Last != 0 || k.KeyNum
			}
			switch {
			case several != (s.Cross != 0):
				t.Errorf("%s: several keys: %v, but its Cross is %d", s.Name, several, s.Cross)
			case (s.Cross == Picks) != (s.Pick != 0):
				t.Errorf("%s: Cross and Pick disagree", s.Name)
			case s.Cross < Borrows && len(s.Keys) > 1:
				t.Errorf("%s: WithKeys cannot split keys that are used differently", s.Name)
			case s.Flags.Has(Blocking) && s.Cross != ByStream && s.Cross != TakesList &&
				s.Cross != TakesZSet && s.Cross != BorrowsEnds:
				t.Errorf("%s: it cannot wait in that way", s.Name)
			}
		}
	}
}

func TestWithKeys(t *testing.T) {
	specs := map[string]*Spec{}
	for _, s := range Specs() {
		s.derive()
		specs[s.Name] = s
	}
	for line, want := range map[string]string{ // the first and the last key are kept
		"mget a b c":                        "mget a c",
		"mset a 1 b 2 c 3":                  "mset a 1 c 3",
		"blpop a b c 1.5":                   "blpop a c 1.5",
		"blmpop 0 3 a b c left count 2":     "blmpop 0 2 a c left count 2",
		"xread count 1 streams a b c 1 2 $": "xread count 1 streams a c 1 $",
	} {
		args := bytes.Fields([]byte(line))
		s := specs[string(args[0])]
		keys, _ := s.KeyPositions(args)
		got := bytes.Join(s.WithKeys(args, keys, []int{keys[0], keys[2]}), []byte(" "))
		if string(got) != want {
			t.Errorf("%s: %s", line, got)
		}
	}
}
