package slotmap

import (
	"cmp"
	"math"
	"slices"
)

// Share is what a group shall have of the slots, in proportion to the other groups.
type Share struct {
	Group  GroupID
	Weight float64 // 0: none
}

// Balance plans the migrations after which the slots that these groups own now are spread over them
// by weight, each group within one slot of its exact share. Of all such plans it moves the fewest
// slots, and cuts few ranges, so that a map stays short. Only Slots, From and To of a migration are
// set. The same map and shares give the same plan. There is none if all weights are 0.
func (m *Map) Balance(shares []Share) []Migration {
	var give, take []balance
	for _, b := range m.balances(shares) {
		switch {
		case b.surplus > 0:
			give = append(give, b)
		case b.surplus < 0:
			take = append(take, b)
		}
	}
	larger := func(a, b balance) int {
		size := func(n int) int { return max(n, -n) }
		return cmp.Or(size(b.surplus)-size(a.surplus), cmp.Compare(a.group, b.group))
	}
	slices.SortFunc(give, larger)
	slices.SortFunc(take, larger)
	var plan []Migration
	for len(give) > 0 && len(take) > 0 {
		from, to := &give[0], &take[0]
		n := min(from.surplus, -to.surplus)
		slots := m.choose(from, to.group, n)
		plan = append(plan, Migration{Slots: slots, From: from.group, To: to.group})
		if from.surplus -= n; from.surplus == 0 {
			give = give[1:]
		}
		if to.surplus += n; to.surplus == 0 {
			take = take[1:]
		}
	}
	return plan
}

// balance is how many slots a group has too many, or, if negative, too few.
type balance struct {
	group   GroupID
	surplus int
	left    []Range // its slots that no migration of the plan takes
	exact   float64 // the fractional part of its exact share
}

func (m *Map) balances(shares []Share) []balance {
	total, weights := 0, 0.0
	for _, s := range shares {
		total += m.Count(s.Group)
		weights += s.Weight
	}
	if weights <= 0 {
		return nil
	}
	out, rest := make([]balance, len(shares)), total
	for i, s := range shares {
		exact := float64(total) * s.Weight / weights
		whole := int(math.Floor(exact + 1e-6)) // allows for floating-point error
		rest -= whole
		out[i] = balance{s.Group, m.Count(s.Group) - whole, m.Ranges(s.Group), exact - float64(whole)}
	}
	// Rounding down leaves less than one slot per group. Among the groups whose share has a
	// fraction, those with a surplus get one first, which saves a move, then those with the largest
	// fraction.
	slices.SortFunc(out, func(a, b balance) int {
		keeps := func(x balance) int { return min(max(x.surplus, 0), 1) }
		owed := func(x balance) int {
			if x.exact > 1e-6 {
				return 1
			}
			return 0
		}
		return cmp.Or(owed(b)-owed(a), keeps(b)-keeps(a), cmp.Compare(b.exact, a.exact),
			cmp.Compare(a.group, b.group))
	})
	for i := range rest {
		out[i%len(out)].surplus--
	}
	return out
}

// choose takes n slots from a group. It prefers ranges adjacent to the target's slots, then small
// ranges, and splits only the last range that it takes.
func (m *Map) choose(from *balance, to GroupID, n int) (slots []Range) {
	before := func(r Range) bool { return r.Start > 0 && m.Owner(r.Start-1) == to }
	after := func(r Range) bool { return r.End < SlotCount-1 && m.Owner(r.End+1) == to }
	rank := func(r Range) int {
		if before(r) || after(r) {
			return r.Len()
		}
		return r.Len() + SlotCount
	}
	from.left = slices.Clone(from.left)
	slices.SortFunc(from.left, func(a, b Range) int {
		return cmp.Or(rank(a)-rank(b), int(a.Start)-int(b.Start))
	})
	for n > 0 {
		r := from.left[0]
		switch {
		case r.Len() <= n:
			from.left = from.left[1:]
		case before(r):
			r.End = r.Start + uint16(n) - 1
			from.left[0].Start = r.End + 1
		default:
			r.Start = r.End - uint16(n) + 1
			from.left[0].End = r.Start - 1
		}
		slots, n = append(slots, r), n-r.Len()
	}
	slices.SortFunc(slots, func(a, b Range) int { return int(a.Start) - int(b.Start) })
	return slots
}
