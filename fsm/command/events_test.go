package command_test

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/jepsen/differential/gen"
	"github.com/redoubtdb/redoubt/jepsen/differential/reply"
	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/jepsen/tier"
)

// eventsShown is how many of the last requests are printed with a difference.
const eventsShown = 8

// compareEvents sends the same random requests to Redis and to us, and compares the events that
// each of them causes, in their order. Keys that expire are left out: when Redis notices one is a
// matter of chance.
func compareEvents(t *testing.T, server *redis.Server) {
	conn := dial(t, server, 2)
	conn.do(t, "FLUSHALL")
	conn.do(t, "CONFIG", "SET", "notify-keyspace-events", "EAn")
	defer conn.do(t, "CONFIG", "SET", "notify-keyspace-events", "")
	theirs := dial(t, server, 2)
	theirs.do(t, "PSUBSCRIBE", eventPrefix+"*")

	var ours []string
	e := newExecutor(t, 2, wallClock, func(event command.Event, database uint32, key []byte) {
		if event != command.EventExpired {
			ours = append(ours, fmt.Sprintf("%d %s %s", database, event, key))
		}
	})
	e.alone = true
	g, all := gen.New(tier.Seed(defaultSeed)), gen.All()
	var history []string
	for range tier.Scaled(defaultSteps) {
		args := all.Next(g).Args
		history = append(history, fmt.Sprintf("%q", args))
		ours = nil
		conn.do(t, args...)
		e.do(args...)
		want := theirs.events(t, conn)
		if !slices.Equal(ours, want) {
			t.Fatalf("%s\nredis %q\nours  %q",
				strings.Join(history[max(0, len(history)-eventsShown):], "\n"), want, ours)
		}
	}
}

const (
	eventPrefix  = "__keyevent@"
	eventChannel = eventPrefix + "0__:"
)

// events returns what a connection that is subscribed has heard since the last time. A message that
// we publish ourselves stands behind it all.
func (c *redisConn) events(t *testing.T, publisher *redisConn) (events []string) {
	t.Helper()
	publisher.do(t, "PUBLISH", eventChannel+"end", "")
	_ = c.conn.SetDeadline(time.Now().Add(redisReplyTimeout))
	for {
		v, err := reply.Read(c.r)
		if err != nil {
			t.Fatal(err)
		}
		database, event, _ := strings.Cut(strings.TrimPrefix(v.Elems[2].Text, eventPrefix), "__:")
		if event == "end" {
			return events
		}
		if event != string(command.EventExpired) {
			events = append(events, database+" "+event+" "+v.Elems[3].Text)
		}
	}
}

// TestEventClasses: each event has a class. Without one nobody would be notified of it.
func TestEventClasses(t *testing.T) {
	file, err := parser.ParseFile(token.NewFileSet(), "event.go", nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	events := 0
	ast.Inspect(file, func(n ast.Node) bool {
		spec, ok := n.(*ast.ValueSpec)
		if !ok {
			return true
		}
		events++
		name, _ := strconv.Unquote(spec.Values[0].(*ast.BasicLit).Value)
		if !strings.ContainsRune("g$lshzxetdmn", rune(command.Event(name).Class())) {
			t.Errorf("%s has no class", name)
		}
		return true
	})
	if events < 40 {
		t.Errorf("%d events found", events)
	}
}
