package runner

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/jepsen/report"
	"github.com/redoubtdb/redoubt/resp/client"
)

// While nothing is done to the nodes, commands have answers. Others may use the same machine, and
// hold up all nodes at once: then a master may be taken for dead, and another one is elected. So
// the suite writes to the same disk all the time, and does not count the moments in which that took
// long. A few commands may go without an answer besides.
const (
	gaugeInterval = 100 * time.Millisecond
	gaugeLimit    = 500 * time.Millisecond // half of what a replica waits for its master

	serviceLimit = 10 * time.Second // until all slots take writes again, though nodes are away

	// If answers take longer than quickAnswer on average, the machine is so busy that some will
	// time out. A missing answer says nothing then.
	quickAnswer = answerTimeout / 20

	afterFault    = 2 * time.Second // clients may still have connections that are dead
	toleratedPart = 50              // one operation in so many
)

// busyTimes writes to a file in a directory until ctx ends, and returns when that took long, in the
// form of faults.
func busyTimes(ctx context.Context, dir string, began time.Time) (busy []report.Fault) {
	f, err := os.Create(filepath.Join(dir, "gauge"))
	if err != nil {
		return nil // the nodes will say more
	}
	defer f.Close()
	for last := time.Since(began); wait(ctx, gaugeInterval) == nil; {
		_, err := f.WriteAt([]byte("x"), 0)
		err = errors.Join(err, f.Sync())
		now := time.Since(began)
		if err != nil || now-last > gaugeLimit {
			busy = append(busy, report.Fault{Kind: "busy machine", Began: last, Served: now})
		}
		last = now
	}
	return busy
}

// calm reports whether clients worked from one moment to another, and there was no fault.
func calm(from, to time.Duration, faults []report.Fault, took time.Duration) bool {
	return to <= took && !slices.ContainsFunc(faults, func(f report.Fault) bool {
		return to >= f.Began && from <= f.Served+afterFault
	})
}

// unanswered finds out whether too many operations had no answer while there was no fault.
func unanswered(ops []check.Op, faults []report.Fault, took time.Duration) []check.Finding {
	all, without := 0, 0
	answered, waited := 1, time.Duration(0) // those that have nothing to wait for
	var first check.Op
	for _, o := range ops {
		do := o.Steps[0].Do // a talk may take long on a busy machine
		if do == check.Talk || !calm(o.Began, o.Ended, faults, took) {
			continue
		}
		if all++; o.Outcome == client.Unknown {
			if without++; without == 1 {
				first = o
			}
		} else if do != check.Pop && do != check.Take && do != check.Hear {
			answered, waited = answered+1, waited+o.Ended-o.Began
		}
	}
	slow := waited/time.Duration(answered) > quickAnswer
	if without == 0 || without*toleratedPart < all || slow {
		return nil
	}
	return []check.Finding{{Kind: check.Impossible, Name: "no answer", Count: without,
		At: first.Ended, Text: "operations had no answer though nothing was wrong: " +
			first.String() + ": " + first.Err}}
}

// gaps finds messages that were lost between nodes while there was no fault.
func (r *playedRun) gaps(ops []check.Op) []check.Finding {
	faults := r.disturbed()
	return check.Gaps(ops, func(from, to time.Duration) bool {
		return calm(from, to, faults, r.Took)
	})
}

// refusedSlots finds slots that took no writes for too long while there was no fault. A refusal is
// an answer, so unanswered does not count it.
func refusedSlots(
	ops []check.Op, faults []report.Fault, took time.Duration,
) (found []check.Finding) {
	inVain, told := make(map[string][]check.Op), make(map[string]bool) // by hash tag
	for _, o := range ops {
		tag, s := tagOf(o), o.Steps[0]
		if !s.Writes() || s.Do == check.Any || told[tag] { // many random commands are wrong
			continue
		}
		tries := append(inVain[tag], o)
		first := tries[0]
		if o.Outcome == client.Done || !calm(first.Began, o.Ended, faults, took) {
			tries = nil
		}
		if inVain[tag] = tries; len(tries) >= leastTries && o.Began-first.Ended > serviceLimit {
			told[tag] = true
			found = append(found, check.Finding{Kind: check.Impossible, Name: "no service",
				At: first.Began, Count: 1, Text: fmt.Sprintf("a slot took no writes for more than "+
					"%v though nothing was wrong: %v: %s", serviceLimit, first, first.Err)})
		}
	}
	return found
}
