package command

import (
	"bytes"
	"cmp"
	"math"
	"slices"
	"strconv"

	"github.com/redoubtdb/redoubt/fsm/command/cfloat"
	"github.com/redoubtdb/redoubt/fsm/command/geohash"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The commands of places on the earth: first those that name members, then those that search for
// them. Places are members of a sorted set; package geohash tells how a score says where.

func geoSpecs() []*Spec {
	const searchComplexity = "O(N+log(M)) for N members near the shape and M in the set"
	stores := func(from int) []KeySpec {
		return append(oneKey("RO access"),
			KeySpec{Flags: "OW update", Keyword: "STORE", StartFrom: from, Step: 1},
			KeySpec{Flags: "OW update", Keyword: "STOREDIST", StartFrom: from, Step: 1})
	}
	return fromLevel(slotmap.LevelSecond, inGroup("geo", []*Spec{
		{Name: "geoadd", Arity: -5, Flags: Write | DenyOOM, Do: Parsed(parseGeoadd, runZadd),
			Keys: oneKey("RW update"), Since: "3.2.0", Complexity: "O(log(N)) a member, in a set of N",
			Summary: "Gives members of a sorted set their places on the earth"},
		{Name: "geopos", Arity: -2, Flags: ReadOnly, Do: Plain(runGeopos),
			Keys: oneKey("RO access"), Since: "3.2.0", Complexity: "O(N) for N members",
			Summary: "Answers where members are"},
		{Name: "geodist", Arity: -4, Flags: ReadOnly, Do: Parsed(parseGeodist, runGeodist),
			Keys: oneKey("RO access"), Since: "3.2.0", Complexity: "O(1)",
			Summary: "Answers how far it is from one member to another"},
		{Name: "geohash", Arity: -2, Flags: ReadOnly, Do: Plain(runGeohash),
			Keys: oneKey("RO access"), Since: "3.2.0", Complexity: "O(N) for N members",
			Summary: "Answers where members are, as geohash.org writes it"},
		{Name: "geosearch", Arity: -7, Flags: ReadOnly, Do: searches(searchForm{source: 1, options: 2}),
			Keys: oneKey("RO access"), Since: "6.2.0", Complexity: searchComplexity,
			Summary: "Finds the members in a circle or a box"},
		{Name: "geosearchstore", Arity: -8, Flags: Write | DenyOOM | Builds, Cross: Borrows,
			Do:   searches(searchForm{source: 2, options: 3, event: EventGeoSearchStore}),
			Keys: twoKeys("OW update", "RO access"), Since: "6.2.0", Complexity: searchComplexity,
			Summary: "Stores the members in a circle or a box"},
		{Name: "georadius", Arity: -6, Flags: Write | DenyOOM | Builds, Cross: Borrows,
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
		{Name: "georadiusbymember", Arity: -5, Flags: Write | DenyOOM | Builds, Cross: Borrows,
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
	}))
}

// Error texts of places and distances.
const (
	errPlaceF   = "ERR invalid longitude,latitude pair %s,%s"
	errUnit     = "ERR unsupported unit provided. please use M, KM, FT, MI"
	errRadius   = "ERR need numeric radius"
	errWidth    = "ERR need numeric width"
	errHeight   = "ERR need numeric height"
	errNegative = "ERR radius cannot be negative"
	errBoxSize  = "ERR height or width cannot be negative"
)

// parsePlace reads a longitude and a latitude.
func parsePlace(a *Args, args [][]byte) (p geohash.Place) {
	p.Lon = parseFloat(a, args[0], resp.ErrNotFloat)
	p.Lat = parseFloat(a, args[1], resp.ErrNotFloat)
	if !a.Failed() && !p.OnMap() {
		a.Failf(errPlaceF, sixDecimals(p.Lon), sixDecimals(p.Lat))
	}
	return p
}

func parseFloat(a *Args, arg []byte, problem string) float64 {
	f, ok := cfloat.ParseDouble(arg)
	if !ok {
		a.Fail(problem)
	}
	return f
}

// sixDecimals is C's %f.
func sixDecimals(f float64) string {
	if math.IsInf(f, 0) {
		return string(resp.AppendDouble(nil, f))
	}
	return strconv.FormatFloat(f, 'f', 6, 64)
}

// parseUnit returns how many metres a unit of length has.
func parseUnit(a *Args, arg []byte) float64 {
	switch {
	case EqualFold(arg, "M"):
		return 1
	case EqualFold(arg, "KM"):
		return 1000
	case EqualFold(arg, "FT"):
		return 0.3048
	case EqualFold(arg, "MI"):
		return 1609.34
	}
	a.Fail(errUnit)
	return 0
}

// parseGeoadd converts the arguments of GEOADD to those of ZADD.
func parseGeoadd(a *Args) (o zaddOptions) {
	places := a.All[2:]
	for len(places) > 0 && !IsAny(places[0], "GT", "LT", "INCR") && o.take(places[0]) {
		places = places[1:]
	}
	if len(places) == 0 || len(places)%3 != 0 || o.onlyNew && o.onlyOld {
		a.Fail(resp.ErrSyntax)
		return o
	}
	for ; len(places) > 0 && !a.Failed(); places = places[3:] {
		score := parsePlace(a, places).Score()
		o.pairs = append(o.pairs, strconv.AppendUint(nil, uint64(score), 10), places[2])
	}
	return o
}

// IsAny reports whether an argument is one of some words, as EqualFold compares them.
func IsAny(arg []byte, words ...string) bool {
	return slices.ContainsFunc(words, func(word string) bool { return EqualFold(arg, word) })
}

// eachPlace replies with an array: it calls write with each named member's place, or missing if the
// member does not exist.
func eachPlace(c *Ctx, write func(p geohash.Place), missing func()) {
	z, ok := getZSet(c, c.Args[1])
	if !ok {
		return
	}
	c.W.Array(len(c.Args) - 2)
	for _, member := range c.Args[2:] {
		if score, ok := scoreOf(z, member); ok {
			write(geohash.PlaceOf(score))
		} else {
			missing()
		}
	}
}

func runGeopos(c *Ctx) {
	eachPlace(c, func(p geohash.Place) { writePlace(c, p) }, c.W.NullArray)
}

func writePlace(c *Ctx, p geohash.Place) {
	c.W.Array(2)
	writeDegrees(c, p.Lon)
	writeDegrees(c, p.Lat)
}

// writeDegrees replies with 17 decimals, without zeros at the end.
func writeDegrees(c *Ctx, f float64) {
	text := strconv.AppendFloat(nil, f, 'f', cfloat.LongDecimals, 64)
	text = bytes.TrimSuffix(bytes.TrimRight(text, "0"), []byte("."))
	if string(text) == "-0" {
		text = text[1:]
	}
	c.W.DoubleText(text)
}

func runGeohash(c *Ctx) {
	eachPlace(c, func(p geohash.Place) { c.W.Bulk(p.Text()) }, c.W.Null)
}

// parseGeodist returns how many metres the unit has.
func parseGeodist(a *Args) (unit float64) {
	switch len(a.All) {
	case 4:
		return 1
	case 5:
		return parseUnit(a, a.All[4])
	}
	a.Fail(resp.ErrSyntax)
	return 0
}

func runGeodist(c *Ctx, unit float64) {
	z, ok := getZSet(c, c.Args[1])
	if !ok {
		return
	}
	from, ok := scoreOf(z, c.Args[2])
	to, there := scoreOf(z, c.Args[3])
	if !ok || !there {
		c.W.Null()
		return
	}
	writeDistance(c, geohash.Distance(geohash.PlaceOf(from), geohash.PlaceOf(to))/unit)
}

// writeDistance replies with four decimals.
func writeDistance(c *Ctx, d float64) {
	const decimals = 10_000
	n := int64(math.RoundToEven(d * decimals))
	text := strconv.AppendInt(nil, n/decimals, 10)
	text = append(text, '.')
	digits := strconv.AppendInt(nil, decimals+n%decimals, 10)
	c.W.Bulk(append(text, digits[1:]...))
}

// GEOSEARCH and its relatives find the members in a circle or a box. They look at the cells that
// the shape reaches into. Unless they are sorted, the members come in Redis' order of these cells,
// and of the scores in them.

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
		if IsAny(args[i], "STORE", "STOREDIST") {
			i++
			keys = append(keys[:1], i)
		}
	}
	return keys, nil
}

// searchForm says what the arguments of a command of this kind are.
type searchForm struct {
	source  int   // position of the key to search
	options int   // position of the first option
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

	// Deferred errors, which Redis reports only after it has looked up the set. radiusProblem is
	// for the radius around a member, which Redis parses only if the set exists.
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
	case IsAny(name, "ASC", "DESC"):
		s.sorted, s.farthest = true, EqualFold(name, "DESC")
	case EqualFold(name, "COUNT") && more >= 1:
		if s.count = a.Int(rest[1]); s.count <= 0 {
			a.Fail(resp.ErrCountNotPositive)
		}
		return 2
	case s.form.around && stores && IsAny(name, "STORE", "STOREDIST") && more >= 1:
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

// where is like option, for the options that give GEOSEARCH its center and shape.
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
		c.alsoLooks(longSteps(stored))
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
	s.shape.Precompute()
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
			if far, ok := s.shape.Contains(place); ok {
				all = append(all, found{member: member, score: score, place: place, rough: far})
			}
			return true
		})
	}
	return s.arrange(all)
}

