package target

import (
	"cmp"
	"context"
	"sync"
)

const (
	pipelineWorkers  = 12
	pipelineBytes    = 256 << 10
	pipelineRequests = 1024
)

// Pipelines gathers the requests of one goroutine, and has several workers send them, in any order.
type Pipelines struct {
	ctx     context.Context
	fail    context.CancelCauseFunc // aborts the work
	full    chan []*Request
	next    []*Request
	bytes   int
	workers sync.WaitGroup
}

// NewPipelines starts the workers, which call answered. Wait ends them.
func (t *Cluster) NewPipelines(ctx context.Context, answered Answered) *Pipelines {
	p := &Pipelines{full: make(chan []*Request)}
	p.ctx, p.fail = context.WithCancelCause(ctx)
	for range pipelineWorkers {
		p.workers.Go(func() {
			s := t.NewSender()
			defer s.Close()
			for pipeline := range p.full {
				if err := s.Send(p.ctx, pipeline, answered); err != nil {
					p.fail(err)
				}
			}
		})
	}
	return p
}

// Err returns what has aborted the work; nil while it goes on.
func (p *Pipelines) Err() error { return context.Cause(p.ctx) }

// Wait sends the rest and waits for all answers. It returns what has aborted the work, or else err.
func (p *Pipelines) Wait(err error) error {
	defer p.fail(nil)
	_ = p.flush() // it fails with p.Err only
	close(p.full)
	p.workers.Wait()
	return cmp.Or(p.Err(), err)
}

// Add puts requests into one pipeline, so one goroutine gets all their answers.
func (p *Pipelines) Add(requests ...*Request) error {
	p.next = append(p.next, requests...)
	for _, r := range requests {
		p.bytes += len(r.Text) + r.AnswerBytes
	}
	if len(p.next) < pipelineRequests && p.bytes < pipelineBytes {
		return nil
	}
	return p.flush()
}

func (p *Pipelines) flush() error {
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
