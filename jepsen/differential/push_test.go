package differential

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/differential/gen"
	"github.com/redoubtdb/redoubt/jepsen/differential/reply"
	"github.com/redoubtdb/redoubt/jepsen/proc"
)

// How pushes are compared: messages, notifications and invalidations, which a client has not asked
// for just now.
//
// The clients of a group take turns. A turn has three steps on each server, and no sleep:
//
//  1. One client sends its requests, and a PING behind them, and reads up to the PONG.
//  2. If the requests may have touched keys, the observer writes markerKey, which it tracks, and
//     waits for the invalidation. Redis has queued a write's pushes when the write is answered.
//     Redoubt sends them later, but in the order of the writes (docs/divergence.md). So on both
//     servers the pushes of the turn are now queued for their clients. The marker's own may not
//     be, and are left out of the comparison.
//  3. Each client sends a PING and reads up to the PONG. Both servers send what is queued first.
//
// What a client has read in a turn is sorted into replies, messages, notifications and
// invalidations. Each kind but the last is compared in its order. The order between kinds is not:
// Redoubt's is another (docs/divergence.md).

const (
	groupSize = 4
	markerKey = "~marker"
	endOfTurn = "~end" // the argument of the PING

	invalidateChannel = "__redis__:invalidate"
)

// group is some clients that get pushes.
type group struct {
	servers  *servers
	g        *gen.Gen // draws the program
	cuts     *gen.Gen // draws the pieces that are sent; how often that is varies from run to run
	log      *history
	observer *client
	clients  []*client
	ids      []string       // of the clients; each has the same one on both servers
	pushes   map[string]int // how many were compared, by their first word
}

// group connects the clients. Most of them speak proto at first.
func (s *servers) group(t *testing.T, seed uint64, proto int) *group {
	t.Helper()
	p := &group{servers: s, g: gen.New(seed), cuts: gen.New(seed), log: &history{},
		pushes: map[string]int{}, clients: make([]*client, groupSize),
		ids: make([]string, groupSize)}
	p.observer = s.client(t, p.g, &history{}, "observer", 3)
	p.observer.say(t, step("FLUSHALL"))
	p.observer.say(t, step("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", markerKey))
	for i := range groupSize {
		p.connect(t, i)
	}
	for i := range groupSize - 1 {
		p.hello(t, i, proto)
	}
	p.hello(t, groupSize-1, 5-proto) // the other one
	return p
}

// connect makes client i. It dials the server that has given fewer ids until both give the same,
// so that requests and replies with ids can be compared as they are.
func (p *group) connect(t *testing.T, i int) {
	t.Helper()
	c := p.servers.client(t, p.g, p.log, string(rune('A'+i)), 2)
	id := func(w *wire) int {
		n, _ := strconv.Atoi(p.exchange(t, w, step("CLIENT", "ID"))[0].Text)
		return n
	}
	redis, ours := id(c.redis), id(c.ours)
	for ; redis < ours; redis = id(c.redis) {
		_ = c.redis.nc.Close()
		c.redis = dial(t, p.servers.redis)
	}
	for ; ours < redis; ours = id(c.ours) {
		_ = c.ours.nc.Close()
		c.ours = dial(t, p.servers.ours)
	}
	if redis != ours {
		t.Fatalf("the ids of clients do not meet: redis %d, ours %d", redis, ours)
	}
	p.clients[i], p.ids[i] = c, strconv.Itoa(redis)
}

// reconnect closes client i, waits until both servers have forgotten it, and makes a new one.
func (p *group) reconnect(t *testing.T, i int) {
	t.Helper()
	c := p.clients[i]
	p.log.lines = append(p.log.lines, line{c.name, []string{"(connects anew)"}})
	c.redis.rest()
	c.ours.rest()
	if !proc.Until(replyTimeout, func() bool {
		list := step("CLIENT", "LIST", "ID", p.ids[i])
		both := append(p.exchange(t, p.observer.redis, list), p.exchange(t, p.observer.ours, list)...)
		return !slices.ContainsFunc(both, func(v reply.Value) bool {
			return strings.Contains(v.Text, "id=")
		})
	}) {
		t.Fatalf("client %s has gone, and is still listed", p.ids[i])
	}
	p.connect(t, i)
}

func (p *group) hello(t *testing.T, i, proto int) {
	t.Helper()
	p.turn(t, i, gen.Step{Args: []string{"HELLO", strconv.Itoa(proto)}, Compare: reply.Alike})
}

// restart lets client i begin anew in one of the ways that there are.
func (p *group) restart(t *testing.T, i, proto int) {
	t.Helper()
	switch p.g.IntN(4) {
	case 0:
		p.reconnect(t, i)
	case 1:
		proto = 2 + p.g.IntN(2)
	default:
		p.turn(t, i, step("RESET"))
	}
	p.hello(t, i, proto)
}

