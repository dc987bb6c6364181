package load

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/persistence/rdb"
)

// The first pass finds the keys that cannot be loaded: those of types that the target lacks, values
// that its RESTORE would refuse, and keys that stand in the files twice.

// stringBytes is the longest string that a server holds.
const stringBytes = 512 << 20

// unfit counts the keys of one type that cannot be loaded.
type unfit struct {
	keys  int64
	first string // one of them, and its place
}

// lacks notes a key that cannot be loaded.
func (c *checkPass) lacks(l rdb.Lacking) error {
	if c.leavesOut(rdb.Value{Key: rdb.Key{Name: l.Name}}) {
		return nil
	}
	u := c.unfit[l.Type]
	if u.keys++; u.keys == 1 {
		u.first = fmt.Sprintf("%.200q of database %d, at byte %d of %s", l.Name, l.DB, l.Offset, c.name)
	}
	c.unfit[l.Type] = u
	c.unsupported++
	return nil
}

// problem returns why the value that was just read cannot be loaded, as its type; or "".
func (c *checkPass) problem(v *rdb.Value) (string, error) {
	if v.Kind == rdb.String {
		if v.Expanded > stringBytes {
			return "string of more than 512 MB", nil
		}
		return "", nil
	}
	problem := c.elements.check.Problem()
	err := c.elements.members.find(func(xxh3.Uint128) { problem = "with a member that stands twice" })
	if problem != "" {
		return v.Kind.String() + " " + problem, nil
	}
	return c.target.Lacks(v), adviseScratch(err)
}

// elementCheck is the rdb.Handler that looks at the elements of each collection.
type elementCheck struct {
	check   command.ValueCheck
	unique  bool // the collection's members are
	members twins
}

func (*elementCheck) Aux(_, _ []byte) error            { return nil }
func (*elementCheck) ResizeDB(_ int, _, _ int64) error { return nil }
func (*elementCheck) EndKey() error                    { return nil }

func (c *elementCheck) BeginKey(k rdb.Key) error {
	c.check.Begin(k)
	c.members.reset()
	c.unique = k.Kind != rdb.List && k.Kind != rdb.Stream
	return nil
}

func (c *elementCheck) Element(e rdb.Element) error {
	c.check.Element(e)
	if c.unique {
		c.members.add(xxh3.Hash128(e.A))
	}
	return nil
}

// unfitText lists the keys that cannot be loaded, a line for each type.
func (f *findings) unfitText() string {
	var text strings.Builder
	for _, kind := range slices.Sorted(maps.Keys(f.unfit)) {
		fmt.Fprintf(&text, "\n  %s: %d, such as %s", kind, f.unfit[kind].keys, f.unfit[kind].first)
	}
	return text.String()
}

// endCheck follows the first pass over all files of an import.
func (j *job) endCheck(ctx context.Context, f *findings) error {
	if len(f.unfit) > 0 && !j.skipUnsupported {
		return fmt.Errorf("there are keys that cannot be loaded: --skip-unsupported loads the rest%s",
			f.unfitText())
	}
	if err := j.findTwins(ctx, f); err != nil {
		return err
	}
	if len(f.unfit) > 0 {
		fmt.Printf("Note: these keys are left out:%s\n", f.unfitText())
	}
	return nil
}

func nameHash(v *rdb.Value) xxh3.Uint128 { return xxh3.Hash128Seed(v.Name, uint64(v.DB)) }

// findTwins fails if the files have a key twice. It then reads them again, for some of the names.
func (j *job) findTwins(ctx context.Context, f *findings) error {
	if f.names == nil {
		return nil
	}
	repeated, search := 0, &twinSearch{ctx: ctx, places: map[xxh3.Uint128]string{}}
	err := f.names.find(func(h xxh3.Uint128) {
		if repeated++; len(search.places) < namedKeys {
			search.places[h] = ""
		}
	})
	if err != nil || repeated == 0 {
		return adviseScratch(err)
	}
	defer j.progress.End()
	for _, search.importer = range j.files {
		err := search.reader("Checking").ReadRaw(search, 0)
		if err != nil && !search.isKnownDamage(err) {
			return err
		}
	}
	return fmt.Errorf("%d keys stand in the files more than once, as when a master's and its "+
		"replica's are named: --replace takes the last file's, --keep the first one's\n  %s",
		repeated, strings.Join(slices.Sorted(maps.Values(search.places)), "\n  "))
}

// twinSearch notes the names and the files of some keys.
type twinSearch struct {
	*importer
	ctx    context.Context
	places map[xxh3.Uint128]string
}

func (*twinSearch) Function([]byte) error { return nil }

func (s *twinSearch) Value(v rdb.Value) error {
	switch place, wanted := s.places[nameHash(&v)]; {
	case wanted && place == "":
		s.places[nameHash(&v)] = fmt.Sprintf("%.200q of database %d: %s", v.Name, v.DB, s.name)
	case wanted && !strings.HasSuffix(place, " "+s.name):
		s.places[nameHash(&v)] = place + ", " + s.name
	}
	return s.ctx.Err()
}
