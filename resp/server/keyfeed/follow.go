package keyfeed

import (
	"context"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Times of a follower.
const (
	answerTime = time.Second           // a master that takes this much longer than it may is silent
	retryPause = 20 * time.Millisecond // after a call has failed
	gapPeriod  = time.Second           // how often Deps.Gap is called while a master is silent
)

// Deps is what Followers need of the server. Several goroutines may call them at once.
type Deps struct {
	// Read calls Feed.Read at the master of a group. It fails if that node no longer leads.
	Read func(ctx context.Context, group slotmap.GroupID, r Request) (Answer, error)
	// Deliver takes the events of one group, in order, and each at most once.
	Deliver func(events []Event)
	// Gap says that keys may have changed without an event.
	Gap func()

	Map      func() *slotmap.Map
	Interest func() Interest
}

// Followers reads the feeds of all groups, with a goroutine for each, while there is an interest.
type Followers struct {
	deps    Deps
	running sync.WaitGroup

	mu     sync.Mutex // guards what follows
	all    map[slotmap.GroupID]*follower
	closed bool
}

// follower reads one group's feed with one interest. For another interest it gets a successor.
type follower struct {
	group    slotmap.GroupID
	interest Interest
	cancel   context.CancelFunc
	ready    chan struct{} // closed when the master has the interest, or is silent
	done     chan struct{} // closed when the goroutine has ended

	progress // the goroutine's own until it has ended
}

// progress is what a follower hands on to its successor.
type progress struct {
	cursor Cursor
	silent time.Time // when Deps.Gap was last called for the master's silence; zero: it answers
}

// NewFollowers returns Followers that read nothing until Update is called.
func NewFollowers(d Deps) *Followers {
	return &Followers{deps: d, all: map[slotmap.GroupID]*follower{}}
}

// Update starts and stops followers according to the map and the interest. It does not block.
func (fs *Followers) Update() {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	m, interest := fs.deps.Map(), fs.deps.Interest()
	none := fs.closed || interest == Interest{}
	for id, f := range fs.all {
		if none || m.Group(id) == nil {
			f.cancel()
			delete(fs.all, id)
		}
		if !none && m.Group(id) == nil {
			fs.running.Go(fs.deps.Gap) // its last events may not have come
		}
	}
	for _, g := range m.Groups() {
		if before := fs.all[g.ID]; !none && (before == nil || before.interest != interest) {
			fs.all[g.ID] = fs.start(g.ID, interest, before)
		}
	}
}

// Await returns when no event of the interest at the last Update can be missed without a call of
// Deps.Gap, or when ctx ends.
func (fs *Followers) Await(ctx context.Context) {
	for f := fs.unready(); f != nil; f = fs.unready() {
		select {
		case <-f.ready:
		case <-f.done:
		case <-ctx.Done():
			return
		}
	}
}

// unready returns a follower that is not ready yet, or nil.
func (fs *Followers) unready() *follower {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for _, f := range fs.all {
		select {
		case <-f.ready:
		default:
			return f
		}
	}
	return nil
}

// Close stops all followers for good, and waits for them.
func (fs *Followers) Close() {
	fs.mu.Lock()
	fs.closed = true
	fs.mu.Unlock()
	fs.Update()
	fs.running.Wait()
}

// start starts a follower, which goes on where before ends. before may be nil.
func (fs *Followers) start(group slotmap.GroupID, interest Interest, before *follower) *follower {
	ctx, cancel := context.WithCancel(context.Background())
	f := &follower{
		group: group, interest: interest, cancel: cancel,
		ready: make(chan struct{}), done: make(chan struct{}),
	}
	fs.running.Go(func() {
		defer close(f.done)
		if before != nil {
			before.cancel()
			<-before.done
			f.progress = before.progress
		}
		f.run(ctx, &fs.deps)
	})
	return f
}

// run reads the feed until ctx ends.
func (f *follower) run(ctx context.Context, d *Deps) {
	ready := sync.OnceFunc(func() { close(f.ready) })
	if !f.silent.IsZero() {
		ready()
	}
	for hold := false; ; ready() {
		a, err := f.read(ctx, d, hold)
		if ctx.Err() != nil {
			return
		}
		if hold = err == nil; err != nil {
			f.noteSilence(d)
			select {
			case <-time.After(retryPause):
			case <-ctx.Done():
			}
			continue
		}
		if a.Gap {
			d.Gap()
		}
		f.progress = progress{cursor: a.Cursor}
		d.Deliver(a.Events)
	}
}

func (f *follower) read(ctx context.Context, d *Deps, hold bool) (Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, holdTime+answerTime)
	defer cancel()
	return d.Read(ctx, f.group, Request{Cursor: f.cursor, Interest: f.interest, Hold: hold})
}

// noteSilence reports a gap when the master falls silent. It does so again and again while the
// group has slots, since clients' reads may reach a master that these calls do not.
func (f *follower) noteSilence(d *Deps) {
	if f.silent.IsZero() || time.Since(f.silent) >= gapPeriod && d.Map().Count(f.group) > 0 {
		f.silent = time.Now()
		d.Gap()
	}
}
