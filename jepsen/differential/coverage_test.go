package differential

import (
	"bytes"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/differential/gen"
	"github.com/redoubtdb/redoubt/jepsen/differential/reply"
	"github.com/redoubtdb/redoubt/jepsen/tier"
)

// notCompared tells which commands of redis-server no test of this package lets it run, and why.
func notCompared() map[string]string {
	return map[string]string{
		"bgrewriteaof":        "there is no append only file: it takes a snapshot",
		"cluster|flushslots":  "takes all slots away, which the other comparisons need",
		"memory|malloc-stats": "is a report of jemalloc, which Redoubt has not",
		"migrate":             "needs a second server of each kind",
		"monitor":             "its lines have times and addresses; resp/server compares them",
		"module|load":         "both refuse it before it runs; there is no module interface",
		"module|loadex":       "likewise",
		"module|unload":       "likewise",
		"psync":               "is refused: replicas follow the log",
		"sync":                "answers with a file of another layout",
		"script|debug":        "is refused: there is no debugger",
	}
}

// compareRest sends the commands that no generator makes, and that leave the server as no other
// comparison expects it. So it comes last.
func compareRest(t *testing.T, s *servers) {
	for _, proto := range []int{2, 3} {
		c := s.client(t, gen.New(s.seed*1000+800+uint64(proto)), &history{}, "client", proto)
		c.compareDumps(t)
		for _, line := range []string{
			"ACL WHOAMI", "ACL SETUSER u on sanitize-payload >secret ~k* &c* +get", "ACL GETUSER u",
			"ACL USERS", "ACL SETUSER default sanitize-payload",
			"ACL LIST", "ACL DRYRUN u GET k", "ACL DRYRUN u GET x", "ACL DRYRUN u SET k 1",
			"ACL DELUSER u nosuch", "ACL CAT", "ACL LOG RESET", "ACL LOG", "ACL LOAD", "ACL SAVE",
			"ACL GENPASS 0", "LATENCY RESET", "LATENCY HISTORY nosuch", "LATENCY GRAPH nosuch",
			"LATENCY HISTOGRAM nosuch", "MODULE LIST", "PFSELFTEST", "REPLCONF", "REPLCONF nosuch 1",
			"REPLCONF capa", "REPLCONF CAPA eof rdb-only 1",
			"CLIENT NO-TOUCH ON", "CLIENT NO-TOUCH OFF", "CLIENT SETINFO LIB-NAME x",
			"DEL h", "HSET h a 1 b 2", "HEXPIRE h 1000 FIELDS 2 a c", "HPEXPIRE h 9000000 GT FIELDS 1 a",
			"HEXPIREAT h 4000000000 FIELDS 1 a", "HPEXPIREAT h 4000000000000 NX FIELDS 2 a b",
			"HEXPIRETIME h FIELDS 2 a c", "HPEXPIRETIME h FIELDS 1 b", "HPERSIST h FIELDS 3 a b c",
			"HTTL h FIELDS 2 a c", "HPTTL h FIELDS 2 b c", "DEL h",
		} {
			c.say(t, step(strings.Fields(line)...))
		}
		// The words and numbers are each server's own: only the type is compared.
		for _, line := range []string{
			"ACL GENPASS", "ACL HELP", "FUNCTION HELP", "MODULE HELP", "PUBSUB HELP", "XGROUP HELP",
			"XINFO HELP", "LATENCY DOCTOR", "LOLWUT", "MEMORY STATS", "CLUSTER MYSHARDID",
			"WAITAOF 0 0 1",
		} {
			c.ask(t, strings.Fields(line)...)
		}
	}
}

const dumpSteps = 300

// compareDumps makes values of all types. Each server restores what the other has dumped, and
// the keys are compared then. The payloads themselves may differ: a value has several encodings.
func (c *client) compareDumps(t *testing.T) {
	t.Helper()
	all, fill := gen.All(), []gen.Step{step("FLUSHALL")}
	for range dumpSteps {
		fill = append(fill, all.Next(c.g))
	}
	c.say(t, fill...)
	for _, key := range gen.KeyNames() {
		redis, ours := c.ask(t, "DUMP", key)
		c.say(t, step("RESTORE", key, "0", ours.Text)) // it is there, or the payload is empty
		if redis.Null {
			continue
		}
		restore := []string{c.g.OneOf("RESTORE", "RESTORE-ASKING"), key, "0"}
		for w, payload := range map[*wire]string{c.redis: ours.Text, c.ours: redis.Text} {
			var request bytes.Buffer
			encode(&request, append(restore, payload, "REPLACE"))
			if _, err := w.nc.Write(request.Bytes()); err != nil {
				t.Fatal(err)
			}
			if v, err := reply.Read(w.r); err != nil || v.Kind != '+' {
				t.Fatalf("RESTORE %s %q: %q, %v", key, payload, v.Raw, err)
			}
		}
	}
	c.compareStateBy(t, gen.Restored)
}

// noteCalls adds the commands that redis-server has run to s.called. It has not run one that it
// has refused, for example for its number of arguments.
func (s *servers) noteCalls(t *testing.T) {
	t.Helper()
	info := s.answer(t, gen.New(0), s.redis, "INFO commandstats\r\n")
	for line := range strings.Lines(info) {
		name, counts, _ := strings.Cut(line, ":")
		if name, ok := strings.CutPrefix(name, "cmdstat_"); ok && !strings.HasPrefix(counts, "calls=0,") {
			s.called[name] = true
		}
	}
}

// keepCalls is called before requests are sent: CONFIG RESETSTAT makes redis-server forget what it
// has run.
func (s *servers) keepCalls(t *testing.T, requests string) {
	t.Helper()
	if strings.Contains(requests, "RESETSTAT") {
		s.noteCalls(t)
	}
}

// checkCoverage fails if redis-server has a command that the comparisons have not let it run.
func checkCoverage(t *testing.T, s *servers) {
	if tier.Scale() < 1 {
		t.Skip("at this scale the steps may be too few for all commands")
	}
	s.noteCalls(t)
	list, _ := s.client(t, gen.New(s.seed), &history{}, "client", 2).ask(t, "COMMAND", "LIST")
	containers, exceptions := map[string]bool{}, notCompared()
	for _, name := range list.Strings() {
		container, _, isSub := strings.Cut(name, "|")
		containers[container] = containers[container] || isSub
	}
	for _, name := range list.Strings() {
		switch excepted := exceptions[name] != ""; {
		case excepted && s.called[name]:
			t.Errorf("%s is compared, and needs no exception", name)
		case !excepted && !s.called[name] && !containers[name]:
			t.Errorf("%s is never compared", name)
		}
		delete(exceptions, name)
	}
	for name := range exceptions {
		t.Errorf("%s has an exception, and is no command", name)
	}
}
