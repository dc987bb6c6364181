// Package check judges what clients were told by a store: can it have come from one that does one
// operation after the other, each at some moment between its request and its answer? That is strict
// serializability, and for operations on single keys linearizability.
//
// Its job: pure functions from histories to findings, told in words. Not its job: to make histories
// (package workload) or to show them.
package check

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// Verb is what a step does. Each kind of key has verbs of its own.
type Verb string

// A list is only appended to, each value once.
const (
	Append Verb = "append" // Value
	List   Verb = "list"   // reads Values
)

// A register holds one value; each is written once. 0 is a register whose key is not there.
const (
	Write   Verb = "write"   // Value
	Get     Verb = "get"     // reads Got
	Swap    Verb = "swap"    // reads Got and, if that is If, writes Value
	Replace Verb = "replace" // reads Got and writes Value
	Update  Verb = "update"  // the same by WATCH: it fails if another write comes between the two
	Create  Verb = "create"  // Value, unless the key is there; Got is 1 if it was not
	Delete  Verb = "delete"  // Got is 1 if the key was there
)

// Several registers of one slot are used together; Key is what their names begin with. Each of
// these writes names two of them by their numbers, in Values.
const (
	WriteTwo  Verb = "write-two"  // Value
	DeleteTwo Verb = "delete-two" // Got is how many were there
	Rename    Verb = "rename"     // the first to the second; Got is 1 if the first was there
	GetAll    Verb = "get-all"    // reads Values: what each has
)

// A set only grows, by each value once.
const (
	Add     Verb = "add"     // Value
	Members Verb = "members" // reads Values
)

// A counter is counted up by one.
const (
	Incr  Verb = "incr"  // Got is the new count
	Count Verb = "count" // reads Got
)

// A queue, of a list or of a stream with a group of consumers; each value is put in once.
const (
	Push Verb = "push" // Value
	Pop  Verb = "pop"  // Got, 0 if there was nothing; it may wait, for Millis
	Rest Verb = "rest" // reads Values: all that is left

	Moved Verb = "moved" // reads Values: the list that pops with Move have put theirs into

	Enter   Verb = "enter"   // Value goes into the stream
	Take    Verb = "take"    // Got is given to this consumer, 0 if there was nothing
	Finish  Verb = "finish"  // Value has been dealt with; Got is 1 if it was still pending
	Left    Verb = "left"    // reads Values: those that nobody has taken yet
	Pending Verb = "pending" // reads Values: those that were taken and not finished
)

// The balances of the accounts of a bank always add up to 0.
const (
	Transfer Verb = "transfer" // Value from one account to another: Values are their numbers
	Exchange Verb = "exchange" // the same, by WATCH and SET in place of increments
	Balances Verb = "balances" // reads Values: what each account has
)

// A lock is held by one client at a time, for Millis at most. It guards a register, which
// keeps the highest token that has written to it.
const (
	Lock   Verb = "lock"   // Value; Got is 1 if the lock was free, and then it gives a Token
	Fence  Verb = "fence"  // reads Got from the register and, unless that is higher, writes Token
	Unlock Verb = "unlock" // Value; Got is 1 if Value still held the lock
)

// An expiring value is there for Millis, or until the next one. 0 is none.
const (
	Keep     Verb = "keep"      // Value
	Look     Verb = "look"      // reads Got
	Expire   Verb = "expire"    // reads Got, which is there for Millis from now on
	Persist  Verb = "persist"   // reads Got, which is there for ever from now on
	TimeLeft Verb = "time-left" // reads Got, and Millis: how long it is still there, -1 for ever
)

// A channel brings messages to those who listen. A shard's channel (Sharded) shares none with an
// ordinary one of the same name. Hear begins when the subscription is confirmed. Its node has
// confirmed, by answering PING, that it has sent all that it took in the first Millis.
const (
	Publish Verb = "publish" // Value
	Hear    Verb = "hear"    // Values, in the order in which they came over one connection
)

