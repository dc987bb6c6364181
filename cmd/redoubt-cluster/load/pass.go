package load

import (
	"context"
	"errors"
	"io"
	"sync"

	"github.com/redoubtdb/redoubt/persistence/rdb"
)

const (
	passWorkers      = 12
	pipelineBytes    = 256 << 10
	pipelineRequests = 256
)

// pass reads the file once, while workers send the requests that h makes.
func (im *importer) pass(
	ctx context.Context, doing string, h passHandler, answered answered,
) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	p := &pipelines{ctx: ctx, fail: cancel, full: make(chan []*request)}
	h.start(p)
	var workers sync.WaitGroup
	for range passWorkers {
		workers.Go(func() {
			s := newSender(im.target)
			defer s.close()
			for pipeline := range p.full {
				if err := s.send(ctx, pipeline, answered); err != nil {
					cancel(err)
				}
			}
		})
	}
	defer im.progress.End()
	file := &shown{io.NewSectionReader(im.file, 0, im.file.Size()), im.job, doing, im.before}
	err := rdb.NewReader(file).ReadRaw(h, h.payloadBytes())
	sent := p.flush()
	close(p.full)
	workers.Wait()
	h.end()
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return errors.Join(err, sent)
}

// passHandler turns the contents of the file into requests.
type passHandler interface {
	rdb.RawHandler
	payloadBytes() int // the longest payload that it has a use for: each costs a copy and a checksum
	start(*pipelines)
	end() // waits for the handler's own goroutines
}

// asking is the part of a passHandler that is the same for all that only ask the cluster.
type asking struct{ pipelines *pipelines }

func (a *asking) start(p *pipelines) { a.pipelines = p }
func (*asking) end()                 {}

// pipelines gathers requests for the workers.
type pipelines struct {
	ctx   context.Context
	fail  context.CancelCauseFunc // aborts the pass
	full  chan []*request
	next  []*request
	bytes int
}

// add puts requests into one pipeline, so one goroutine gets all their answers.
func (p *pipelines) add(requests ...*request) error {
	p.next = append(p.next, requests...)
	for _, r := range requests {
		p.bytes += len(r.text) + r.answerBytes
	}
	if len(p.next) < pipelineRequests && p.bytes < pipelineBytes {
		return nil
	}
	return p.flush()
}

func (p *pipelines) flush() error {
	if len(p.next) == 0 {
		return nil
	}
	pipeline := p.next
	p.next, p.bytes = nil, 0
	select {
	case p.full <- pipeline:
		return nil
	case <-p.ctx.Done():
		return context.Cause(p.ctx)
	}
}

// shown shows how much of a job's files was read.
type shown struct {
	file  io.Reader
	job   *job
	doing string
	done  int64
}

func (s *shown) Read(b []byte) (int, error) {
	n, err := s.file.Read(b)
	s.done += int64(n)
	s.job.progress.Set(s.doing+" keys", s.done, s.job.size)
	return n, err
}