// exact draws up to most steps whose replies are equal byte for byte, as several in a turn need it.
func (p *group) exact(f gen.Family, most int) (drawn []gen.Step) {
	for n := 1 + p.g.IntN(most); len(drawn) < n; {
		if s := p.g.Miscounted(f.Next(p.g)); s.Compare == nil && !leavesAll(s) {
			drawn = append(drawn, s)
		}
	}
	return drawn
}

// turn lets client i send the steps, and compares what all clients get. It returns the replies.
func (p *group) turn(t *testing.T, i int, pipeline ...gen.Step) []reply.Value {
	t.Helper()
	sender := p.clients[i]
	for _, s := range pipeline {
		p.log.lines = append(p.log.lines, line{sender.name, s.Args})
	}
	want := p.play(t, i, pipeline, func(c *client) *wire { return c.redis })
	got := p.play(t, i, pipeline, func(c *client) *wire { return c.ours })
	for j, c := range p.clients {
		if kind, w, g := difference(pipeline, want[j], got[j]); kind != "" {
			t.Fatalf("request %d, %s of %s (id %s)\nredis %s\nours  %s\nlast requests:\n%s",
				len(p.log.lines), kind, c.name, p.ids[j], quoted(w), quoted(g),
				p.log.related(nil, true))
		}
		for _, v := range slices.Concat(want[j].messages, want[j].invalidations) {
			p.pushes[v.Elems[0].Text]++
		}
		for range want[j].notifications {
			p.pushes["notification"]++
		}
	}
	return want[i].replies
}

// play is a turn on one server.
func (p *group) play(
	t *testing.T, i int, pipeline []gen.Step, side func(*client) *wire,
) []received {
	t.Helper()
	all := make([]received, len(p.clients))
	all[i].add(p.exchange(t, side(p.clients[i]), pipeline...))
	if slices.ContainsFunc(pipeline, mayTouchKeys) {
		p.awaitMarker(t, side(p.observer))
	}
	for j, c := range p.clients {
		all[j].add(p.exchange(t, side(c)))
	}
	return all
}

func mayTouchKeys(s gen.Step) bool {
	name := strings.ToUpper(s.Args[0])
	return !strings.HasSuffix(name, "SUBSCRIBE") && !slices.Contains([]string{"PUBLISH", "SPUBLISH",
		"PUBSUB", "PING", "CLIENT", "HELLO", "RESET", "MULTI", "EXEC"}, name)
}

// exchange sends the steps and a PING, and returns all that comes before the PONG.
func (p *group) exchange(t *testing.T, w *wire, pipeline ...gen.Step) (values []reply.Value) {
	t.Helper()
	p.send(t, w, append(slices.Clip(pipeline), step("PING", endOfTurn))...)
	for {
		v := p.next(t, w)
		if bytes.HasSuffix(v.Raw, []byte(endOfTurn+"\r\n")) {
			return values
		}
		values = append(values, v)
	}
}

// awaitMarker returns when the pushes of all earlier commands are queued for their clients.
func (p *group) awaitMarker(t *testing.T, w *wire) {
	t.Helper()
	p.send(t, w, step("SET", markerKey, ""))
	for answered, told := false, false; !answered || !told; {
		v := p.next(t, w)
		answered, told = answered || v.Kind == '+', told || bytes.Contains(v.Raw, []byte(markerKey))
	}
}

func (p *group) send(t *testing.T, w *wire, pipeline ...gen.Step) {
	t.Helper()
	var request bytes.Buffer
	for _, s := range pipeline {
		encode(&request, s.Args)
	}
	if err := w.send(p.cuts, request.Bytes()); err != nil {
		t.Fatal(err)
	}
}

func (p *group) next(t *testing.T, w *wire) reply.Value {
	t.Helper()
	v, err := reply.Read(w.r)
	if err != nil {
		t.Fatalf("%s (redis is %s): %v\nlast requests:\n%s", w.nc.RemoteAddr(), p.servers.redis, err,
			p.log.related(nil, true))
	}
	return v
}

// report fails if a kind of push was never compared: the program would prove nothing of it.
func (p *group) report(t *testing.T, kinds ...string) {
	t.Helper()
	t.Logf("%d requests, pushes: %v", len(p.log.lines), p.pushes)
	for _, kind := range kinds {
		if p.pushes[kind] == 0 {
			t.Errorf("no %s was compared", kind)
		}
	}
}

// received is what a client has got in a turn.
type received struct{ replies, messages, notifications, invalidations []reply.Value }

