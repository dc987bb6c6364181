package forward

import (
	"context"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
)

// callResolve asks for the receipts of a link. Its body is: generation, id of the link, index.
const callResolve = "forward.resolve"

func serveResolve(ctx context.Context, s *session, body []byte) ([]byte, error) {
	d := decoder{rest: body}
	generation, id, index := d.number(), d.number(), d.number()
	if err := d.end(); err != nil {
		return nil, err
	}
	r, err := s.group.Resolve(ctx, generation, id, index)
	if err != nil {
		return nil, errAgain
	}
	return appendResolution(nil, r), nil
}

// resolve learns what became of the writes that were in a link when it ended. It asks the same
// group, wherever their slots are by now. Each job waits for that until its own time is over.
func (l *link) resolve(doubtful []*job) {
	p := l.proxy
	p.resolved.Add(uint64(len(doubtful)))
	body := appendNumbers(nil, l.leader.generation, l.id, l.told)
	for len(doubtful) > 0 {
		oldest := slices.MinFunc(doubtful, func(a, b *job) int { return a.since.Compare(b.since) })
		limit := max(p.dep.Timeout()-time.Since(oldest.since), tickInterval)
		ctx, cancel := context.WithTimeout(context.Background(), limit)
		answer, err := p.Call(ctx, l.group, callResolve, body)
		timedOut := ctx.Err() != nil || err == errNoMaster
		cancel()
		if err == nil {
			var r fsm.Resolution
			if r, err = decodeResolution(answer); err == nil {
				settleAll(doubtful, r)
				return
			}
		}
		doubtful = slices.DeleteFunc(doubtful, func(j *job) bool {
			over := !timedOut || time.Since(j.since) >= p.dep.Timeout()
			if over {
				j.giveUpUnknown()
			}
			return over
		})
	}
}

// settleAll lets jobs go on by the receipts of their link.
func settleAll(doubtful []*job, r fsm.Resolution) {
	found := make(map[uint64][]*fsm.Receipt, len(doubtful))
	for _, j := range doubtful {
		found[j.number] = nil
	}
	for i := range r.Receipts {
		c := &r.Receipts[i]
		if all, asked := found[c.Number]; asked {
			found[c.Number] = append(all, c)
		}
	}
	for _, j := range doubtful {
		j.settleBy(found[j.number], r.Complete)
	}
}

// settleBy lets a job go on by the receipts of its piece. complete says that none is missing.
func (j *job) settleBy(receipts []*fsm.Receipt, complete bool) {
	for _, c := range receipts {
		if c.Kind != fsm.ReceiptWaits {
			j.settle(&outcome{Receipt: *c, errors: 1}) // so that the frontend looks for errors
			return
		}
		if tell := j.waitsNow(c); tell != nil {
			tell(nil)
		}
	}
	if complete || j.onlyReads() {
		j.proxy.again(j)
		return
	}
	j.giveUpUnknown()
}