// arrange sorts and cuts what was found. It computes only those distances that are needed.
func (s *search) arrange(all []found) []found {
	sorts := s.sorted || s.count > 0 && !s.any
	if sorts && s.count > 0 && s.count < int64(len(all)) {
		all = shortlist(all, int(s.count), s.farthest)
	}
	if sorts || s.withDistance || s.storeDistance {
		for i := range all {
			all[i].distance, all[i].order = s.shape.Distance(all[i].place), i
		}
	}
	if sorts {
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
	rough    geohash.Rough
	distance float64 // metres from the center; set by arrange, and only if it is needed
	order    int     // the position in which it was found; set with distance
}

// shortlist drops the members that are clearly not among the n nearest, or farthest.
func shortlist(all []found, n int, farthest bool) []found {
	roughs := make([]geohash.Rough, len(all))
	for i := range all {
		roughs[i] = all[i].rough
	}
	slices.Sort(roughs)
	if farthest {
		last := roughs[len(roughs)-n]
		return slices.DeleteFunc(all, func(f found) bool { return f.rough.Below(last) })
	}
	return slices.DeleteFunc(all, func(f found) bool { return roughs[n-1].Below(f.rough) })
}

// nearest sorts by distance. Members that are equally far keep their order.
func nearest(all []found, farthest bool) {
	slices.SortFunc(all, func(a, b found) int {
		switch {
		case a.distance == b.distance:
			return a.order - b.order
		case farthest:
			return cmp.Compare(b.distance, a.distance)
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
