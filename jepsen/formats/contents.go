package formats

import (
	"context"
	"crypto/sha256"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/resp/client"
)

// Contents is what clients can read from a cluster, as sorted lines of text. The .want files hold
// the same lines, so their form never changes.
type Contents struct {
	Slots     []string // slots RANGE,… and the ids of the owner's master and replicas, sorted
	Users     []string // the lines of ACL LIST, without rules for commands, and may=COMMANDS
	Libraries []string // library NAME CODE
	Keys      []string // key DATABASE NAME TYPE PEXPIRETIME VALUE
}

// Diff returns the lines of want that c lacks, after "-", and those that only c has, after "+". It
// is empty if both are equal. To leave a part out, such as Slots after an import, clear it in both.
func (c Contents) Diff(want Contents) string {
	var diff strings.Builder
	surplus := map[string]int{}
	for _, line := range c.lines() {
		surplus[line]++
	}
	for _, line := range want.lines() {
		if surplus[line]--; surplus[line] < 0 {
			fmt.Fprintln(&diff, "-", line)
		}
	}
	for _, line := range c.lines() {
		if surplus[line] > 0 {
			fmt.Fprintln(&diff, "+", line)
		}
	}
	return diff.String()
}

func (c Contents) lines() []string { return slices.Concat(c.Slots, c.Users, c.Libraries, c.Keys) }

// Read returns the contents of the cluster of the node at addr, with the keys of all masters that
// have slots. The nodes must ask for no password, and must let clients select their databases.
func Read(dial client.Dial, addr string) (Contents, error) {
	all, masters, err := readNode(dial, addr, false)
	if err != nil {
		return Contents{}, err
	}
	for _, master := range masters {
		own, err := ReadNode(dial, master)
		if err != nil {
			return Contents{}, err
		}
		all.Keys = append(all.Keys, own.Keys...)
	}
	slices.Sort(all.Keys)
	return all, nil
}

// ReadNode is like Read, but returns only the keys that this master or replica has itself.
func ReadNode(dial client.Dial, addr string) (Contents, error) {
	c, _, err := readNode(dial, addr, true)
	return c, err
}

// KeysOfRedis returns the keys of one server of Redis or Valkey, which may be standalone.
func KeysOfRedis(dial client.Dial, addr string) ([]string, error) {
	conn, err := client.Open(context.Background(), dial, addr, 10*time.Second)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	commands := conn.Do("COMMAND", "LIST").Value.String()
	r := &reader{conn: conn, levelOne: !strings.Contains(commands, "hpexpiretime")}
	keys := r.allKeys()
	return keys, r.err
}

// ReadSingle is like Read for a single server, which has no slots and no CLUSTER commands.
func ReadSingle(dial client.Dial, addr string) (Contents, error) {
	conn, err := client.Open(context.Background(), dial, addr, 10*time.Second)
	if err != nil {
		return Contents{}, err
	}
	defer conn.Close()
	r := &reader{conn: conn}
	return Contents{Users: r.users(), Libraries: r.libraries(), Keys: r.allKeys()}, r.err
}

func readNode(dial client.Dial, addr string, keys bool) (c Contents, masters []string, err error) {
	conn, err := client.Open(context.Background(), dial, addr, 10*time.Second)
	if err != nil {
		return Contents{}, nil, err
	}
	defer conn.Close()
	r := &reader{conn: conn}
	c.Slots, masters = owners(r.do("CLUSTER", "NODES").String())
	c.Users = r.users()
	c.Libraries = r.libraries()
	if keys {
		c.Keys = r.keys()
	}
	if r.err != nil {
		return Contents{}, nil, fmt.Errorf("reading %s: %w", addr, r.err)
	}
	return c, masters, nil
}

// owners returns Contents.Slots, and the addresses of the masters with slots, from CLUSTER NODES.
// The lines do not say which member is the master, since a restart may change that.
func owners(nodes string) (lines, masters []string) {
	members, ranges := map[string][]string{}, map[string][]string{}
	for line := range strings.Lines(nodes) {
		f := strings.Fields(line)
		id, master := f[0], f[3]
		if master == "-" {
			master = id
		}
		members[master] = append(members[master], id)
		moving := func(slots string) bool { return strings.HasPrefix(slots, "[") }
		if slots := slices.DeleteFunc(f[8:], moving); len(slots) > 0 {
			addr, _, _ := strings.Cut(f[1], "@")
			masters, ranges[id] = append(masters, addr), slots
		}
	}
	for id, slots := range ranges {
		slices.Sort(members[id])
		lines = append(lines, "slots "+strings.Join(slots, ",")+" "+strings.Join(members[id], " "))
	}
	slices.Sort(lines)
	return lines, masters
}

// reader sends commands until one fails. From then on all replies are empty.
type reader struct {
	conn     *client.Conn
	levelOne bool // no field expires, and the node refuses HPEXPIRETIME
	err      error
}

func (r *reader) do(words ...string) resp.Value {
	if r.err != nil {
		return resp.Value{}
	}
	reply := r.conn.Do(words...)
	if reply.Err != nil {
		r.err = fmt.Errorf("%q: %w", words, reply.Err)
		return resp.Value{}
	}
	return reply.Value
}

