package command

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
)

const ctxNow = 5000

var ctxKey = []byte("k")

// newTestCtx returns a context over one slot that holds "k" with an expire time.
func newTestCtx(applying bool, machineNow, expire int64) *Ctx {
	db := keyspace.New()
	c := &Ctx{W: &resp.Writer{}, Keys: db, Dict: db.Slot(1).In(0), Now: ctxNow, MachineNow: machineNow,
		Rand: NewRand(1), Applying: applying}
	c.Dict.Put(ctxKey, keyspace.CopyString([]byte("v")), expire)
	return c
}

func TestCtxHidesExpiredKeys(t *testing.T) {
	tests := []struct {
		name               string
		machineNow, expire int64
		there, needTick    bool
	}{
		{"no expire time", 4000, 0, true, false},
		{"in the future", 4000, ctxNow + 1, true, false},
		{"in its last millisecond", 4000, ctxNow, true, false},
		{"past, and not agreed on", 4000, ctxNow - 1, false, true},
		{"past, the machine in its last millisecond", ctxNow - 1, ctxNow - 1, false, true},
		{"past, and agreed on", ctxNow, ctxNow - 1, false, false},
	}
	for _, tt := range tests {
		c := newTestCtx(false, tt.machineNow, tt.expire)
		if there := c.Get(ctxKey) != nil; there != tt.there || c.NeedTick != tt.needTick {
			t.Errorf("%s: there %v, tick %v", tt.name, there, c.NeedTick)
		}
		if at, there := c.ExpireAt(ctxKey); there != tt.there || there && at != tt.expire ||
			!there && at != 0 {
			t.Errorf("%s: expire time %d, %v", tt.name, at, there)
		}
	}
}

func TestCtxTreatsExpiredKeysAsGone(t *testing.T) {
	const past = ctxNow - 1
	if c := newTestCtx(true, ctxNow, past); c.Del(ctxKey, EventDel) || c.Dict.Len() != 0 {
		t.Error("Del reports an expired key, or leaves it")
	}
	if c := newTestCtx(true, ctxNow, past); c.Edit(ctxKey) != nil || c.SetExpireAt(ctxKey, ctxNow+9) ||
		c.Persist(ctxKey) {
		t.Error("an expired key is edited")
	}
	c := newTestCtx(true, ctxNow, past)
	c.PutStringKeepTTL(ctxKey, []byte("new"), EventSet)
	if at, ok := c.ExpireAt(ctxKey); at != 0 || !ok {
		t.Errorf("the new value inherits the expire time %d", at)
	}
}

func TestCtxExpireTimes(t *testing.T) {
	value := func() keyspace.Value { return keyspace.CopyString([]byte("new")) }
	tests := []struct {
		name string
		do   func(c *Ctx)
		want int64
	}{
		{"Put drops it", func(c *Ctx) { c.Put(ctxKey, value(), EventSet) }, 0},
		{"PutExpireAt sets it", func(c *Ctx) { c.PutExpireAt(ctxKey, value(), 7000, EventSet) }, 7000},
		{"PutString sets it", func(c *Ctx) { c.PutString(ctxKey, []byte("new"), 7000, EventSet) }, 7000},
		{"PutStringKeepTTL keeps it",
			func(c *Ctx) { c.PutStringKeepTTL(ctxKey, []byte("new"), EventSet) }, 9000},
		{"SetExpireAt sets it", func(c *Ctx) { c.SetExpireAt(ctxKey, 8000) }, 8000},
		{"Persist removes it", func(c *Ctx) { c.Persist(ctxKey) }, 0},
		{"Touched leaves it", func(c *Ctx) { c.Touched(ctxKey, EventSet) }, 9000},
	}
	for _, tt := range tests {
		c := newTestCtx(true, ctxNow, 9000)
		before, _ := c.Dict.Rev(ctxKey)
		tt.do(c)
		if at, _ := c.ExpireAt(ctxKey); at != tt.want {
			t.Errorf("%s: got %d, want %d", tt.name, at, tt.want)
		}
		if after, _ := c.Dict.Rev(ctxKey); after == before {
			t.Errorf("%s: the revision stays", tt.name)
		}
	}
}

func TestViewMustNotWrite(t *testing.T) {
	value := keyspace.CopyString(nil)
	writes := map[string]func(c *Ctx){
		"Edit": func(c *Ctx) { c.Edit(ctxKey) }, "Put": func(c *Ctx) { c.Put(ctxKey, value, EventSet) },
		"Del":              func(c *Ctx) { c.Del(ctxKey, EventDel) },
		"PutExpireAt":      func(c *Ctx) { c.PutExpireAt(ctxKey, value, 1, EventSet) },
		"PutString":        func(c *Ctx) { c.PutString(ctxKey, nil, 1, EventSet) },
		"PutStringKeepTTL": func(c *Ctx) { c.PutStringKeepTTL(ctxKey, nil, EventSet) },
		"SetExpireAt":      func(c *Ctx) { c.SetExpireAt(ctxKey, 1) },
		"Persist":          func(c *Ctx) { c.Persist(ctxKey) },
		"Touched":          func(c *Ctx) { c.Touched(ctxKey, EventSet) },
		"editString":       func(c *Ctx) { editString(c, ctxKey) },
	}
	for name, write := range writes {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("%s writes in a view", name)
				}
			}()
			write(newTestCtx(false, ctxNow, 0))
		}()
	}
}

