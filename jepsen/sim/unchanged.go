package sim

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// unchangedKey is a key that nobody changes: whatever happens to its slot, its value, the times at
// which it and its fields expire, and its groups of consumers stay as they are.
type unchangedKey struct {
	name   string
	dump   string
	expiry int // in ms since 1970, as its cluster told it
	field  int // of its field f, likewise
}

const (
	// unchangedSets is how many keys of each kind there are, in different slots.
	unchangedSets = 6
	// unchangedLife is when these keys expire, but for those that are to be gone soon.
	unchangedLife = 24 * time.Hour
	shortLife     = 3 * time.Second
	// tolerableLater is how much later something may expire after moves: see shardgroup/migrate.
	tolerableLater = 5 * time.Second
)

// keep writes the unchanged keys.
func keep(c *client.Cluster) (all []unchangedKey, err error) {
	life, soon := Ms(unchangedLife), Ms(shortLife)
	for i := range unchangedSets {
		s, h, z := fmt.Sprint("kept:s:", i), fmt.Sprint("kept:h:", i), fmt.Sprint("kept:z:", i)
		x, gone := fmt.Sprint("kept:x:", i), fmt.Sprint("short:", i)
		for _, words := range [][]string{
			{"SET", s, "value", "PX", life}, {"SET", gone, "value", "PX", soon},
			{"HSET", h, "f", "1", "g", "2"}, {"HPEXPIRE", h, life, "FIELDS", "1", "f"},
			{"ZADD", z, "-inf", "a", "-0", "b", "1.5", "c"}, {"PEXPIRE", z, life},
			{"XADD", x, "1-1", "a", "b"}, {"XADD", x, "2-1", "c", "d"},
			{"XADD", x, "3-1", "e", "f"},
			{"XGROUP", "CREATE", x, "group", "0"},
			{"XREADGROUP", "GROUP", "group", "reader", "COUNT", "2", "STREAMS", x, ">"},
			{"XACK", x, "group", "1-1"}, {"XDEL", x, "3-1"},
		} {
			if r := c.Do(context.Background(), words...); r.Err != nil {
				return nil, fmt.Errorf("%q: %w", words, r.Err)
			}
		}
		for _, name := range []string{s, h, z, x} {
			k, err := lookAt(c, name)
			if err != nil {
				return nil, err
			}
			all = append(all, k)
		}
	}
	return all, nil
}

// Ms writes a time as a number of milliseconds.
func Ms(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }

// lookAt reads an unchanged key.
func lookAt(c *client.Cluster, name string) (k unchangedKey, err error) {
	k.name = name
	for _, ask := range []struct {
		words []string
		take  func(r client.Reply)
	}{
		{[]string{"DUMP", name}, func(r client.Reply) { k.dump = r.Value.String() }},
		{[]string{"PEXPIRETIME", name}, func(r client.Reply) { k.expiry = r.Value.Integer() }},
		{[]string{"HPEXPIRETIME", name, "FIELDS", "1", "f"}, func(r client.Reply) {
			if all := r.Value.Array(); len(all) == 1 {
				k.field = all[0].Integer()
			}
		}},
	} {
		if ask.words[0] == "HPEXPIRETIME" && name[:len("kept:h")] != "kept:h" {
			continue
		}
		r := c.Do(context.Background(), ask.words...)
		if r.Err != nil {
			return k, fmt.Errorf("%q: %w", ask.words, r.Err)
		}
		ask.take(r)
	}
	return k, nil
}

// differs says how the key is not any more what it was, "" if it is.
func (k unchangedKey) differs(now unchangedKey) string {
	late := func(then, now int) bool {
		return now < then || now > then+int(tolerableLater.Milliseconds())
	}
	switch {
	case now.dump != k.dump:
		return fmt.Sprintf("%s was %q, and is %q", k.name, k.dump, now.dump)
	case late(k.expiry, now.expiry):
		return fmt.Sprintf("%s was to expire at %d, and now at %d", k.name, k.expiry, now.expiry)
	case late(k.field, now.field):
		return fmt.Sprintf("a field of %s was to expire at %d, and now at %d", k.name, k.field,
			now.field)
	}
	return ""
}
