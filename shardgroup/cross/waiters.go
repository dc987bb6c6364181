package cross

import (
	"container/list"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Blocking commands across groups.
//
//  1. The command runs in a batch. If it finds nothing, the same parts set alarms on its keys
//     (fsm.Alarms), and it joins a queue for each key. Its proxy is told that it waits.
//  2. When an alarm rings, the key's waiters run again in the next batch, the oldest first, until
//     one finds nothing. That one sets the alarms anew. Then only those run who may find something
//     else: another kind of value, or entries of a stream for another group or after another id.
//  3. A new command lets the waiters of its keys run first, since an alarm may be on its way.
//
// Only a batch takes elements, so none is taken twice. The groups' own waiters are served by the
// push itself, and so go first. Nothing here is replicated: when a tunnel ends, its proxy asks for
// the receipts, and sends the other commands again.

// maxWaitMillis is a time-out of a hundred years. A longer one may not fit into a time.Duration.
const maxWaitMillis = 100 * 365 * 24 * 60 * 60 * 1000

// waiter is what a blocked command waits for.
type waiter struct {
	wants  want
	keys   []fsm.AlarmKey
	args   [][]byte // with which it runs again
	millis int64

	places []*list.Element // one for each key
	timer  *time.Timer     // nil: it waits for ever
	batch  uint64          // the last in which it has had a turn
	stays  bool            // it has found nothing there
	due    bool            // a key has changed since its last turn that took effect
}

// want is what a waiter takes from a key. If one finds nothing, neither does any with the same.
type want struct {
	kind  keyspace.Kind
	group string  // of consumers
	alone *waiter // set if it takes nothing away
}

// waiters are the queues of all keys.
type waiters struct {
	count  int
	queues map[fsm.AlarmKey]*list.List // of *Job
	woken  []fsm.AlarmKey              // may have a key twice
	// unused are the keys whose queues have ended since the last part of their group.
	unused map[slotmap.GroupID]map[fsm.AlarmKey]bool
	owner  func(key string) slotmap.GroupID
}

func newWaiters(m func() *slotmap.Map) waiters {
	return waiters{
		queues: map[fsm.AlarmKey]*list.List{}, unused: map[slotmap.GroupID]map[fsm.AlarmKey]bool{},
		owner: func(key string) slotmap.GroupID { return m().Owner(slotmap.KeySlot([]byte(key))) },
	}
}

// wake makes the waiters of some keys due, or all.
func (ws *waiters) wake(keys []fsm.AlarmKey, all bool) {
	if all {
		keys = slices.Collect(maps.Keys(ws.queues))
	}
	for _, key := range keys {
		if queue := ws.queues[key]; queue != nil {
			ws.woken = append(ws.woken, key)
			for e := queue.Front(); e != nil; e = e.Next() {
				e.Value.(*Job).waiter.due = true
			}
		}
	}
}

func (ws *waiters) due() bool { return len(ws.woken) > 0 }

func (ws *waiters) takeDue() (keys []fsm.AlarmKey) {
	keys, ws.woken = ws.woken, nil
	return keys
}

// before returns the keys of a blocking command for which others wait already. Those who read
// streams take nothing away from each other, or not before their turn.
func (ws *waiters) before(op *fsm.Op) (keys []fsm.AlarmKey) {
	if op.Spec.Cross.Awaits() == keyspace.KindStream {
		return nil
	}
	positions, _ := op.Spec.KeyPositions(op.Args)
	for _, at := range positions {
		key := fsm.AlarmKey{Database: op.Database, Key: string(op.Args[at])}
		if ws.queues[key] != nil {
			keys = append(keys, key)
		}
	}
	return keys
}

// remove takes a job out of the queues, if it waits.
func (ws *waiters) remove(j *Job) {
	w := j.waiter
	if w == nil {
		return
	}
	if j.waiter, ws.count = nil, ws.count-1; w.timer != nil {
		w.timer.Stop()
	}
	for i, key := range w.keys {
		queue := ws.queues[key]
		if queue.Remove(w.places[i]); queue.Len() > 0 {
			continue
		}
		delete(ws.queues, key)
		group := ws.owner(key.Key)
		if ws.unused[group] == nil {
			ws.unused[group] = map[fsm.AlarmKey]bool{}
		}
		ws.unused[group][key] = true
	}
}

// clearAlarms returns the first steps of a group's part: they clear the alarms that nobody needs.
func (ws *waiters) clearAlarms(group slotmap.GroupID) (steps []byte, all []*asked) {
	for key := range ws.unused[group] {
		if ws.queues[key] == nil {
			s := fsm.Step{Kind: fsm.StepClearAlarm, Database: key.Database,
				Args: [][]byte{[]byte(key.Key)}}
			steps, all = s.AppendTo(steps), append(all, &asked{})
		}
	}
	delete(ws.unused, group)
	return steps, all
}

func (ws *waiters) stopTimers() {
	for _, queue := range ws.queues {
		for queue.Len() > 0 {
			ws.remove(queue.Front().Value.(*Job))
		}
	}
}

// serveWaiters gives the waiters of keys their turns. Keys that it does not get to stay due.
func (b *batch) serveWaiters(keys ...fsm.AlarmKey) {
	ws := &b.c.waiters
	for i, key := range keys {
		if b.served = append(b.served, key); !b.serveQueue(ws.queues[key]) {
			ws.woken = append(ws.woken, keys[i:]...)
			return
		}
	}
}

// serveQueue reports false if the batch has no room for all who have to run. queue may be nil.
func (b *batch) serveQueue(queue *list.List) (done bool) {
	if queue == nil {
		return true
	}
	var empty []want // for which the key has nothing
	for e := queue.Front(); e != nil; {
		j := e.Value.(*Job)
		w := j.waiter
		for e != nil && e.Value == j { // it may name the key twice, and take may remove it
			e = e.Next()
		}
		switch {
		case slices.Contains(empty, w.wants), w.wants.alone != nil && !w.due:
			continue
		case w.batch == b.name.Number:
		case !b.hasRoom():
			return false
		default:
			w.batch, w.stays = b.name.Number, false
			b.take(j)
		}
		if w.stays && w.wants.alone == nil {
			empty = append(empty, w.wants)
		}
	}
	return true
}

// wait lets the command of the present turn wait for the keys at some positions.
func (b *batch) wait(c *call, positions []int, args [][]byte) reply {
	w := b.turn.job.waiter
	if w == nil {
		w = &waiter{args: args, millis: c.spec.Timeout(args)}
		if w.wants.kind = c.spec.Cross.Awaits(); w.wants.kind == keyspace.KindStream {
			if w.wants.group = string(command.ReadGroup(args)); !c.spec.Flags.Has(command.Write) {
				w.wants.alone = w
			}
		}
		for _, at := range positions {
			w.keys = append(w.keys, fsm.AlarmKey{Database: c.database, Key: string(args[at])})
		}
	}
	b.turn.waits, w.stays = w, true
	for _, at := range positions {
		group := b.owner(args[at])
		b.send(group, &fsm.Step{Kind: fsm.StepSetAlarm, Database: c.database, Args: args[at : at+1]})
		if p := b.lookUp(group); p != nil {
			p.alarmed = true
		}
	}
	return nothing
}

// beginWait queues a job whose batch has committed.
func (c *Coordinator) beginWait(j *Job, w *waiter) {
	ws := &c.waiters
	j.waiter, j.Request.Ops[0].Args, ws.count = w, w.args, ws.count+1
	for _, key := range w.keys {
		if ws.queues[key] == nil {
			ws.queues[key] = list.New()
		}
		w.places = append(w.places, ws.queues[key].PushBack(j))
	}
	end := func() { c.note(func() { c.ended = append(c.ended, j) }) }
	if j.withdrawn.Load() {
		end()
	} else if w.millis > 0 && w.millis < maxWaitMillis {
		w.timer = time.AfterFunc(time.Duration(w.millis)*time.Millisecond, end)
	}
}

// endWait ends a wait without an element.
func (c *Coordinator) endWait(j *Job, how fsm.Ending) {
	c.waiters.remove(j)
	j.Client.Answer(fsm.Receipt{Kind: fsm.ReceiptEnded, How: how})
}

// listen passes on a leader's alarms, unless that is being done. When the leader is lost, so are
// its alarms, and all waiters run again.
func (c *Coordinator) listen(ctx context.Context, group Group) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.heard[group] {
		return
	}
	c.heard[group] = true
	c.tasks.Go(func() {
		for {
			keys, all, err := group.AwaitAlarms(ctx)
			c.note(func() {
				c.rung, c.reset = append(c.rung, keys...), c.reset || all || err != nil
				if err != nil {
					delete(c.heard, group)
				}
			})
			if err != nil {
				return
			}
		}
	})
}
