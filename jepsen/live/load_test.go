package live

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/differential/gen"
	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	// shortLife is the time to live of the keys and fields that each round renews.
	shortLife = 500 * time.Millisecond
	longLife  = 24 * time.Hour
	// roundPause is the pause between two rounds of a writer.
	roundPause = 5 * time.Millisecond
	// spareRounds is how many rounds a writer makes beyond those that the test waits for. Then it
	// only counts and renews, every idlePause: on a slow machine the tool would never catch up.
	spareRounds     = 20
	idlePause       = 50 * time.Millisecond
	writersPerShard = 2
)

// library returns the code of the functions that the load calls.
func library(step int) string {
	return fmt.Sprintf(`#!lua name=load
redis.register_function('add', function(keys) return redis.call('INCRBY', keys[1], %d) end)`, step)
}

// writer sends rounds of commands to one master of the source.
type writer struct {
	*gen.Gen
	source   *source
	shard    int
	tag      string // a hash tag of the shard's slots
	families []gen.Family
	rounds   atomic.Int64 // that were answered
	goal     atomic.Int64 // of rounds, which the test waits for
	conn     *client.Conn // nil: none
	at       *node        // of conn
}

// load is the writers of a source.
type load struct {
	t       *testing.T
	writers []*writer
	stopped atomic.Bool
	running sync.WaitGroup
}

func newLoad(t *testing.T, s *source, seed uint64) *load {
	l := &load{t: t}
	for i := range writersPerShard * len(s.masters) {
		shard := i / writersPerShard
		l.writers = append(l.writers, &writer{
			Gen: gen.New(seed<<8 + uint64(i)), source: s, shard: shard, families: familiesOf(s.kind),
			tag: tagIn(strconv.Itoa(i), shard),
		})
	}
	t.Cleanup(l.stop)
	return l
}

// familiesOf returns the random commands for a source. Those of streams are left out: Redis does
// not send its own replicas all that they change, such as the counts of deliveries.
func familiesOf(k kind) []gen.Family {
	all := gen.Families()
	switch k.server {
	case redis.Valkey9:
		all = append(all, gen.ValkeyFamilies()...)
	case redis.Redis8:
		all = append(all, gen.Redis8Families()[:2]...)
	}
	return slices.DeleteFunc(all, func(f gen.Family) bool {
		return strings.HasPrefix(f.Name, "stream") || strings.HasPrefix(f.Name, "block")
	})
}

// tagIn returns a hash tag that begins with name, in the first or the second half of the slots.
func tagIn(name string, half int) string {
	for i := 0; ; i++ {
		tag := fmt.Sprintf("{%s.%d}", name, i)
		if int(slotmap.KeySlot([]byte(tag)))/(slotmap.SlotCount/2) == half {
			return tag
		}
	}
}

func (l *load) start() {
	l.stopped.Store(false)
	for _, w := range l.writers {
		l.running.Go(func() {
			for ; !l.stopped.Load(); time.Sleep(roundPause) {
				if w.rounds.Load() < w.goal.Load()+spareRounds {
					w.round(l.t)
				} else {
					w.send(append(w.renewals(shortLife), w.lines("INCR count@\nRPUSH list@ idle")...))
					time.Sleep(idlePause)
				}
			}
			w.send(w.renewals(longLife)) // so that they can be compared
			w.disconnect()
		})
	}
}

func (l *load) stop() {
	l.stopped.Store(true)
	l.running.Wait()
}

// advance waits until each writer has had so many more rounds answered.
func (l *load) advance(rounds int64) {
	l.t.Helper()
	for _, w := range l.writers {
		w.goal.Store(w.rounds.Load() + rounds)
	}
	for _, w := range l.writers {
		await(l.t, "the load goes on", func() bool { return w.rounds.Load() >= w.goal.Load() })
	}
}

// round sends random commands, which may fail, and then planned ones, which fail only in a fault.
func (w *writer) round(t *testing.T) {
	w.send(w.random())
	commands := slices.Concat(w.counters(), w.renewals(shortLife), w.streams(), w.severalKeys(),
		w.largeValues(), w.databases())
	for i, r := range w.send(commands) {
		if r.Err == nil {
			continue
		}
		if text := r.Err.Error(); strings.HasPrefix(text, "ERR") && !strings.Contains(text, "script") ||
			strings.HasPrefix(text, "WRONGTYPE") || strings.HasPrefix(text, "CROSSSLOT") {
			t.Errorf("the load's %.30q: %v", commands[i], r.Err)
		}
		if !strings.HasPrefix(r.Err.Error(), "BUSYGROUP") {
			return
		}
	}
	if w.conn != nil {
		w.rounds.Add(1)
	}
}

// send sends commands to the present master. It returns nil if it cannot connect.
func (w *writer) send(commands [][]string) []client.Reply {
	if master := w.source.master(w.shard); w.conn == nil || w.at != master {
		w.disconnect()
		conn, err := master.open()
		if err != nil {
			return nil
		}
		w.conn, w.at = conn, master
	}
	replies := w.conn.Pipeline(commands...)
	if slices.ContainsFunc(replies, client.Broken) {
		w.disconnect()
	}
	return replies
}

func (w *writer) disconnect() {
	if w.conn != nil {
		w.conn.Close()
		w.conn = nil
	}
}

