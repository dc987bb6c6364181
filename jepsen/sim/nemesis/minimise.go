package nemesis

import "slices"

// Minimise returns a schedule that still fails, with as few of the steps of s as it can find. It
// leaves out halves of them, then quarters, and so on down to single steps, until none can go. The
// last steps are tried first: what comes after a failure has no part in it.
//
// fails plays a schedule, several times if need be. If it misses a failure, a step stays that could
// have gone. The result is s, or a schedule that has been seen to fail, perhaps in another way.
func Minimise(s *Schedule, fails func(*Schedule) bool) *Schedule {
	for size := (len(s.Steps) + 1) / 2; size > 0; {
		before := len(s.Steps)
		for end := before; end > 0; end -= size {
			shorter := *s
			shorter.Steps = slices.Concat(s.Steps[:max(end-size, 0)], s.Steps[end:])
			if fails(&shorter) {
				s = &shorter
			}
		}
		if size > 1 || len(s.Steps) == before {
			size = min(size, len(s.Steps)+1) / 2
		}
	}
	return s
}
