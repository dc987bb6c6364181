package fsm

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// join lets a client wait, without a look at the replica.
func (r *waitRig) join(name, line string) {
	req := request(r.op(line))
	req.Waiting = &Waiting{End: func(_ Ending, reply *resp.Writer) {
		r.told = append(r.told, fmt.Sprintf("%s: %q", name, reply.Bytes()))
	}}
	r.apply(encode(r.header(), req), req)
}

// Only the commands of those waiters run that get an answer.
func TestStreamPassesOverWaiters(t *testing.T) {
	work := func(waiters int) int {
		r := newWaitRig(t)
		r.run("XGROUP CREATE s g 0 MKSTREAM", "XGROUP CREATE s ahead 9")
		for i := range waiters {
			r.join("a", "XREADGROUP GROUP g c BLOCK 0 STREAMS s >")
			r.join("b", "XREADGROUP GROUP ahead c BLOCK 0 STREAMS s >")
			r.join("c", fmt.Sprint("XREAD BLOCK 0 STREAMS s ", 9+i))
			r.join("d", "BLPOP s{s} 0")
		}
		r.run("XADD s 1 f v")
		if served := 4*waiters - r.m.Waiters(); served != 1 {
			t.Errorf("%d waiters were served", served)
		}
		return r.m.run.looked
	}
	if one, many := work(1), work(200); one != many {
		t.Errorf("XADD counts as %d elements beside few waiters, as %d beside many", one, many)
	}
}

// A change that can end no wait looks at no group.
func TestStreamLooksAtGroupsForNewEntries(t *testing.T) {
	r := newWaitRig(t)
	for i := range 100 {
		r.run(fmt.Sprintf("XGROUP CREATE s %d 9 MKSTREAM", i))
		r.join("a", fmt.Sprintf("XREADGROUP GROUP %d c BLOCK 0 STREAMS s >", i))
	}
	lines := []string{"XADD s 1 f v", "XDEL s 1", "EXPIRE s 9", "XGROUP DELCONSUMER s 0 c"}
	for i, line := range lines {
		if r.run(line); (r.m.run.looked > 0) != (i == 0) {
			t.Errorf("%s counts as %d elements", line, r.m.run.looked)
		}
	}
}

// The same waiters get the same answers in the same order as when all commands run.
func TestStreamWaitersAreServedAsAtEveryLevel(t *testing.T) {
	all, some := newWaitRigAt(t, slotmap.LevelSecond), newWaitRig(t)
	random := rand.New(rand.NewPCG(1, 2))
	// These make a key ready only below LevelThird, so later commands may do so in another order.
	endsNoWait := regexp.MustCompile("XDEL|DELCONSUMER|XREADGROUP")
	for step := range 4000 {
		lines := []string{randomStreamLine(random, step)}
		for random.IntN(2) == 0 && !endsNoWait.MatchString(lines[len(lines)-1]) {
			lines = append(lines, randomStreamLine(random, step))
		}
		for _, r := range []*waitRig{all, some} {
			if strings.Contains(lines[0], "BLOCK") {
				r.join(fmt.Sprint(step), lines[0])
			} else {
				r.do(r.exec(nil, lines...))
			}
			r.m.TellClients()
		}
		if step == 2000 {
			some.follow()
			some.replica = restored(t, some.replica)
		}
	}
	if len(all.told) < 500 {
		t.Errorf("only %d waiters were served", len(all.told))
	}
	some.tells(all.told...)
}

func randomStreamLine(random *rand.Rand, step int) string {
	lines := []string{
		"XADD K N-* f v", "XADD K N-* f v", "XADD K MAXLEN 0 N-* f v", "XDEL K N-0",
		"XGROUP CREATE K G $ MKSTREAM", "XGROUP CREATE K G $ MKSTREAM", "XGROUP SETID K G N",
		"XGROUP DESTROY K G", "XGROUP DELCONSUMER K G c", "RENAME K K", "DEL K",
		"XREAD BLOCK 0 STREAMS K K N N", "XREAD BLOCK 0 STREAMS K $", "XREAD BLOCK 0 STREAMS K +",
		"XREADGROUP GROUP G c BLOCK 0 COUNT 1 STREAMS K >",
		"XREADGROUP GROUP G c BLOCK 0 COUNT 1 STREAMS K >",
		"XREADGROUP GROUP G d BLOCK 0 STREAMS K K > >",
	}
	words := strings.Fields(lines[random.IntN(len(lines))])
	for i, word := range words {
		switch {
		case word == "K":
			words[i] = fmt.Sprint("{k}", random.IntN(2))
		case word == "G":
			words[i] = fmt.Sprint("g", random.IntN(3))
		case word[0] == 'N':
			words[i] = fmt.Sprint(step/8+random.IntN(4), word[1:])
		}
	}
	return strings.Join(words, " ")
}
