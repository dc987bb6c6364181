package workload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/resp/client"
)

// onLists is a script that appends a value to each of its keys, or reads it where the value is 0.
// The keys follow the values, so that they need not be declared.
const onLists = `local all = {}
for i, key in ipairs({unpack(ARGV, #ARGV / 2 + 1)}) do
  if ARGV[i] == '0' then all[i] = redis.call('LRANGE', key, 0, -1)
  else all[i] = redis.call('RPUSH', key, ARGV[i]) end
end
return all`

// Scripts that do what no single command does.
const (
	// swap writes a value where it finds another one, and returns what it found.
	swap = `local is = tonumber(redis.call('GET', KEYS[1]) or 0)
if is == tonumber(ARGV[1]) then redis.call('SET', KEYS[1], ARGV[2]) end
return is`

	// lock takes a lock for a time and returns a new token from its second key; 0 if it is held.
	lock = `if not redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2]) then return 0 end
return redis.call('INCR', KEYS[2])`

	// fence writes a token unless it finds a higher one, and returns what it found.
	fence = `local last = tonumber(redis.call('GET', KEYS[1]) or 0)
if tonumber(ARGV[1]) >= last then redis.call('SET', KEYS[1], ARGV[1]) end
return last`

	// unlock gives a lock back if it still is the caller's.
	unlock = `if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
return redis.call('DEL', KEYS[1])`

	// timed runs PEXPIRE, PERSIST or PTTL, and returns the key's value and the command's answer.
	timed = `return {redis.call('GET', KEYS[1]), redis.call(ARGV[1], KEYS[1], unpack(ARGV, 2))}`

	// left returns the values of a stream that were given to nobody.
	left = `if redis.call('EXISTS', KEYS[1]) == 0 then return {} end
local from, values = '-', {}
for _, group in ipairs(redis.call('XINFO', 'GROUPS', KEYS[1])) do from = '(' .. group[8] end
for _, e in ipairs(redis.call('XRANGE', KEYS[1], from, '+')) do values[#values + 1] = e[2][2] end
return values`

	// pending returns the values that were given to consumers who have not finished with them.
	pending = `if redis.call('EXISTS', KEYS[1]) == 0 then return {} end
local values = {}
for _, group in ipairs(redis.call('XINFO', 'GROUPS', KEYS[1])) do
  for _, p in ipairs(redis.call('XPENDING', KEYS[1], group[2], '-', '+', 100000)) do
    values[#values + 1] = redis.call('XRANGE', KEYS[1], p[1], p[1])[1][2][2]
  end
end
return values`
)

// Some steps use further keys, whose names are that of the step's key and one of these.
const (
	tokensSuffix = ":tokens" // the counter of a lock's tokens
	fencedSuffix = ":fenced" // the register that a lock guards
	movedSuffix  = ":moved"  // the list that values of a queue are moved to
	emptySuffix  = ":empty"  // a list that nobody pushes to
	listSuffix   = ":list"   // the list of a talk
)

// consumers is the group of each stream.
const consumers = "consumers"

// popWait is how long clients wait for something, in milliseconds: less than they wait for an
// answer.
const popWait = 300

// numberedKeys returns the keys of the accounts of a bank, or of registers that are used together.
// The first two always share their slot.
func numberedKeys(key string) (keys []string) {
	for i := range check.Together {
		keys = append(keys, fmt.Sprintf("%s:%d", elsewhere(key, max(0, i-1)), i))
	}
	return keys
}

// movedKey returns the list that the values of a queue are moved to.
func movedKey(key string) string { return elsewhere(key, 1) + movedSuffix }

// twoKeys returns the two numbered keys that a step names in its Values.
func twoKeys(s check.Step) []string {
	all := numberedKeys(s.Key)
	return []string{all[s.Values[0]], all[s.Values[1]]}
}