// add sorts values by kind. It takes the reply of EXEC apart, since that does not count its
// elements: SUBSCRIBE gives one for each channel, and Redis puts the client's own messages there.
func (r *received) add(values []reply.Value) {
	for _, v := range values {
		word, channel := "", ""
		if n := len(v.Elems); n >= 2 {
			word, channel = v.Elems[0].Text, v.Elems[n-2].Text
		}
		message := word == "message" || word == "pmessage" || word == "smessage"
		invalidation := v.Kind == '>' && (word == "invalidate" || word == "tracking-redir-broken") ||
			message && channel == invalidateChannel
		switch n := len(r.replies); {
		case (message || invalidation) && bytes.Contains(v.Raw, []byte(markerKey)):
		case invalidation:
			r.invalidations = append(r.invalidations, v)
		case message && strings.HasPrefix(channel, "__key"):
			r.notifications = append(r.notifications, v)
		case message:
			r.messages = append(r.messages, v)
		case v.Kind == '*' && (n > 0 && r.replies[n-1].Text == "QUEUED" || hasPush(v)):
			r.replies = append(r.replies, reply.Value{Raw: []byte("*" + v.Text + "\r\n")})
			r.add(v.Elems)
		default:
			r.replies = append(r.replies, v)
		}
	}
}

// hasPush reports whether Redis has put a push into an array, as it does with the notification of
// a key that the client's own MGET misses.
func hasPush(v reply.Value) bool {
	return slices.ContainsFunc(v.Elems, func(e reply.Value) bool { return e.Kind == '>' })
}

// difference returns the first kind in which a client has got something else, and both sides.
func difference(pipeline []gen.Step, want, got received) (kind, redis, ours string) {
	for i, v := range want.invalidations {
		want.invalidations[i] = withOwnNull(v)
	}
	for _, k := range []struct {
		name      string
		want, got []reply.Value
		write     func([]reply.Value) string
	}{
		{"messages", want.messages, got.messages, patternsSorted},
		{"notifications", want.notifications, got.notifications, patternsSorted},
		{"invalidations", want.invalidations, got.invalidations, allSorted},
	} {
		if redis, ours = k.write(k.want), k.write(k.got); redis != ours {
			return k.name, redis, ours
		}
	}
	if sameReplies(pipeline, want.replies, got.replies) {
		return "", "", ""
	}
	return "replies", joined(want.replies), joined(got.replies)
}

// sameReplies compares the last reply as the last step wants it, and all others byte for byte.
func sameReplies(pipeline []gen.Step, want, got []reply.Value) bool {
	last, n := pipeline[len(pipeline)-1], len(want)-1
	if leavesAll(last) {
		return namesSorted(want) == namesSorted(got)
	}
	return joined(want) == joined(got) || len(want) == len(got) &&
		joined(want[:n]) == joined(got[:n]) && last.Equal(want[n], got[n])
}

// mayWrite reports whether a step is a write or a script.
func mayWrite(s gen.Step) bool {
	return mayTouchKeys(s) && !slices.Contains([]string{"GET", "MGET", "EXISTS", "TYPE", "STRLEN",
		"LRANGE", "HGET", "SCARD", "TOUCH"}, s.Args[0])
}

// withOwnNull corrects Redis' invalidation of all keys. Its null is in the protocol of the client
// that tracks, even if the client that gets it by REDIRECT speaks the other one.
func withOwnNull(v reply.Value) reply.Value {
	null := "$-1\r\n"
	if v.Kind == '>' {
		null = "_\r\n"
	}
	if last := v.Elems[len(v.Elems)-1]; last.Null {
		v.Raw = slices.Concat(bytes.TrimSuffix(v.Raw, last.Raw), []byte(null))
	}
	return v
}

func joined(values []reply.Value) string {
	var out strings.Builder
	for _, v := range values {
		out.Write(v.Raw)
	}
	return out.String()
}

// allSorted writes invalidations as a multiset. Redis holds back those for the client whose command
// runs, and sends those of BCAST last; it promises no order, and a cache needs none.
func allSorted(values []reply.Value) string {
	slices.SortFunc(values, byBytes)
	return joined(values)
}

func byBytes(a, b reply.Value) int { return bytes.Compare(a.Raw, b.Raw) }

// leavesAll reports whether a step ends all subscriptions of a kind.
func leavesAll(s gen.Step) bool {
	return len(s.Args) == 1 && strings.HasSuffix(strings.ToUpper(s.Args[0]), "UNSUBSCRIBE")
}

// namesSorted writes the replies to such a step with the names apart and in order: Redis takes
// them from a hash table. The counts stay in their places.
func namesSorted(values []reply.Value) string {
	var names, rest []string
	for _, v := range values {
		if len(v.Elems) != 3 {
			return joined(values)
		}
		names = append(names, string(v.Elems[1].Raw))
		rest = append(rest, string(v.Kind)+string(v.Elems[0].Raw)+string(v.Elems[2].Raw))
	}
	slices.Sort(names)
	return fmt.Sprint(rest, names)
}

// patternsSorted writes messages in their order, but sorts the copies that a client gets of one
// message for several patterns: Redis takes the patterns from a hash table.
func patternsSorted(values []reply.Value) string {
	for rest := values; len(rest) > 0; {
		n := 1
		for n < len(rest) && len(rest[0].Elems) == 4 && len(rest[n].Elems) == 4 &&
			joined(rest[0].Elems[2:]) == joined(rest[n].Elems[2:]) {
			n++
		}
		slices.SortFunc(rest[:n], byBytes)
		rest = rest[n:]
	}
	return joined(values)
}
