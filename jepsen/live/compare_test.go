package live

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/resp/client"
)

// contents has a text for each key, with its type, value and times, and one for each library. It is
// read with ordinary commands, so it shares no code with the tool.
type contents map[string]string

// differences describes where a target differs from its source.
func (source contents) differences(target contents) (texts []string) {
	all := maps.Clone(source)
	maps.Copy(all, target)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		want, got := source[name], target[name]
		if want == got {
			continue
		}
		same := 0
		for same < min(len(want), len(got)) && want[same] == got[same] {
			same++
		}
		from := max(same-40, 0)
		texts = append(texts, fmt.Sprintf("%s, from byte %d:\n\tsource %.120q\n\ttarget %.120q",
			name, from, want[from:], got[from:]))
	}
	return texts
}

// reader asks a server, and keeps the errors.
type reader struct {
	conn *client.Conn
	err  error
}

func (r *reader) ask(words ...string) resp.Value {
	reply := r.conn.Do(words...)
	if reply.Err != nil && r.err == nil {
		r.err = fmt.Errorf("%.40q: %w", words, reply.Err)
	}
	return reply.Value
}

// add reads all that a master has. fieldTimes says that it knows HPEXPIRETIME.
func (c contents) add(conn *client.Conn, fieldTimes bool) error {
	r := &reader{conn: conn}
	for _, library := range r.ask("FUNCTION", "LIST", "WITHCODE").Array() {
		c["library "+named(library, "library_name")] = named(library, "library_code")
	}
	for line := range strings.Lines(r.ask("INFO", "keyspace").String()) {
		name, _, _ := strings.Cut(line, ":")
		db, ok := strings.CutPrefix(name, "db")
		if !ok {
			continue
		}
		r.ask("SELECT", db)
		for _, key := range texts(r.ask("KEYS", "*")) {
			name := fmt.Sprintf("key %q of database %s", key, db)
			if c[name] != "" {
				return errors.New("two masters have the " + name)
			}
			if text := r.key(key, fieldTimes); text != "" {
				c[name] = text
			}
		}
	}
	return r.err
}

// key returns "" if the key has expired meanwhile.
func (r *reader) key(key string, fieldTimes bool) string {
	var value any
	kind := r.ask("TYPE", key).String()
	switch kind {
	case "none":
		return ""
	case "string":
		value = r.text(key)
	case "list":
		value = texts(r.ask("LRANGE", key, "0", "-1"))
	case "set":
		value = slices.Sorted(slices.Values(texts(r.ask("SMEMBERS", key))))
	case "zset":
		var members []string
		for pair := range slices.Chunk(r.ask("ZRANGE", key, "0", "-1", "WITHSCORES").Array(), 2) {
			members = append(members, pair[0].String(), fmt.Sprint(pair[1].Float()+0))
		}
		value = members
	case "hash":
		value = r.hash(key, fieldTimes)
	case "stream":
		value = r.stream(key)
	default:
		r.err = fmt.Errorf("%q has the type %q", key, kind)
	}
	return fmt.Sprintf("%s until %s: %q", kind, r.ask("PEXPIRETIME", key), value)
}

// text returns a string, without the cached count if it is a HyperLogLog.
func (r *reader) text(key string) string {
	value := r.ask("GET", key).String()
	if strings.HasPrefix(value, "HYLL") && len(value) >= 16 {
		return value[:8] + value[16:]
	}
	return value
}

func (r *reader) hash(key string, fieldTimes bool) (fields []string) {
	for pair := range slices.Chunk(texts(r.ask("HGETALL", key)), 2) {
		until := "[-1]"
		if fieldTimes {
			until = fmt.Sprint(texts(r.ask("HPEXPIRETIME", key, "FIELDS", "1", pair[0])))
		}
		fields = append(fields, fmt.Sprintf("%q=%q until %s", pair[0], pair[1], until))
	}
	slices.Sort(fields)
	return fields
}

// stream returns the entries, the groups, their consumers and what is pending.
func (r *reader) stream(key string) (parts []string) {
	info := r.ask("XINFO", "STREAM", key, "FULL", "COUNT", "0")
	for _, name := range []string{"last-generated-id", "max-deleted-entry-id", "entries-added",
		"entries"} {
		parts = append(parts, name, named(info, name))
	}
	for _, group := range member(info, "groups").Array() {
		parts = append(parts, named(group, "name"), named(group, "last-delivered-id"),
			named(group, "pending"))
		for _, consumer := range member(group, "consumers").Array() {
			parts = append(parts, named(consumer, "name"))
		}
	}
	return parts
}

// member returns what follows a name in a list of names and values.
func member(list resp.Value, name string) resp.Value {
	for pair := range slices.Chunk(list.Array(), 2) {
		if pair[0].String() == name {
			return pair[1]
		}
	}
	return resp.Value{}
}

func named(list resp.Value, name string) string { return member(list, name).String() }

func texts(list resp.Value) (all []string) {
	for _, v := range list.Array() {
		all = append(all, v.String())
	}
	return all
}