// command is what a step sends.
func command(s check.Step) []string {
	value, millis := strconv.Itoa(s.Value), strconv.Itoa(s.Millis)
	switch s.Do {
	case check.Append, check.Push:
		return []string{"RPUSH", s.Key, value}
	case check.List, check.Rest:
		return []string{"LRANGE", s.Key, "0", "-1"}
	case check.Write:
		return []string{"SET", s.Key, value}
	case check.Swap:
		return []string{"EVAL", swap, "1", s.Key, strconv.Itoa(s.If), value}
	case check.Replace:
		return []string{"GETSET", s.Key, value}
	case check.Create:
		return []string{"SETNX", s.Key, value}
	case check.Delete:
		return []string{"DEL", s.Key}
	case check.WriteTwo:
		keys := twoKeys(s)
		return []string{"MSET", keys[0], value, keys[1], value}
	case check.DeleteTwo:
		return append([]string{"DEL"}, twoKeys(s)...)
	case check.Rename:
		return append([]string{"RENAME"}, twoKeys(s)...)
	case check.Add:
		return []string{"SADD", s.Key, value}
	case check.Members:
		return []string{"SMEMBERS", s.Key}
	case check.Incr:
		return []string{"INCR", s.Key}
	case check.Pop:
		wait := fmt.Sprint(float64(s.Millis) / 1000)
		if s.Move {
			return []string{"BLMOVE", s.Key, movedKey(s.Key), "LEFT", "RIGHT", wait}
		}
		if s.Beside {
			return []string{"BLPOP", elsewhere(s.Key, 2) + emptySuffix, s.Key, wait}
		}
		return []string{"BLPOP", s.Key, wait}
	case check.Moved:
		return []string{"LRANGE", movedKey(s.Key), "0", "-1"}
	case check.Enter:
		return []string{"XADD", s.Key, "*", "v", value}
	case check.Take:
		return []string{"XREADGROUP", "GROUP", consumers, "one", "COUNT", "1", "BLOCK",
			strconv.Itoa(popWait), "STREAMS", s.Key, ">"}
	case check.Finish:
		return []string{"XACK", s.Key, consumers, s.ID}
	case check.Left:
		return []string{"EVAL", left, "1", s.Key}
	case check.Pending:
		return []string{"EVAL", pending, "1", s.Key}
	case check.Balances, check.GetAll:
		return append([]string{"MGET"}, numberedKeys(s.Key)...)
	case check.Lock:
		return []string{"EVAL", lock, "2", s.Key, s.Key + tokensSuffix, value, millis}
	case check.Fence:
		return []string{"EVAL", fence, "1", s.Key + fencedSuffix, strconv.Itoa(s.Token)}
	case check.Unlock:
		return []string{"EVAL", unlock, "1", s.Key, value}
	case check.Keep:
		return []string{"SET", s.Key, value, "PX", millis}
	case check.Expire:
		return []string{"EVAL", timed, "1", s.Key, "PEXPIRE", millis}
	case check.Persist:
		return []string{"EVAL", timed, "1", s.Key, "PERSIST"}
	case check.TimeLeft:
		return []string{"EVAL_RO", timed, "1", s.Key, "PTTL"}
	case check.Publish:
		if s.Sharded {
			return []string{"SPUBLISH", s.Key, value}
		}
		return []string{"PUBLISH", s.Key, value}
	}
	return []string{"GET", s.Key}
}

// read puts what was answered into the step.
func read(s *check.Step, v resp.Value) (err error) {
	right := true
	switch s.Do {
	case check.Append, check.Add, check.Push:
		right = v.Type() == resp.Integer && v.Integer() > 0
	case check.Write, check.WriteTwo, check.Keep:
		right = v.String() == "OK"
	case check.Rename:
		if !v.IsNull() {
			s.Got, right = 1, v.String() == "OK"
		}
	case check.Lock:
		s.Token, right = v.Integer(), v.Type() == resp.Integer && v.Integer() >= 0
		s.Got = min(s.Token, 1)
	case check.Publish:
		right = v.Type() == resp.Integer
	case check.Enter:
	case check.List, check.Members, check.Rest, check.Left, check.Pending, check.Balances,
		check.GetAll, check.Moved:
		if right = v.Type() == resp.Array; right {
			err = readValues(s, v.Array())
		}
	case check.Expire, check.Persist, check.TimeLeft:
		right = readTimed(s, v)
	case check.Pop, check.Take:
		if !v.IsNull() {
			right, err = readItem(s, v), nil
		}
	default:
		if !v.IsNull() {
			s.Got, err = strconv.Atoi(v.String())
		}
	}
	if !right {
		err = fmt.Errorf("it was answered %q", v)
	}
	if err != nil {
		return fmt.Errorf("%v: %w", s, err)
	}
	return nil
}