// A talk is a pipeline with numbered marks (ECHO) between its commands. Values are the marks as
// they came back, and should be 1, 2, 3 and so on.
const Talk Verb = "talk"

// Any is some command on keys of any type. What it answers is not judged, but the members of a
// group have to stay alike.
const Any Verb = "any" // Value decides which command

// Step is one command of an operation.
type Step struct {
	Do     Verb   `json:"do"`
	Key    string `json:"key"`
	Value  int    `json:"value,omitempty"`
	If     int    `json:"if,omitempty"` // what Swap expects
	Millis int    `json:"ms,omitempty"` // how long, in milliseconds
	Got    int    `json:"got,omitempty"`
	Values []int  `json:"values,omitempty"`
	ID     string `json:"id,omitempty"`    // of the entry that Take and Finish are about
	Token  int    `json:"token,omitempty"` // that Lock has given, or that Fence writes

	Move      bool `json:"move,omitempty"`      // this Pop puts what it takes into another list
	Beside    bool `json:"beside,omitempty"`    // this Pop waits for an empty list too
	ByReplica bool `json:"byReplica,omitempty"` // a replica has answered this read
	Sharded   bool `json:"sharded,omitempty"`   // SPUBLISH or SSUBSCRIBE
}

// Writes reports whether the step changes its key, or may do so.
func (s Step) Writes() bool {
	return slices.Contains([]Verb{Append, Write, Swap, Add, Incr, Push, Pop, Enter, Take, Finish,
		Transfer, Exchange, Lock, Fence, Unlock, Keep, Publish, Talk, Any,
		Replace, Update, Create, Delete, WriteTwo, DeleteTwo, Rename, Expire, Persist}, s.Do)
}

func (s Step) String() string {
	switch s.Do {
	case Append, Write, Add, Push, Enter, Finish, Publish, Any:
		return fmt.Sprintf("%s %s %d", s.Do, s.Key, s.Value)
	case Fence:
		return fmt.Sprintf("fence %s with token %d = %d", s.Key, s.Token, s.Got)
	case Lock, Unlock:
		return fmt.Sprintf("%s %s by %d = %t", s.Do, s.Key, s.Value, s.Got == 1)
	case Keep:
		return fmt.Sprintf("keep %s %d for %d ms", s.Key, s.Value, s.Millis)
	case Expire:
		return fmt.Sprintf("expire %s in %d ms = %d", s.Key, s.Millis, s.Got)
	case TimeLeft:
		return fmt.Sprintf("time-left %s = %d for %d ms", s.Key, s.Got, s.Millis)
	case Transfer, Exchange:
		return fmt.Sprintf("%s %s %d from and to %v", s.Do, s.Key, s.Value, s.Values)
	case Replace, Update, Create:
		return fmt.Sprintf("%s %s %d = %d", s.Do, s.Key, s.Value, s.Got)
	case WriteTwo:
		return fmt.Sprintf("%s %s %d to %v", s.Do, s.Key, s.Value, s.Values)
	case DeleteTwo, Rename:
		return fmt.Sprintf("%s %s %v = %d", s.Do, s.Key, s.Values, s.Got)
	case GetAll:
		return fmt.Sprintf("%s %s = %v", s.Do, s.Key, s.Values)
	case Swap:
		return fmt.Sprintf("swap %s %d for %d, found %d", s.Key, s.If, s.Value, s.Got)
	case List, Members, Rest, Moved, Left, Pending, Balances, Hear, Talk:
		return fmt.Sprintf("%s %s = %s", s.Do, s.Key, shorten(s.Values))
	}
	return fmt.Sprintf("%s %s = %d", s.Do, s.Key, s.Got)
}

// maxShown is how many values of a list are printed, the last ones.
const maxShown = 8

func shorten(values []int) string {
	if cut := len(values) - maxShown; cut > 0 {
		return "[… " + strings.Trim(fmt.Sprint(values[cut:]), "[]") + "]"
	}
	return fmt.Sprint(values)
}

