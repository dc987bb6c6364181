package command

import (
	"bytes"
	"math"
	"slices"
	"strconv"

	"github.com/redoubtdb/redoubt/fsm/command/cfloat"
	"github.com/redoubtdb/redoubt/fsm/command/geohash"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Places are members of a sorted set; geohash.go tells how a score says where. This file has the
// commands that name members, geo_search.go those that look for them.

func geoSpecs() []*Spec {
	return fromLevel(slotmap.LevelSecond, append(inGroup("geo", []*Spec{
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
	}), geoSearchSpecs()...))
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

// parseGeoadd makes ZADD's arguments of GEOADD's.
func parseGeoadd(a *Args) (o zaddOptions) {
	places := a.All[2:]
	for len(places) > 0 && !isAny(places[0], "GT", "LT", "INCR") && o.take(places[0]) {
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

func isAny(arg []byte, words ...string) bool {
	return slices.ContainsFunc(words, func(word string) bool { return EqualFold(arg, word) })
}

// eachPlace replies with an array of what write makes of each member's place; missing stands for
// those that are not there.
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
	if c.W.Proto() == 3 {
		c.W.Raw(slices.Concat([]byte(","), text, []byte("\r\n")))
	} else {
		c.W.Bulk(text)
	}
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
