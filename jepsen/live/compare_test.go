package live

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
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
	conn       *client.Conn
	fieldTimes bool // the server knows HPEXPIRETIME
	err        error
}

func (r *reader) ask(words ...string) resp.Value { return r.askAll(words)[0] }

func (r *reader) askAll(commands ...[]string) []resp.Value {
	values := make([]resp.Value, len(commands))
	for i, reply := range r.conn.Pipeline(commands...) {
		if values[i] = reply.Value; reply.Err != nil && r.err == nil {
			r.err = fmt.Errorf("%.40q: %w", commands[i], reply.Err)
		}
	}
	return values
}

// askEach sends a command for each key, in one pipeline.
func (r *reader) askEach(keys []string, command func(i int, key string) []string) []resp.Value {
	commands := make([][]string, len(keys))
	for i, key := range keys {
		commands[i] = command(i, key)
	}
	return r.askAll(commands...)
}

// add reads all that a master has.
func (c contents) add(conn *client.Conn, fieldTimes bool) error {
	r := &reader{conn: conn, fieldTimes: fieldTimes}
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
		keys := texts(r.ask("KEYS", "*"))
		kinds := r.askEach(keys, func(_ int, key string) []string { return []string{"TYPE", key} })
		times := r.askEach(keys, func(_ int, key string) []string { return []string{"PEXPIRETIME", key} })
		values := r.askEach(keys, func(i int, key string) []string {
			return readCommand(kinds[i].String(), key)
		})
		for i, key := range keys {
			name := fmt.Sprintf("key %q of database %s", key, db)
			if c[name] != "" {
				return errors.New("two masters have the " + name)
			}
			c[name] = fmt.Sprintf("%s until %s: %q", kinds[i], times[i],
				r.parts(kinds[i].String(), key, values[i]))
		}
	}
	return r.err
}

// readCommand returns the command that reads a whole value. For an unknown type it fails.
func readCommand(kind, key string) []string {
	switch kind {
	case "list":
		return []string{"LRANGE", key, "0", "-1"}
	case "set":
		return []string{"SMEMBERS", key}
	case "zset":
		return []string{"ZRANGE", key, "0", "-1", "WITHSCORES"}
	case "hash":
		return []string{"HGETALL", key}
	case "stream":
		return []string{"XINFO", "STREAM", key, "FULL", "COUNT", "0"}
	}
	return []string{"GET", key}
}

// parts turns the reply to readCommand into texts that are the same for all servers.
func (r *reader) parts(kind, key string, value resp.Value) (parts []string) {
	switch kind {
	case "list":
		return texts(value)
	case "set":
		return slices.Sorted(slices.Values(texts(value)))
	case "zset":
		for pair := range slices.Chunk(value.Array(), 2) {
			parts = append(parts, pair[0].String(), fmt.Sprint(pair[1].Float()+0)) // -0 is 0
		}
		return parts
	case "hash":
		return r.fields(key, texts(value))
	case "stream":
		return streamParts(value)
	}
	text := value.String()
	if strings.HasPrefix(text, "HYLL") && len(text) >= 16 {
		text = text[:8] + text[16:] // without the cached count
	}
	return []string{text}
}

// fields returns each field of a hash with its value and its time.
func (r *reader) fields(key string, pairs []string) (fields []string) {
	question := []string{"HPEXPIRETIME", key, "FIELDS", strconv.Itoa(len(pairs) / 2)}
	for pair := range slices.Chunk(pairs, 2) {
		question, fields = append(question, pair[0]), append(fields, pair[0]+"="+pair[1])
	}
	if r.fieldTimes {
		for i, until := range texts(r.ask(question...)) {
			fields[i] += " until " + until
		}
	}
	slices.Sort(fields)
	return fields
}

// streamParts returns the entries, the groups, their consumers and what is pending.
func streamParts(info resp.Value) (parts []string) {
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
