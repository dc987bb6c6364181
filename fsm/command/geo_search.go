package command

import (
	"cmp"
	"math"
	"slices"

	"github.com/redoubtdb/redoubt/fsm/command/geohash"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
)

// GEOSEARCH and its relatives find the members in a circle or a box. They look at nine cells of the
// grid whose cells are about as large as the shape: the one of the center and its neighbours, as
// far as the shape reaches into them. In Redis' order of these cells, and of scores in them, the
// members come unless they are sorted; so that order is kept.

func geoSearchSpecs() []*Spec {
	const searchComplexity = "O(N+log(M)) for N members near the shape and M in the set"
	stores := func(from int) []KeySpec {
		return append(oneKey("RO access"),
			KeySpec{Flags: "OW update", Keyword: "STORE", StartFrom: from, Step: 1},
			KeySpec{Flags: "OW update", Keyword: "STOREDIST", StartFrom: from, Step: 1})
	}
	return inGroup("geo", []*Spec{
		{Name: "geosearch", Arity: -7, Flags: ReadOnly, Do: searches(searchForm{source: 1, options: 2}),
			Keys: oneKey("RO access"), Since: "6.2.0", Complexity: searchComplexity,
			Summary: "Finds the members in a circle or a box"},
		{Name: "geosearchstore", Arity: -8, Flags: Write | DenyOOM | Builds,
			Do:   searches(searchForm{source: 2, options: 3, event: EventGeoSearchStore}),
			Keys: twoKeys("OW update", "RO access"), Since: "6.2.0", Complexity: searchComplexity,
			Summary: "Stores the members in a circle or a box"},
		{Name: "georadius", Arity: -6, Flags: Write | DenyOOM | Builds,
			Do: searches(searchForm{source: 1, options: 6, around: true,
				event: EventGeoRadiusStore}),
			Keys: stores(6), FindKeys: georadiusKeys, Since: "3.2.0", Complexity: searchComplexity,
			Summary: "Finds, or stores, the members around a place", DeprecatedSince: "6.2.0",
			ReplacedBy: "`GEOSEARCH` and `GEOSEARCHSTORE` with the `BYRADIUS` argument"},
		{Name: "georadius_ro", Arity: -6, Flags: ReadOnly,
			Do:   searches(searchForm{source: 1, options: 6, around: true}),
			Keys: oneKey("RO access"), Since: "3.2.10", Complexity: searchComplexity,
			Summary: "Finds the members around a place", DeprecatedSince: "6.2.0",
			ReplacedBy: "`GEOSEARCH` with the `BYRADIUS` argument"},
		{Name: "georadiusbymember", Arity: -5, Flags: Write | DenyOOM | Builds,
			Do:   searches(searchForm{source: 1, options: 5, around: true, event: EventGeoRadiusStore}),
			Keys: stores(5), FindKeys: georadiusKeys, Since: "3.2.0", Complexity: searchComplexity,
			Summary: "Finds, or stores, the members around one of them", DeprecatedSince: "6.2.0",
			ReplacedBy: "`GEOSEARCH` and `GEOSEARCHSTORE` with the " +
				"`BYRADIUS` and `FROMMEMBER` arguments"},
		{Name: "georadiusbymember_ro", Arity: -5, Flags: ReadOnly,
			Do:   searches(searchForm{source: 1, options: 5, around: true}),
			Keys: oneKey("RO access"), Since: "3.2.10", Complexity: searchComplexity,
			Summary: "Finds the members around one of them", DeprecatedSince: "6.2.0",
			ReplacedBy: "`GEOSEARCH` with the `BYRADIUS` and `FROMMEMBER` arguments"},
	})
}

// Error texts of searches.
const (
	errSearchMember = "ERR could not decode requested zset member"
	errSearchAny    = "ERR the ANY argument requires COUNT argument"
	errSearchStoreF = "ERR %s is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
	errSearchFromF  = "ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for %s"
	errSearchByF    = "ERR exactly one of BYRADIUS and BYBOX can be specified for %s"
)

// georadiusKeys finds the key of the last STORE or STOREDIST.
func georadiusKeys(args [][]byte) ([]int, error) {
	const options = 5
	if len(args) < 2 {
		return nil, ErrKeyArguments
	}
	keys := []int{1}
	for i := options; i+1 < len(args); i++ {
		if isAny(args[i], "STORE", "STOREDIST") {
			i++
			keys = append(keys[:1], i)
		}
	}
	return keys, nil
}