// lines splits commands into words. An @ stands for the writer's tag, and a # for a tag that puts
// keys into different slots, unless the source is a cluster.
func (w *writer) lines(format string, args ...any) (commands [][]string) {
	apart := w.tag
	if !w.source.cluster {
		apart = strings.Trim(w.tag, "{}")
	}
	text := strings.NewReplacer("@", w.tag, "#", apart).Replace(fmt.Sprintf(format, args...))
	for line := range strings.Lines(text) {
		commands = append(commands, strings.Fields(line))
	}
	return commands
}

// random draws commands of all families, each of which has its own keys.
func (w *writer) random() (commands [][]string) {
	for _, f := range w.families {
		args := slices.Clone(f.Next(w.Gen).Args)
		name := strings.ToUpper(args[0])
		if name == "SELECT" || strings.HasPrefix(name, "FLUSH") || name == "HSETEX" && twoTimes(args) {
			continue
		}
		for i := range args {
			args[i] = strings.ReplaceAll(args[i], gen.KeyTag, w.tag+f.Name)
		}
		commands = append(commands, args)
	}
	return commands
}

// twoTimes reports whether a command has two options that give a time. Valkey 9.1 runs such an
// HSETEX, but its own replicas do not, so a failover of the source would lose it.
func twoTimes(args []string) bool {
	return len(slices.DeleteFunc(slices.Clone(args), func(word string) bool {
		return !slices.Contains([]string{"EX", "PX", "EXAT", "PXAT"}, strings.ToUpper(word))
	})) > 1
}

// counters differ for good if a command is lost or runs twice.
func (w *writer) counters() [][]string {
	n := w.rounds.Load()
	return w.lines(`INCR count@
		RPUSH list@ %[1]d
		APPEND text@ %[1]d,
		HINCRBY hash@ f%[2]d 1
		ZINCRBY ranks@ 0.1 m%[2]d
		PFADD seen@ %[1]d
		SET plain%[2]d# %[1]d EX 90000
		MULTI
		INCR left#
		RPUSH right# %[1]d
		EXEC
		EVAL redis.call('INCR',KEYS[1]);redis.call('LPUSH',KEYS[2],redis.call('TIME')[2]) 2 e1# e2#
		FCALL add 1 called@`, n, w.IntN(50))
}

// renewals keep a key and a field alive, which differ for good if they expire early, and make
// others that expire at once.
func (w *writer) renewals(life time.Duration) [][]string {
	commands := w.lines(`INCR session@
		PEXPIRE session@ %d
		SET brief%d@ 1 PX 30`, life.Milliseconds(), w.IntN(50))
	if w.source.server == "" {
		return commands
	}
	return append(commands, w.lines(`HINCRBY fields@ session 1
		HPEXPIRE fields@ %d FIELDS 1 session
		HSETEX fields@ PX 30 FIELDS 1 brief%[2]d 1
		HSETEX fields@ EX 90000 FIELDS 1 lasting%[2]d 1`, life.Milliseconds(), w.IntN(20))...)
}

func (w *writer) streams() [][]string {
	n := w.rounds.Load() + 1
	return w.lines(`XGROUP CREATE events@ g 0 MKSTREAM
		XADD events@ MAXLEN ~ 300 %[1]d-* f v
		XADD events@ %[1]d-* f v g w
		XADD clocked@ MAXLEN 50 * n %[1]d
		XREADGROUP GROUP g c%[2]d COUNT 2 STREAMS events@ >
		XACK events@ g %[3]d-0 %[3]d-1 %[4]d-0
		XCLAIM events@ g c%[2]d 0 %[4]d-1
		XDEL events@ %[5]d-1`, n, w.IntN(3), max(n-20, 0), max(n-2, 0), max(n-40, 0))
}

func (w *writer) severalKeys() [][]string {
	commands := w.lines(`MSET m1# %[1]d m2# %[2]d m3# %[1]d
		DEL m%[3]d# m4#
		SADD s1# %[1]d
		SADD s2# %[2]d`, w.IntN(30), w.IntN(30), w.IntN(4))
	if w.Often(90) {
		return commands
	}
	return append(commands, w.lines(`SUNIONSTORE s3# s1# s2#
		SMOVE s1# s2# %d
		SPOP s1#
		RPUSH from# a b
		LMOVE from# to# LEFT RIGHT
		ZUNIONSTORE z# 2 s1# s2#
		SET old# 1 EX 90000
		RENAME old# new#
		COPY to# copy# REPLACE
		PFMERGE merged# seen@`, w.IntN(30))...)
}

func (w *writer) largeValues() [][]string {
	if w.rounds.Load()%100 != 1 {
		return nil
	}
	members := []string{"SADD", "many" + w.tag}
	for range 500 {
		members = append(members, strconv.Itoa(w.IntN(5000))+"m")
	}
	return [][]string{members, {"SET", "large" + w.tag, strings.Repeat(w.Word()[:1], 300_000)}}
}

func (w *writer) databases() [][]string {
	if w.source.cluster {
		return nil
	}
	commands := w.lines(`SELECT 5
		INCR count@
		SET moving%[1]d@ 1
		MOVE moving%[1]d@ 6
		SELECT 6`, w.IntN(20))
	if w.Often(2) {
		commands = append(commands, []string{"FLUSHDB"})
	}
	return append(commands, []string{"SELECT", "0"})
}