// readItem reads what a pop or XREADGROUP has found, and reports whether it could. The value stands
// last in the innermost array, and an entry's id before that array.
func readItem(s *check.Step, v resp.Value) bool {
	id, before := "", ""
	for v.Type() == resp.Array {
		all := v.Array()
		if len(all) == 0 {
			return false
		}
		id, before = before, all[0].String()
		v = all[len(all)-1]
	}
	if s.Do == check.Take {
		s.ID = id
	}
	n, err := strconv.Atoi(v.String())
	s.Got = n
	return err == nil && n > 0
}

// readTimed reads what the script timed returns, and reports whether its two parts agree.
func readTimed(s *check.Step, v resp.Value) bool {
	var both check.Step
	if readValues(&both, v.Array()) != nil || len(both.Values) != 2 {
		return false
	}
	s.Got = both.Values[0]
	answer, there := both.Values[1], min(s.Got, 1)
	if s.Do == check.TimeLeft {
		s.Millis = answer
		return (answer == -2) == (s.Got == 0)
	}
	return answer == there || s.Do == check.Persist && answer == 0 // it may have had no time
}

// readValues reads numbers; nothing counts as 0.
func readValues(s *check.Step, all []resp.Value) error {
	s.Values = make([]int, len(all))
	for i, e := range all {
		if e.IsNull() {
			continue
		}
		n, err := strconv.Atoi(e.String())
		if err != nil {
			return fmt.Errorf("%v: %w", s, err)
		}
		s.Values[i] = n
	}
	if s.Do == check.Members {
		slices.Sort(s.Values)
	}
	return nil
}

// askReplica sends a read to one node, which answers if it is a replica or the master of the key.
func askReplica(ctx context.Context, c *client.Cluster, addr string, s *check.Step) client.Reply {
	conn, err := c.Open(ctx, addr)
	if err != nil {
		return client.Reply{Outcome: client.Failed, Err: err}
	}
	replies := conn.Pipeline([]string{"READONLY"}, command(*s), []string{"READWRITE"},
		[]string{"ROLE"})
	if client.Broken(replies[3]) { // it may still come, in the place of the next command's answer
		c.Drop(conn)
	}
	role := replies[3].Value.Array()
	s.ByReplica = replies[1].Outcome == client.Done && len(role) > 0 && role[0].String() == "slave"
	return replies[1]
}

// sender sends several steps so that they run as one. The reply has one element for each.
type sender func(context.Context, *client.Cluster, []check.Step) client.Reply

func inTransaction(ctx context.Context, c *client.Cluster, steps []check.Step) client.Reply {
	commands := make([][]string, len(steps))
	for i, s := range steps {
		commands[i] = command(s)
	}
	return c.Transaction(ctx, commands...)
}

// inScript is for steps on lists. Across slots it declares none of its keys, some, or all.
func inScript(ctx context.Context, c *client.Cluster, steps []check.Step) client.Reply {
	var keys, values []string
	for _, s := range steps {
		keys, values = append(keys, s.Key), append(values, strconv.Itoa(s.Value))
	}
	declared := keys
	if spans(steps) {
		declared = keys[:steps[0].Value%(len(keys)+1)]
	}
	return c.Do(ctx, slices.Concat([]string{"EVAL", onLists, strconv.Itoa(len(declared))}, declared,
		values, keys)...)
}

