package manifest

import (
	"bytes"
	"fmt"
	"io"
	"strings"

	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What is inside the files. The writer and the reader parse them with the same code, so what was
// written can be read.

// contents is what an RDB file holds.
type contents struct {
	slots     [slotmap.SlotCount]bool // whose keys count
	keys      int64
	databases int // the highest that has such a key, plus one
	functions []string
}

// readRDB parses a whole RDB file, and counts its keys in the given slots.
func readRDB(r io.Reader, slots Slots) (*contents, error) {
	c := &contents{databases: 1}
	for slot := range slotmap.SlotsOf(slots) {
		c.slots[slot] = true
	}
	return c, rdb.NewReader(r).ReadRaw(c, 0)
}

// Function implements rdb.RawHandler.
func (c *contents) Function(code []byte) error {
	c.functions = append(c.functions, string(code))
	return nil
}

// Value implements rdb.RawHandler.
func (c *contents) Value(v rdb.Value) error {
	if c.slots[slotmap.KeySlot(v.Name)] {
		c.keys++
		c.databases = max(c.databases, v.DB+1)
	}
	return nil
}

// encodeFunctions returns an RDB file with libraries and without keys.
func encodeFunctions(codes []string) []byte {
	var file bytes.Buffer
	w := rdb.NewWriter(&file)
	w.Header(rdb.Version)
	for _, code := range codes {
		w.Function([]byte(code))
	}
	_ = w.Footer() // a buffer takes everything
	return file.Bytes()
}

// ParseUser reads a line of ACL LIST: "user NAME RULE...".
func ParseUser(line string) (*slotmap.User, bool) {
	rest, isUser := strings.CutPrefix(line, "user ")
	name, rules, hasRules := strings.Cut(rest, " ")
	return &slotmap.User{Name: name, Rules: rules}, isUser && hasRules
}

func encodeUsers(users []*slotmap.User) (file []byte) {
	for _, u := range users {
		file = fmt.Appendf(file, "user %s %s\n", u.Name, u.Rules)
	}
	return file
}

func decodeUsers(file []byte) (users []*slotmap.User, err error) {
	for line := range strings.Lines(string(file)) {
		u, ok := ParseUser(strings.TrimSuffix(line, "\n"))
		if !ok {
			return nil, fmt.Errorf("line %d is no user", len(users)+1)
		}
		users = append(users, u)
	}
	return users, nil
}
