package server

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/describe"
)

// parseRaw turns a raw reply, line ends written as "|", into nested values. Texts must not contain
// "|" themselves, except those of a known length. Sets come back sorted, maps as sorted "key=value"
// texts without the keys in skip.
func parseRaw(raw string, skip ...string) any {
	p := rawParser{rest: raw, skip: skip}
	return p.next()
}

type rawParser struct {
	rest string
	skip []string
}

func (p *rawParser) next() any {
	line, rest, _ := strings.Cut(p.rest, "|")
	if kind := line[0]; kind == '+' || kind == '-' { // names of subcommands hold a "|" too
		return p.status()
	}
	p.rest = rest
	n, _ := strconv.Atoi(line[1:])
	switch line[0] {
	case '$', '=':
		if n < 0 {
			return nil
		}
		text := p.rest[:n]
		p.rest = p.rest[n+1:]
		return text
	case ':':
		return n
	case '%':
		return p.mapping(n)
	case '*', '~':
		out := make([]any, n)
		for i := range out {
			out[i] = p.next()
		}
		if line[0] == '~' {
			slices.SortFunc(out, func(a, b any) int { return strings.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
		}
		return out
	}
	return line
}

func (p *rawParser) status() any {
	line, rest, _ := strings.Cut(p.rest, "|")
	p.rest = rest
	return line
}

func (p *rawParser) mapping(n int) any {
	var out []string
	for range n {
		key, value := p.next(), p.next()
		if !slices.Contains(p.skip, fmt.Sprint(key)) {
			out = append(out, fmt.Sprintf("%v=%v", key, value))
		}
	}
	slices.Sort(out)
	return out
}

// notInRedis names the commands that Redis 7.0 does not have, and the scripts that tests fake.
func notInRedis() []string {
	names := []string{
		"cluster|backup", "cluster|health",
		"expiry", "expiry|pause", "expiry|renew", "expiry|resume", "expiry|help",
		"cluster|groups", "cluster|verify", "cluster|rebalance", "cluster|recover",
		"eval", "eval_ro", "evalsha", "evalsha_ro", "fcall", "fcall_ro",
	}
	specs := command.Specs()
	for _, f := range slices.Concat(clusterCommands(), clientCommands(), roleCommands(),
		measureCommands()) {
		specs = append(specs, f.spec)
	}
	for _, s := range specs {
		if s.Since > "7.1" {
			names = append(names, s.Name)
		}
	}
	return names
}

// TestMissingCommands finds the commands of a real server that are not there.
func TestMissingCommands(t *testing.T) {
	t.Parallel()
	real, d := redis.Redis7.StartNode(t), newDesk(t)
	names := func(raw string) (out []string) {
		for _, name := range parseRaw(raw).([]any) {
			container, _, _ := strings.Cut(name.(string), "|")
			out = append(out, container)
		}
		return out
	}
	ours, theirs := names(d.ask("COMMAND", "LIST")), names(real.Ask("COMMAND", "LIST"))
	for _, name := range theirs {
		if !slices.Contains(ours, name) {
			t.Errorf("%s is missing", name)
		}
	}
}

// TestSpecsAreRedis compares what COMMAND INFO and COMMAND DOCS say of all commands with a real
// server. Arguments and history have tests of their own; summaries and complexities are our words.
func TestSpecsAreRedis(t *testing.T) {
	t.Parallel()
	real := redis.Redis7.StartNode(t)
	real.Ask("HELLO", "3")
	d := newDesk(t)
	d.proto = 3
	all := fmt.Sprint(parseRaw(d.ask("COMMAND", "LIST")))
	for name := range strings.SplitSeq(strings.Trim(all, "[]"), " ") {
		if slices.Contains(notInRedis(), name) {
			continue
		}
		got, want := parseRaw(d.ask("COMMAND", "INFO", name)), parseRaw(real.Ask("COMMAND", "INFO", name))
		if fmt.Sprint(withoutSubs(got)) != fmt.Sprint(withoutSubs(want)) {
			t.Errorf("COMMAND INFO %s:\n%v\nRedis:\n%v", name, got, want)
		}
		skip := []string{"arguments", "history", "subcommands", "summary", "complexity"}
		got = parseRaw(d.ask("COMMAND", "DOCS", name), skip...)
		want = parseRaw(real.Ask("COMMAND", "DOCS", name), skip...)
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("COMMAND DOCS %s:\n%v\nRedis:\n%v", name, got, want)
		}
	}
}

// withoutSubs cuts the subcommands off a description of one command, but leaves a mark of what kind
// of list they were in.
func withoutSubs(reply any) any {
	one, ok := reply.([]any)[0].([]any)
	if !ok {
		return reply
	}
	return one[:len(one)-1]
}

// TestArgumentsAreRedis compares the arguments that COMMAND DOCS documents. Their names and
// nesting are those of Redis 7.0.
func TestArgumentsAreRedis(t *testing.T) {
	t.Parallel()
	real := redis.StartNode(t)
	real.Ask("HELLO", "3")
	for _, name := range parseRaw(real.Ask("COMMAND", "LIST")).([]any) {
		name := name.(string)
		docs, _, _ := strings.Cut(real.Ask("COMMAND", "DOCS", name), "|$11|subcommands|")
		_, want, _ := strings.Cut(docs, "|$9|arguments|")
		var w resp.Writer
		w.SetProto(3)
		describe.WriteArguments(&w, name)
		got := strings.ReplaceAll(withoutNewer(string(w.Bytes())), "\r\n", "|")
		if got = strings.TrimSuffix(got, "|"); got != strings.TrimSuffix(want, "|") {
			t.Errorf("%s:\n%s\nRedis:\n%s", name, got, want)
		}
	}
}

// withoutNewer returns arguments in RESP3 byte for byte, but for display_text and those whose
// "since" is newer than 7.0.
func withoutNewer(list string) string {
	if list == "" {
		return ""
	}
	var kept []string
	for _, argument := range elements(list) {
		head, _, _ := strings.Cut(argument, "\n")
		fields, newer := elements(argument), false
		for i := 0; i < len(fields); i += 2 {
			switch fields[i] {
			case "$5\r\nsince\r\n":
				newer = strings.Fields(fields[i+1])[1] > "7.1"
			case "$12\r\ndisplay_text\r\n":
				head = fmt.Sprintf("%%%d\r", len(fields)/2-1)
				fields[i], fields[i+1] = "", ""
			case "$9\r\narguments\r\n":
				fields[i+1] = withoutNewer(fields[i+1])
			}
		}
		if !newer {
			kept = append(kept, head+"\n"+strings.Join(fields, ""))
		}
	}
	return fmt.Sprintf("%c%d\r\n%s", list[0], len(kept), strings.Join(kept, ""))
}

// elements cuts an array or a map into its parts.
func elements(raw string) (out []string) {
	for _, rest, _ := strings.Cut(raw, "\n"); rest != ""; {
		n := resp.Skip([]byte(rest))
		out, rest = append(out, rest[:n]), rest[n:]
	}
	return out
}

// TestNewerArguments looks for what came after Redis 7.0, which TestArgumentsAreRedis leaves out.
func TestNewerArguments(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	const filters = "MAXAGE NAME IDLE FLAGS LIB-NAME LIB-VER DB CAPA IP NOT-TYPE NOT-ID NOT-USER " +
		"NOT-ADDR NOT-LADDR NOT-NAME NOT-FLAGS NOT-LIB-NAME NOT-LIB-VER NOT-DB NOT-CAPA NOT-IP"
	for name, tokens := range map[string]string{
		"set": "IFEQ IFNE IFDEQ IFDNE", "hscan": "NOVALUES",
		"xadd": "KEEPREF DELREF ACKED", "xtrim": "KEEPREF DELREF ACKED",
		"zrank": "WITHSCORE", "zrevrank": "WITHSCORE",
		"client|kill": filters, "client|list": filters + " USER ADDR LADDR SKIPME",
		"commandlog|get": "SLOW LARGE-REPLY", "cluster|slot-stats": "SLOTSRANGE ORDERBY DESC",
	} {
		docs := d.ask("COMMAND", "DOCS", name)
		for token := range strings.FieldsSeq(tokens) {
			if !strings.Contains(docs, fmt.Sprintf("|token|$%d|%s|", len(token), token)) {
				t.Errorf("COMMAND DOCS %s lacks %s", name, token)
			}
		}
	}
	for _, top := range d.server.table.All() {
		for _, s := range append([]*command.Spec{top}, top.Subs...) {
			bare := len(s.Subs) > 0 || max(s.Arity, -s.Arity) == 1+strings.Count(s.Name, "|")
			if s.Since > "7.1" && !bare &&
				!strings.Contains(d.ask("COMMAND", "DOCS", s.Name), "|arguments|") {
				t.Errorf("COMMAND DOCS %s has no arguments", s.Name)
			}
		}
	}
}

// TestHistoryIsRedis compares which versions have changed each command. The texts are our own.
func TestHistoryIsRedis(t *testing.T) {
	t.Parallel()
	real := redis.Redis7.StartNode(t)
	d := newDesk(t)
	versions := func(name, docs string) (out []string) {
		docs, _, _ = strings.Cut(docs, "|$11|subcommands|")
		_, history, found := strings.Cut(docs, "|$7|history|")
		fields := strings.Split(history, "|")
		if !found {
			return nil
		}
		n, err := strconv.Atoi(strings.TrimLeft(fields[0], "*~"))
		if err != nil || len(fields) < 1+5*n {
			t.Fatalf("%s: %q", name, docs)
		}
		for i := range n {
			out = append(out, fields[1+5*i+2])
			if fields[1+5*i] != "*2" || fields[1+5*i+4] == "" {
				t.Errorf("%s: %q", name, fields[1+5*i:][:5])
			}
		}
		return out
	}
	for _, name := range parseRaw(real.Ask("COMMAND", "LIST")).([]any) {
		name := name.(string)
		want := versions(name, real.Ask("COMMAND", "DOCS", name))
		if got := versions(name, d.ask("COMMAND", "DOCS", name)); !slices.Equal(got, want) {
			t.Errorf("%s: %q, Redis: %q", name, got, want)
		}
	}
}

// containers are the commands whose subcommands this file answers for.
func containers() []string {
	return []string{"cluster", "config", "command", "slowlog", "latency", "module"}
}

func TestSubcommandsAreRedis(t *testing.T) {
	t.Parallel()
	real := redis.Redis7.StartNode(t)
	d := newDesk(t)
	for _, container := range append(containers(), "acl") {
		names := func(raw string) (out []string) {
			for _, name := range parseRaw(raw).([]any) {
				if !slices.Contains(notInRedis(), name.(string)) {
					out = append(out, name.(string))
				}
			}
			slices.Sort(out)
			return out
		}
		got := names(d.ask("COMMAND", "LIST", "FILTERBY", "PATTERN", container+"*"))
		want := names(real.Ask("COMMAND", "LIST", "FILTERBY", "PATTERN", container+"*"))
		if !slices.Equal(got, want) {
			t.Errorf("%s: %q, Redis: %q", container, got, want)
		}
	}
}

// TestCommandIsRedis compares the other replies of COMMAND, for commands that both servers have.
func TestCommandIsRedis(t *testing.T) {
	t.Parallel()
	real := redis.Redis7.StartNode(t)
	d := newDesk(t)
	for begin, ends := range map[string][]string{
		"COMMAND": {" FOO", " COUNT x"},
		"COMMAND LIST": {
			" FILTERBY", " FOO BAR", " FILTERBY FOO BAR", " FILTERBY MODULE json",
			" FILTERBY ACLCAT nosuch", " FILTERBY ACLCAT @admin",
			" FILTERBY PATTERN getex", " FILTERBY PATTERN GETE?",
		},
		"COMMAND GETKEYS": {
			"", " foo", " foo bar", " get", " get a", " get a b", " ping a", " ping a b",
			" config get", " config foo", " config get a", " command count", " move a 1",
			" mset a 1 b 2", " mset a", " msetnx a 1 b", " object encoding a", " object freq",
			" sintercard 2 a b", " sintercard 5 a b", " lmpop 1 a left", " eval x 0",
			" sort a by x get y limit 1 2 store b", " zunion 0", " zunionstore a 0 x",
		},
		"COMMAND GETKEYSANDFLAGS": {
			" get a", " mset a 1 b 2", " set a 1 get", " set a b", " rename a b",
			" sintercard 2 a b", " lmove a b left right", " sunionstore d a b",
			" sort a limit 1 2 store b store c", " sort_ro a get b", " lcs a b",
			" bitop and a b c", " georadius a 1 2 3 km store b",
			" georadiusbymember a b 3 km storedist c",
			" geosearchstore a b frommember c byradius 1 km", " pfcount a b", " pfmerge a b c",
			" bitfield a get u8 0", " bitfield a set u8 0 1", " zunionstore a 2 b c",
			" zunion 2 b c", " memory usage a", " object encoding a", " copy a b", " getex a",
			" pfdebug encoding a", " lmpop 2 a b left", " set a b ex 1 GET", " ping", " ping a",
		},
		"COMMAND INFO": {" foo", " get|foo", " config|foo", " Config|Get", " GET nosuch"},
		"COMMAND DOCS": {" foo", " get|x"},
		"LOLWUT":       {"", " 1 x", " VERSION 3", " VERSION x"},
	} {
		for _, end := range ends {
			line := begin + end
			d.want(line, real.Ask(strings.Split(line, " ")...))
		}
	}
}

// TestDebugIsRedis compares DEBUG's examples of all types, and keys that it makes.
func TestDebugIsRedis(t *testing.T) {
	t.Parallel()
	real := redis.Redis7.StartNode(t)
	d := newDesk(t)
	for _, proto := range []int{2, 3} {
		d.proto = proto
		real.Ask("HELLO", fmt.Sprint(proto))
		for _, name := range []string{
			"string", "integer", "double", "bignum", "null", "array", "set", "map", "verbatim", "true",
			"false", "FALSE", "foo",
		} {
			d.want("DEBUG PROTOCOL "+name, real.Ask("DEBUG", "PROTOCOL", name))
		}
	}
	for _, line := range []string{
		"DEBUG POPULATE x", "DEBUG POPULATE -1", "DEBUG POPULATE 5 k x", "DEBUG POPULATE 20 k 3",
		"DEBUG POPULATE 5000", "DEBUG POPULATE 5001", "DEBUG DIGEST", "DEBUG DIGEST-VALUE k:3 key:5000 x",
		"DEBUG OBJECT x", "DEBUG QUICKLIST-PACKED-THRESHOLD 1b",
	} {
		d.want(line, real.Ask(strings.Split(line, " ")...))
	}
}

func TestCommandCountsAndLists(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	all := d.server.table.All()
	d.want("COMMAND COUNT", fmt.Sprintf(":%d|", len(all)))
	if got := parseRaw(d.ask("COMMAND")).([]any); len(got) != len(all) {
		t.Errorf("COMMAND describes %d commands of %d", len(got), len(all))
	}
	if a, b := d.ask("COMMAND"), d.ask("COMMAND", "INFO"); a != b {
		t.Error("COMMAND and COMMAND INFO differ")
	}
	total := len(all)
	for _, spec := range all {
		total += len(spec.Subs)
	}
	if got := parseRaw(d.ask("COMMAND", "LIST")).([]any); len(got) != total {
		t.Errorf("COMMAND LIST lists %d of %d names", len(got), total)
	}
	d.proto = 3
	if got := d.ask("COMMAND", "DOCS"); !strings.HasPrefix(got, fmt.Sprintf("%%%d|", len(all))) {
		t.Errorf("COMMAND DOCS begins %.10q", got)
	}
	if got := d.ask("COMMAND", "DOCS", "cluster"); !strings.Contains(got, "|$14|cluster|groups|%") {
		t.Error("COMMAND DOCS cluster does not document cluster|groups")
	}
}

func TestHelpHasEverySubcommand(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	for _, container := range containers() {
		spec := d.server.table.Lookup([]byte(container))
		help := d.ask(spec.Name, "HELP")
		for _, sub := range spec.Subs {
			_, name, _ := strings.Cut(sub.Name, "|")
			if name != "slaves" && !strings.Contains(help, "|+"+strings.ToUpper(name)) {
				t.Errorf("%s HELP does not mention %s", spec.Name, name)
			}
		}
	}
}

// DEBUG OBJECT finds keys that are past their time, as long as nobody has deleted them.
func TestDebugObjectThatHasExpired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newScriptFixture(t, "--enable-debug-command", "yes")
		defer f.close()
		c := f.dial()
		c.want("+OK|", "SET k v PX 10")
		time.Sleep(time.Second)
		if got := c.do("DEBUG OBJECT k"); !strings.HasPrefix(got, "+Value at:") {
			t.Errorf("got %q", got)
		}
	})
}