// do runs the steps of an operation as one command, or as one transaction, and completes them.
// wrong is an answer that no such command can have. A node may be named for a single read, "" for
// none; the master is asked if that one has no such key.
func (k *kind) do(ctx context.Context, c *client.Cluster, node string, steps []check.Step) (
	r client.Reply, wrong error) {
	switch s := &steps[0]; {
	case s.Do == check.Transfer:
		return transfer(ctx, c, s), nil
	case s.Do == check.Exchange:
		return exchange(ctx, c, s)
	case s.Do == check.Update:
		return update(ctx, c, s)
	case s.Do == check.Talk:
		return sendTalk(ctx, c, s)
	case s.Do == check.Any:
		return randomCommand(ctx, c, s), nil
	case len(steps) == 1:
		r = client.Reply{Outcome: client.Failed}
		if node != "" {
			r = askReplica(ctx, c, node, s)
		}
		if r.Outcome == client.Failed {
			r = c.Do(ctx, command(*s)...)
		}
		if s.Do == check.Take && r.Err != nil && strings.HasPrefix(r.Err.Error(), "NOGROUP") {
			c.Do(ctx, "XGROUP", "CREATE", s.Key, consumers, "0", "MKSTREAM")
		}
		if s.Do == check.Rename && r.Err != nil && r.Err.Error() == "ERR no such key" {
			return client.Reply{Outcome: client.Done}, nil // Got is 0, and is judged
		}
		if r.Outcome == client.Done {
			wrong = read(s, r.Value)
		}
		return r, wrong
	}
	send := inTransaction
	if k.together != nil {
		send = k.together
	}
	if r = send(ctx, c, steps); r.Outcome != client.Done {
		return r, nil
	}
	results := r.Value.Array()
	if len(results) != len(steps) {
		return r, fmt.Errorf("%d steps had %d answers", len(steps), len(results))
	}
	for i := range steps {
		if err := read(&steps[i], results[i]); err != nil {
			return r, err
		}
	}
	return r, nil
}

// transfer changes two accounts in one transaction.
func transfer(ctx context.Context, c *client.Cluster, s *check.Step) client.Reply {
	keys, n := numberedKeys(s.Key), strconv.Itoa(s.Value)
	return c.Transaction(ctx, []string{"DECRBY", keys[s.Values[0]], n},
		[]string{"INCRBY", keys[s.Values[1]], n})
}

// exchange does what transfer does, by reading the accounts and writing what they are to have.
func exchange(ctx context.Context, c *client.Cluster, s *check.Step) (client.Reply, error) {
	return watched(ctx, c, twoKeys(*s), func(has []int) []int {
		return []int{has[0] - s.Value, has[1] + s.Value}
	})
}

// update reads a register and writes it.
func update(ctx context.Context, c *client.Cluster, s *check.Step) (client.Reply, error) {
	return watched(ctx, c, []string{s.Key}, func(has []int) []int {
		s.Got = has[0]
		return []int{s.Value}
	})
}

// errOvertaken is returned when somebody else has changed a key meanwhile.
var errOvertaken = errors.New("a watched key has changed")

// watched reads keys and writes what next makes of their values, unless somebody else changes them
// meanwhile.
func watched(ctx context.Context, c *client.Cluster, keys []string, next func([]int) []int) (
	client.Reply, error) {
	r := c.Do(ctx, append([]string{"WATCH"}, keys...)...)
	if r.Outcome != client.Done {
		return client.Reply{Outcome: client.Failed, Err: r.Err}, nil
	}
	conn := c.Pin()
	r = conn.Do(append([]string{"MGET"}, keys...)...)
	if r.Outcome != client.Done {
		c.Drop(conn)
		return client.Reply{Outcome: client.Failed, Err: r.Err}, nil
	}
	var has check.Step
	if err := readValues(&has, r.Value.Array()); err != nil || len(has.Values) != len(keys) {
		c.Drop(conn)
		return client.Reply{Outcome: client.Failed}, fmt.Errorf("MGET was answered %q", r.Value)
	}
	commands := [][]string{{"MULTI"}}
	for i, value := range next(has.Values) {
		commands = append(commands, []string{"SET", keys[i], strconv.Itoa(value)})
	}
	r = conn.Pipeline(append(commands, []string{"EXEC"})...)[len(commands)]
	if r.Outcome != client.Done {
		c.Drop(conn)
	}
	if r.Nil() {
		r = client.Reply{Outcome: client.Failed, Err: errOvertaken}
	}
	return r, nil
}