func TestTypedGetters(t *testing.T) {
	c := newTestCtx(true, ctxNow, 0)
	if s, ok := getString(c, ctxKey); !ok || string(s.Bytes()) != "v" {
		t.Error("getString")
	}
	if s, ok := getString(c, []byte("none")); !ok || s != nil {
		t.Error("getString of a missing key")
	}
	if s, ok := editList(c, []byte("none")); !ok || s != nil {
		t.Error("editList of a missing key")
	}
	for name, get := range map[string]func() bool{
		"getList":  func() bool { _, ok := getList(c, ctxKey); return ok },
		"editList": func() bool { _, ok := editList(c, ctxKey); return ok },
		"getHash":  func() bool { _, ok := getHash(c, ctxKey); return ok },
		"editHash": func() bool { _, ok := editHash(c, ctxKey); return ok },
		"getSet":   func() bool { _, ok := getSet(c, ctxKey); return ok },
		"editSet":  func() bool { _, ok := editSet(c, ctxKey); return ok },
	} {
		c.W.Reset()
		if get() || !strings.HasPrefix(string(c.W.Bytes()), "-WRONGTYPE ") {
			t.Errorf("%s of a string: reply %q", name, c.W.Bytes())
		}
	}
}

// TestKeysOnlyThroughCtx: handlers reach keys by the accessors of Ctx, which find the slot and the
// database, hide what has expired and name what happens. None of them touches the key space itself.
func TestKeysOnlyThroughCtx(t *testing.T) {
	files, err := filepath.Glob("*.go")
	if err != nil || len(files) < 10 {
		t.Fatalf("%d files: %v", len(files), err)
	}
	for _, name := range files {
		if name == "ctx.go" || strings.HasSuffix(name, "_test.go") {
			continue
		}
		fset := token.NewFileSet()
		file, err := parser.ParseFile(fset, name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(n ast.Node) bool {
			if s, ok := n.(*ast.SelectorExpr); ok && bypassesAccessors(s) {
				t.Errorf("%s: %s is used directly", fset.Position(s.Pos()), s.Sel.Name)
			}
			return true
		})
	}
}

// bypassesAccessors reports whether s names the key space, a part of it, or the machine's own time.
func bypassesAccessors(s *ast.SelectorExpr) bool {
	if x, ok := s.X.(*ast.Ident); ok && x.Name == "c" && s.Sel.Name == "Keys" {
		return true // Spec, Args and Wait have Keys too; a Ctx is always called c
	}
	return slices.Contains([]string{
		"DB", "DBs", "Slot", "Dict", "DictOf", "findDict", "DictIn", "Frozen", "MachineNow",
	}, s.Sel.Name)
}

// A read of a frozen copy holds no lock, so it must not look at the live keys. Here there are none.
func TestFrozenReadsNeedNoLiveKeys(t *testing.T) {
	table, frozen := newTestTable(t), newTestCtx(false, ctxNow, 0).Keys.Freeze()
	defer frozen.Release()
	for _, line := range []string{"KEYS *", "SCAN 0"} {
		for database, keys := range []int{1, 0} {
			c := &Ctx{Args: words(line), W: &resp.Writer{}, Frozen: frozen}
			c.Database = uint32(database)
			table.Lookup(c.Args[0]).Run(c)
			if reply := string(c.W.Bytes()); strings.Count(reply, "k") != keys || c.Len() != keys {
				t.Errorf("%s in database %d: %q, of %d keys", line, database, reply, c.Len())
			}
		}
	}
}

// The same holds for every command of all slots that may ask for a copy.
func TestAllLongReadsRunOnAFreeze(t *testing.T) {
	keys, long := newTestCtx(false, ctxNow, 0).Keys, 0
	frozen := keys.Freeze()
	defer frozen.Release()
	for _, s := range newTestTable(t).All() {
		if !s.Flags.Has(ReadOnly | AllSlots) {
			continue
		}
		args := words(s.Name + strings.Repeat(" 0", max(s.Arity, -s.Arity)-1))
		c := &Ctx{Args: args, W: &resp.Writer{}, Rand: NewRand(1), Keys: keys}
		c.MaxElements = -1 // any number is too many
		if s.Run(c); c.NeedCopy {
			long++
			c.Keys, c.Frozen, c.MaxElements = nil, frozen, 0
			s.Run(c) // panics if it uses the live keys
		}
	}
	if long == 0 {
		t.Error("no command has asked for a copy")
	}
}