// searchForm says what the arguments of a command of this kind are.
type searchForm struct {
	source  int   // position of the key to search
	options int   // where they begin
	around  bool  // GEORADIUS: the circle stands before the options
	event   Event // of a result that is stored; empty: none is
}

// search is what GEOSEARCH and the like are asked for.
type search struct {
	form   searchForm
	target []byte // nil: the result is the reply

	members [][]byte // FROMMEMBER: the last is the center, but all have to be there
	shape   geohash.Shape
	located bool // there is a center
	sized   bool // there is a radius or a box

	withDistance, withScore, withPlace bool
	storeDistance                      bool

	sorted, farthest bool
	count            int64 // 0: all
	any              bool  // COUNT … ANY: those that are found first

	// What is wrong: Redis says so when it has seen the set. A radius around a member that follows
	// is read only if there is a set.
	problem, radiusProblem string
}

// searches is the handler of a command that searches.
func searches(form searchForm) Handler {
	return Parsed(func(a *Args) search {
		s := search{form: form}
		var options Args
		s.parse(&options, a.All)
		s.problem = options.problem
		return s
	}, runSearch)
}

func (s *search) parse(a *Args, args [][]byte) {
	const aroundPlace = 6
	switch {
	case s.form.around && s.form.options == aroundPlace:
		s.shape.Center = parsePlace(a, args[2:4])
		parseRadius(a, args[4:6], &s.shape)
	case s.form.around:
		var radius Args
		s.members = args[2:3]
		parseRadius(&radius, args[3:5], &s.shape)
		s.radiusProblem = radius.problem
	case s.form.event != "":
		s.target = args[1]
	}
	for rest := args[s.form.options:]; len(rest) > 0 && !a.Failed(); {
		rest = rest[s.option(a, rest):]
	}
	s.check(a, args[0])
}

// option reads one option and returns how many arguments it takes.
func (s *search) option(a *Args, rest [][]byte) int {
	stores, more := s.form.event != "", len(rest)-1
	switch name := rest[0]; {
	case EqualFold(name, "WITHDIST"):
		s.withDistance = true
	case EqualFold(name, "WITHHASH"):
		s.withScore = true
	case EqualFold(name, "WITHCOORD"):
		s.withPlace = true
	case EqualFold(name, "ANY"):
		s.any = true
	case isAny(name, "ASC", "DESC"):
		s.sorted, s.farthest = true, EqualFold(name, "DESC")
	case EqualFold(name, "COUNT") && more >= 1:
		if s.count = a.Int(rest[1]); s.count <= 0 {
			a.Fail(resp.ErrCountNotPositive)
		}
		return 2
	case s.form.around && stores && isAny(name, "STORE", "STOREDIST") && more >= 1:
		s.target, s.storeDistance = rest[1], EqualFold(name, "STOREDIST")
		return 2
	case !s.form.around && stores && EqualFold(name, "STOREDIST"):
		s.storeDistance = true
	case !s.form.around:
		return s.where(a, rest)
	default:
		a.Fail(resp.ErrSyntax)
	}
	return 1
}

// where is option for those that say where GEOSEARCH looks.
func (s *search) where(a *Args, rest [][]byte) int {
	more := len(rest) - 1
	switch name := rest[0]; {
	case EqualFold(name, "FROMMEMBER") && more >= 1 && (!s.located || s.members != nil):
		s.members, s.located = append(s.members, rest[1]), true
		return 2
	case EqualFold(name, "FROMLONLAT") && more >= 2 && s.members == nil:
		s.shape.Center, s.located = parsePlace(a, rest[1:3]), true
		return 3
	case EqualFold(name, "BYRADIUS") && more >= 2 && !s.shape.Box:
		parseRadius(a, rest[1:3], &s.shape)
		s.sized = true
		return 3
	case EqualFold(name, "BYBOX") && more >= 3 && (!s.sized || s.shape.Box):
		parseBox(a, rest[1:4], &s.shape)
		s.sized = true
		return 4
	}
	a.Fail(resp.ErrSyntax)
	return 1
}

// check looks at the options together.
func (s *search) check(a *Args, name []byte) {
	switch {
	case s.target != nil && (s.withDistance || s.withScore || s.withPlace):
		what := "GEOSEARCHSTORE"
		if s.form.around {
			what = "STORE option in GEORADIUS"
		}
		a.Failf(errSearchStoreF, what)
	case !s.form.around && !s.located:
		a.Failf(errSearchFromF, name)
	case !s.form.around && !s.sized:
		a.Failf(errSearchByF, name)
	case s.any && s.count == 0:
		a.Fail(errSearchAny)
	}
}

