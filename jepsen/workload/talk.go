package workload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/resp/client"
)

const (
	marksPerTalk = 4 // one behind each sequence of commands

	bigShare = 16        // one in so many talks begins with a big reply
	bigBytes = 100 << 10 // more than a node writes at once to a client that is slow

	killShare  = 16 // one in so many talks has its connection killed
	killWithin = 10 * time.Millisecond
)

// sequence is some commands that together leave the connection as it was.
type sequence struct {
	commands []string // KEY and LIST stand for the two keys
	replies  []string // a pattern for the shape of each; any of them may be an error instead
}

// sequences returns all that a talk may have. Some are refused, and some wait.
func sequences() []sequence {
	const (
		number = `:\d+`
		value  = `(\$\d+|\$nil)`
		popped = `\[\$\S+:list \$x\]|\*nil`
		ok     = `\+OK`
		queued = `\+QUEUED`
		never  = `-` // only an error
	)
	return []sequence{
		{[]string{"INCR KEY"}, []string{number}},
		{[]string{"GET KEY"}, []string{value}},
		{[]string{"RPUSH KEY x"}, []string{number}},
		{[]string{"NOSUCH"}, []string{never}},
		{[]string{"MULTI", "INCR KEY", "ECHO 1", "DISCARD"}, []string{ok, queued, queued, ok}},
		{[]string{"MULTI", "GET KEY", "INCR KEY", "EXEC"},
			[]string{ok, queued, queued, `\[(` + value + `|-) (` + number + `|-)\]`}},
		{[]string{"MULTI", "NOSUCH", "EXEC"}, []string{ok, never, never}},
		{[]string{"WATCH KEY", "UNWATCH"}, []string{ok, ok}},
		{[]string{"BLPOP LIST 0.005"}, []string{popped}},
		{[]string{"RPUSH LIST x", "BLPOP LIST 0.05"}, []string{number, popped}},
		{[]string{"EVAL return(redis.call('INCR',KEYS[1])) 1 KEY"}, []string{number}},
		{[]string{"READONLY", "GET KEY", "READWRITE"}, []string{ok, value, ok}},
	}
}

// shape writes a reply with its types, and errors without their texts.
func shape(v resp.Value) string {
	switch {
	case v.Type() == resp.Error:
		return "-"
	case v.IsNull():
		return string(byte(v.Type())) + "nil"
	case v.Type() != resp.Array:
		return string(byte(v.Type())) + v.String()
	}
	var all []string
	for _, e := range v.Array() {
		all = append(all, shape(e))
	}
	return "[" + strings.Join(all, " ") + "]"
}

// talk is what is sent in one piece.
type talk struct {
	commands [][]string
	fits     []func(shape string) bool // of each reply; nil for a mark
}

// newTalk chooses sequences of commands, and puts a mark behind each.
func newTalk(key string, chance *rand.Rand) (t talk) {
	if chance.IntN(bigShare) == 0 {
		n := bigBytes / len(key)
		t.add(func(s string) bool { return s == "$"+strings.Repeat(key, n) },
			"EVAL", "return string.rep(KEYS[1], ARGV[1])", "1", key, strconv.Itoa(n))
	}
	all, names := sequences(), map[string]string{"KEY": key, "LIST": key + listSuffix}
	for mark := range marksPerTalk {
		seq := all[chance.IntN(len(all))]
		for i, command := range seq.commands {
			words := strings.Fields(command)
			for n, word := range words {
				words[n] = cmp.Or(names[word], word)
			}
			t.add(regexp.MustCompile("^("+seq.replies[i]+")$").MatchString, words...)
		}
		t.add(nil, "ECHO", strconv.Itoa(mark+1))
	}
	return t
}

func (t *talk) add(fits func(string) bool, words ...string) {
	t.commands, t.fits = append(t.commands, words), append(t.fits, fits)
}

// read returns the marks as they came back, and the first reply that its command cannot have.
func (t *talk) read(replies []client.Reply) (marks []int, wrong error) {
	for i, r := range replies {
		switch {
		case client.Broken(r) && strings.Contains(r.Err.Error(), "Protocol error"):
			return marks, fmt.Errorf("the answer to %q is no RESP: %w", t.commands[i], r.Err)
		case client.Broken(r):
			return marks, wrong
		case t.fits[i] == nil:
			mark, _ := strconv.Atoi(strings.TrimPrefix(shape(r.Value), "$")) // 0 is none
			marks = append(marks, mark)
		case wrong == nil && r.Err == nil && !t.fits[i](shape(r.Value)):
			wrong = fmt.Errorf("command %d of %q was answered %.100q", i+1, t.commands,
				shape(r.Value))
		}
	}
	return marks, wrong
}

// sendTalk sends a talk. Whatever becomes of the commands, each has one answer, so the marks come
// back in their places. If the connection is killed meanwhile, that holds as far as answers come.
func sendTalk(ctx context.Context, c *client.Cluster, s *check.Step) (client.Reply, error) {
	if r := c.Do(ctx, "EXISTS", s.Key); r.Outcome != client.Done {
		return client.Reply{Outcome: client.Failed, Err: r.Err}, nil
	}
	conn := c.Pin()
	chance := rand.New(rand.NewPCG(uint64(s.Value), uint64(crc32.ChecksumIEEE([]byte(s.Key)))))
	t, killed := newTalk(s.Key, chance), client.Reply{Outcome: client.Failed}
	var killer sync.WaitGroup
	if chance.IntN(killShare) == 0 {
		defer c.Drop(conn)
		other, id, err := openKiller(ctx, c, conn)
		if err != nil {
			return client.Reply{Outcome: client.Failed, Err: err}, nil
		}
		defer other.Close()
		killer.Go(func() {
			time.Sleep(time.Duration(chance.Int64N(int64(killWithin))))
			killed = other.Do("CLIENT", "KILL", "ID", id)
		})
	}
	replies := conn.Pipeline(t.commands...)
	killer.Wait()
	last := replies[len(replies)-1]
	var wrong error
	s.Values, wrong = t.read(replies)
	if killed.Outcome == client.Done && !client.Broken(last) && !client.Broken(conn.Do("PING")) {
		wrong = fmt.Errorf("a connection still serves after CLIENT KILL was answered %q",
			shape(killed.Value))
	}
	if last.Outcome != client.Done {
		c.Drop(conn)
	}
	if killed.Outcome == client.Done { // answers may be missing then
		return killed, wrong
	}
	return last, wrong
}

// openKiller opens a second connection to the node of a pinned one, and returns the pinned one's
// id. The second one gets an answer between two answers of the pinned one. So the node has not
// restarted in between, and CLIENT KILL with that id cannot hit another client.
func openKiller(ctx context.Context, c *client.Cluster, conn *client.Conn) (
	other *client.Conn, id string, err error) {
	if other, err = c.OpenAnother(ctx); err != nil {
		return nil, "", err
	}
	first, second := other.Do("PING"), conn.Do("CLIENT", "ID")
	if err = errors.Join(first.Err, second.Err); err != nil {
		other.Close()
	}
	return other, second.Value.String(), err
}