// users returns the lines of ACL LIST. How they spell the rules for commands depends on which
// commands a release has, so the results of a few dry runs stand in for those rules.
func (r *reader) users() (lines []string) {
	for _, line := range texts(r.do("ACL", "LIST")) {
		words := slices.DeleteFunc(strings.Fields(line), func(word string) bool {
			return word[0] == '+' || word[0] == '-'
		})
		var allowed []string
		for _, command := range []string{"PING", "FLUSHALL", "GET app:1", "SET app:1 v",
			"ZCARD app:1", "GET other:1", "SET other:1 v", "PUBLISH news.1 m"} {
			ask := append([]string{"ACL", "DRYRUN", words[1]}, strings.Fields(command)...)
			if r.do(ask...).String() == "OK" {
				allowed = append(allowed, command)
			}
		}
		lines = append(lines, fmt.Sprintf("%s may=%q", strings.Join(words, " "), allowed))
	}
	slices.Sort(lines)
	return lines
}

func (r *reader) libraries() (lines []string) {
	for _, library := range r.do("FUNCTION", "LIST", "WITHCODE").Array() {
		f := fields(library)
		lines = append(lines, fmt.Sprintf("library %s %+q", f["library_name"], f["library_code"]))
	}
	slices.Sort(lines)
	return lines
}

var databaseLine = regexp.MustCompile(`(?m)^db(\d+):`)

func (r *reader) keys() []string {
	r.do("READONLY")
	r.levelOne = strings.Contains(r.do("CLUSTER", "INFO").String(), "cluster_level:1\r")
	return r.allKeys()
}

func (r *reader) allKeys() (lines []string) {
	for _, db := range databaseLine.FindAllStringSubmatch(r.do("INFO", "keyspace").String(), -1) {
		r.do("SELECT", db[1])
		for _, key := range texts(r.do("KEYS", "*")) {
			kind := r.do("TYPE", key).String()
			lines = append(lines, fmt.Sprintf("key %s %+q %s %s %s", db[1], key, kind,
				r.do("PEXPIRETIME", key), shorten(r.value(key, kind))))
		}
	}
	slices.Sort(lines)
	return lines
}

// shorten replaces the end of a long value with the length and the hash of the whole.
func shorten(value string) string {
	if len(value) <= 600 {
		return value
	}
	return fmt.Sprintf("%s... length=%d sha256=%x", value[:60], len(value),
		sha256.Sum256([]byte(value)))
}

// value returns a key's value in a form that does not depend on how it is stored.
func (r *reader) value(key, kind string) string {
	switch kind {
	case "string":
		return strconv.QuoteToASCII(r.do("GET", key).String())
	case "list":
		return fmt.Sprintf("%+q", texts(r.do("LRANGE", key, "0", "-1")))
	case "set":
		return fmt.Sprintf("%+q", slices.Sorted(slices.Values(texts(r.do("SMEMBERS", key)))))
	case "zset":
		pairs := texts(r.do("ZRANGE", key, "0", "-1", "WITHSCORES"))
		for i := 1; i < len(pairs); i += 2 { // with 17 digits, as release 0.2.0 answers
			if score, err := strconv.ParseFloat(pairs[i], 64); err == nil && !math.IsInf(score, 0) {
				pairs[i] = strconv.FormatFloat(score, 'g', 17, 64)
			}
		}
		return fmt.Sprintf("%+q", pairs)
	case "hash":
		return r.hash(key)
	case "stream":
		return r.stream(key)
	}
	return "" // the line has the type
}

// hash returns FIELD=VALUE for each field, with @PEXPIRETIME if the field expires.
func (r *reader) hash(key string) string {
	pairs := slices.Collect(slices.Chunk(texts(r.do("HGETALL", key)), 2))
	slices.SortFunc(pairs, slices.Compare)
	ask := []string{"HPEXPIRETIME", key, "FIELDS", strconv.Itoa(len(pairs))}
	for _, pair := range pairs {
		ask = append(ask, pair[0])
	}
	expiries := slices.Repeat([]string{"-1"}, len(pairs))
	if !r.levelOne {
		expiries = texts(r.do(ask...))
	}
	var words []string
	for i, expiry := range expiries {
		word := fmt.Sprintf("%+q=%+q", pairs[i][0], pairs[i][1])
		if expiry != "-1" {
			word += "@" + expiry
		}
		words = append(words, word)
	}
	return strings.Join(words, " ")
}

// stream returns a stream's counters, groups and entries, without the times of deliveries.
func (r *reader) stream(key string) string {
	var b strings.Builder
	info := fields(r.do("XINFO", "STREAM", key))
	fmt.Fprintf(&b, "last=%s deleted=%s added=%s",
		info["last-generated-id"], info["max-deleted-entry-id"], info["entries-added"])
	for _, group := range r.do("XINFO", "GROUPS", key).Array() {
		g := fields(group)
		fmt.Fprintf(&b, " group=%+q delivered=%s read=%s",
			g["name"], g["last-delivered-id"], g["entries-read"])
		for _, consumer := range r.do("XINFO", "CONSUMERS", key, g["name"]).Array() {
			fmt.Fprintf(&b, " consumer=%+q", fields(consumer)["name"])
		}
		for _, pending := range r.do("XPENDING", key, g["name"], "-", "+", "1000000").Array() {
			p := texts(pending) // id, consumer, idle time, deliveries
			fmt.Fprintf(&b, " pending=%s,%+q,%s", p[0], p[1], p[3])
		}
	}
	for _, entry := range r.do("XRANGE", key, "-", "+").Array() {
		fmt.Fprintf(&b, " %s%+q", entry.Array()[0], texts(entry.Array()[1]))
	}
	return b.String()
}

func texts(array resp.Value) (words []string) {
	for _, v := range array.Array() {
		words = append(words, v.String())
	}
	return words
}

// fields reads an array in which names and values alternate.
func fields(array resp.Value) map[string]string {
	m := map[string]string{}
	for pair := range slices.Chunk(texts(array), 2) {
		m[pair[0]] = pair[1]
	}
	return m
}