// Op is one operation of a client: a command, or a transaction of several. What it read counts only
// if its Outcome is Done.
type Op struct {
	Client  int            `json:"client"`
	Node    string         `json:"node,omitempty"` // that answered last
	Steps   []Step         `json:"steps"`
	Began   time.Duration  `json:"began"` // in nanoseconds since the run began, as Ended
	Ended   time.Duration  `json:"ended"` // of an unknown outcome: when the client gave up
	Outcome client.Outcome `json:"outcome"`
	Err     string         `json:"error,omitempty"`

	AnyClock bool `json:"anyClock,omitempty"` // clocks jump in this run: values may end at any time
	// Standalone says that it was sent to a standalone port, whose node may have forwarded it.
	Standalone bool `json:"standalone,omitempty"`
}

func (o Op) String() string {
	steps := make([]string, len(o.Steps))
	for i, s := range o.Steps {
		if steps[i] = s.String(); o.Outcome != client.Done {
			steps[i], _, _ = strings.Cut(steps[i], " =")
		}
	}
	return fmt.Sprintf("client %d, %s to %s: %s", o.Client, seconds(o.Began), seconds(o.Ended),
		strings.Join(steps, "; "))
}

func seconds(d time.Duration) string { return fmt.Sprintf("%.3f s", d.Seconds()) }

// before reports whether a had its answer before b began.
func before(a, b Op) bool { return a.Outcome == client.Done && a.Ended < b.Began }

// Kind sorts findings for the account of a run.
type Kind string

// Kinds are all kinds, the worst first.
func Kinds() []Kind { return []Kind{Lost, Doubled, Resurrected, Stale, Impossible} }

const (
	Lost        Kind = "lost"        // an acknowledged write is gone
	Doubled     Kind = "doubled"     // a write was applied twice
	Resurrected Kind = "resurrected" // what was gone is there again, or still
	Stale       Kind = "stale"       // a read lacks what was there before it began
	Impossible  Kind = "impossible"  // no order of the operations explains what was read
)

// Finding is something that must not happen.
type Finding struct {
	Kind  Kind          `json:"kind"`
	Name  string        `json:"name"`  // what the literature calls it, or we
	Text  string        `json:"text"`  // what happened, in words
	At    time.Duration `json:"at"`    // when it was seen or done
	Count int           `json:"count"` // of the writes or reads concerned

	// Cycle is why each of some transactions, T1 and so on in Text, came before the next one, and
	// the last before the first.
	Cycle []string `json:"cycle,omitempty"`
}

// finding tells of one write or read that is wrong.
func finding(kind Kind, name string, at time.Duration, format string, args ...any) Finding {
	return Finding{Kind: kind, Name: name, At: at, Text: fmt.Sprintf(format, args...), Count: 1}
}

// All judges a history, each kind of key by its rules.
func All(ops []Op) []Finding {
	var all []Finding
	for _, judge := range []func([]Op) []Finding{
		Lists, Registers, Transactions, Sets, Counters, Queues, Accounts, Locks, Expiring, Messages,
		Talks, MultiKeys, Fences,
	} {
		all = append(all, judge(ops)...)
	}
	slices.SortStableFunc(all, func(a, b Finding) int { return cmp.Compare(a.At, b.At) })
	return all
}

// access is one step with the operation that it belongs to.
type access struct {
	Step
	op *Op
}

// byKey sorts the steps with the given verbs by their keys, in the order of ops.
func byKey(ops []Op, verbs ...Verb) (keys []string, of map[string][]access) {
	of = make(map[string][]access)
	for i := range ops {
		for _, s := range ops[i].Steps {
			if !slices.Contains(verbs, s.Do) {
				continue
			}
			if of[s.Key] == nil {
				keys = append(keys, s.Key)
			}
			of[s.Key] = append(of[s.Key], access{s, &ops[i]})
		}
	}
	slices.Sort(keys)
	return keys, of
}