func runSearch(c *Ctx, s search) {
	z, ok := read[*keyspace.ZSet](c, c.Args[s.form.source])
	if !ok {
		return
	}
	if problem := s.locate(z); problem != "" {
		c.W.Error(problem)
		return
	}
	if s.target == nil {
		if !c.TooLong(s.steps(z)) {
			s.reply(c, s.find(z))
		}
		return
	}
	stored, ok := build(c, s.steps(z), func() *keyspace.ZSet {
		stored, all := keyspace.NewZSet(), s.find(z)
		for i := range all {
			score := all[i].score
			if s.storeDistance {
				score = all[i].distance / s.shape.Unit
			}
			stored.Set(all[i].member, score)
		}
		return stored
	})
	if ok {
		storeZSetAt(c, s.target, stored, s.form.event)
	}
}

// locate looks up the members that say where the center is, and returns what is wrong.
func (s *search) locate(z *keyspace.ZSet) (problem string) {
	if z == nil {
		return s.problem
	}
	for _, member := range s.members {
		score, ok := z.Score(member)
		if !ok {
			return errSearchMember
		}
		s.shape.Center = geohash.PlaceOf(score)
	}
	if s.radiusProblem != "" {
		return s.radiusProblem
	}
	return s.problem
}

// steps returns how many members find looks at, 0 if those are few in any case.
func (s *search) steps(z *keyspace.ZSet) (n int) {
	if zcard(z) <= QuickRead {
		return 0
	}
	for _, cell := range s.shape.Cells() {
		from, to := cell.Scores()
		n += z.RankOf(to, false) - z.RankOf(from, false)
	}
	return n
}

// find returns the members that are asked for, in their order.
func (s *search) find(z *keyspace.ZSet) (all []found) {
	if z == nil {
		return nil
	}
	s.shape.Fix()
	enough := int64(math.MaxInt64)
	if s.any {
		enough = s.count
	}
	for _, cell := range s.shape.Cells() {
		from, to := cell.Scores()
		first := z.RankOf(from, false)
		z.Range(first, z.Len(), func(member []byte, score float64) bool {
			if int64(len(all)) >= enough || score >= to {
				return false
			}
			place := geohash.PlaceOf(score)
			if metres, ok := s.shape.Holds(place); ok {
				all = append(all, found{member: member, score: score, place: place, distance: metres})
			}
			return true
		})
	}
	if s.sorted || s.count > 0 && !s.any {
		nearest(all, s.farthest)
	}
	if s.count > 0 {
		all = all[:min(int64(len(all)), s.count)]
	}
	return all
}

// found is a member that a search has found.
type found struct {
	member   []byte
	score    float64
	place    geohash.Place
	distance float64 // metres from the center
}

// nearest sorts by distance. Members that are equally far keep their order.
func nearest(all []found, farthest bool) {
	slices.SortStableFunc(all, func(a, b found) int {
		if farthest {
			a, b = b, a
		}
		return cmp.Compare(a.distance, b.distance)
	})
}

func (s *search) reply(c *Ctx, all []found) {
	width := 1
	for _, with := range [...]bool{s.withDistance, s.withScore, s.withPlace} {
		width += int(bitOf(with))
	}
	c.W.Array(len(all))
	for i := range all {
		f := &all[i]
		if width > 1 {
			c.W.Array(width)
		}
		c.W.Bulk(f.member)
		if s.withDistance {
			writeDistance(c, f.distance/s.shape.Unit)
		}
		if s.withScore {
			c.W.Int(int64(f.score))
		}
		if s.withPlace {
			writePlace(c, f.place)
		}
	}
}

// parseRadius reads a radius and its unit.
func parseRadius(a *Args, args [][]byte, s *geohash.Shape) {
	if s.Radius = parseFloat(a, args[0], errRadius); s.Radius < 0 {
		a.Fail(errNegative)
	}
	s.Unit = parseUnit(a, args[1])
}

// parseBox reads a width, a height and their unit.
func parseBox(a *Args, args [][]byte, s *geohash.Shape) {
	s.Box = true
	s.Width, s.Height = parseFloat(a, args[0], errWidth), parseFloat(a, args[1], errHeight)
	if s.Width < 0 || s.Height < 0 {
		a.Fail(errBoxSize)
	}
	s.Unit = parseUnit(a, args[2])
}
