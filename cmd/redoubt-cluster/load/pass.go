package load

import (
	"context"
	"io"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/target"
	"github.com/redoubtdb/redoubt/persistence/rdb"
)

// pass reads the file once, while workers send the requests that h makes.
func (im *importer) pass(
	ctx context.Context, doing string, h passHandler, answered target.Answered,
) error {
	defer im.progress.End()
	p := im.target.NewPipelines(ctx, answered)
	r := im.reader(doing)
	h.start(ctx, p, r)
	return p.Wait(r.ReadRaw(h, h.payloadBytes()))
}

// reader returns a reader of the file that shows its progress.
func (im *importer) reader(doing string) *rdb.Reader {
	file := io.NewSectionReader(im.file, 0, im.file.Size())
	r := rdb.NewReader(&shown{file, im.job, doing, im.before})
	r.Skip = func(rdb.Lacking) error { return nil } // the first pass has told of them
	return r
}

// passHandler turns the contents of the file into questions to the cluster.
type passHandler interface {
	rdb.RawHandler
	payloadBytes() int // the longest payload that it has a use for: each costs a copy and a checksum
	start(context.Context, *target.Pipelines, *rdb.Reader)
}

// asking is the part of a passHandler that is the same for all.
type asking struct {
	ctx       context.Context
	pipelines *target.Pipelines
}

func (a *asking) start(ctx context.Context, p *target.Pipelines, _ *rdb.Reader) {
	a.ctx, a.pipelines = ctx, p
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
