package sweep

// One case on one server.

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// callingScript calls the commands in its arguments, each of which has its length before it.
const callingScript = `local i = 1
while i <= #ARGV do
  local last = i + tonumber(ARGV[i])
  redis.call(unpack(ARGV, i + 1, last))
  i = last + 1
end`

type run struct {
	Server
	*Case
	wrap   Wrap
	in     *inputs
	conn   *conn
	script string       // the digest of callingScript
	woken  atomic.Int64 // how often bystanders were served, less the operations so far
	last   cost

	begin, prepare pipeline
	pipelines      []pipeline // of the last batch
}

// cost is the processor time of a batch.
type cost struct {
	operations int
	timed, all time.Duration // without and with the preparation of each operation
}

// newRun prepares a server for a case, and runs the shortest batch. The run ends with ctx.
func newRun(ctx context.Context, s Server, c *Case, w Wrap, seed uint64) (r *run, err error) {
	r = &run{Server: s, Case: c, wrap: w, in: newInputs(c.size, seed)}
	r.in.copies = c.changes() && c.size == small
	if r.conn, err = s.connect(ctx); err != nil {
		return nil, err
	}
	r.script, err = r.conn.do(template{"FUNCTION", "FLUSH"},
		template{"SCRIPT", "LOAD", callingScript})
	if err == nil {
		r.begin = r.beginning()
		r.in.lastOnce, err = r.conn.text(r.begin)
	}
	if err == nil {
		err = r.gather(ctx)
	}
	if err == nil {
		err = r.batch(firstBatch)
	}
	return r, err
}

// beginning leaves a server with the case's fixtures, and with what its clause once makes.
func (r *run) beginning() (p pipeline) {
	p.add(template{"FLUSHALL"})
	for _, f := range r.fixtures {
		p.add(r.in.commands(f.make)...)
	}
	p.add(r.in.commands(r.once)...)
	return p
}

// batch prepares and times so many operations. Batches of the same length are the same.
func (r *run) batch(n int) error {
	if r.changes() && r.last.operations > 0 {
		if err := r.conn.exchange(r.begin); err != nil {
			return err
		}
	}
	if n != r.last.operations {
		r.prepare, r.pipelines = r.preparation(n), r.operations(n)
	}
	prepared, err := r.timePreparation()
	if err != nil {
		return fmt.Errorf("preparing: %w", err)
	}
	timed, err := r.time(func() error { return r.send(n) })
	r.last = cost{n, timed, prepared + timed}
	return err
}

// timePreparation also lets the server come to rest, if it has been at work since the last batch.
func (r *run) timePreparation() (time.Duration, error) {
	if !r.changes() && r.last.operations > 0 {
		return 0, nil
	}
	return r.time(func() error { return r.conn.exchange(r.prepare) })
}

func (r *run) preparation(n int) (p pipeline) {
	for r.in.i = 1; r.in.i <= n; r.in.i++ {
		for _, f := range r.fixtures {
			if r.in.copies {
				p.add(template{"COPY", tag + f.name, r.in.fixtureKey(f.name)})
			}
		}
		p.add(r.in.commands(r.each)...)
	}
	return p
}

func (r *run) operations(n int) []pipeline {
	pipelines := make([]pipeline, (n+pipelineLength-1)/pipelineLength)
	for first := 0; first < n; first += wrappedTogether {
		var commands []template
		for r.in.i = first + 1; r.in.i <= min(n, first+wrappedTogether); r.in.i++ {
			commands = append(commands, r.in.commands(r.measured)...)
		}
		pipelines[first/pipelineLength].add(r.wrapped(commands)...)
	}
	return pipelines
}

func (r *run) wrapped(commands []template) []template {
	switch r.wrap {
	case InMulti:
		return append(append([]template{{"MULTI"}}, commands...), template{"EXEC"})
	case InScript:
		call := template{"EVALSHA", r.script, "1", tag}
		for _, words := range commands {
			call = append(append(call, strconv.Itoa(len(words))), words...)
		}
		return []template{call}
	}
	return commands
}

// send sends the pipelines one after the other. Where bystanders wait, each operation serves one.
func (r *run) send(operations int) error {
	r.conn.strict = r.wrap == Alone && !r.zero
	defer func() { r.conn.strict = false }()
	for _, p := range r.pipelines {
		if err := r.conn.exchange(p); err != nil {
			return err
		}
	}
	if !r.waiting {
		return nil
	}
	r.woken.Add(-int64(operations))
	return until("the bystanders are served", func() (bool, error) {
		return r.woken.Load() >= 0, nil
	})
}

// gather connects the bystanders, and waits until those that block do so.
func (r *run) gather(ctx context.Context) error {
	for r.in.i = 1; r.in.i <= r.bystanders; r.in.i++ {
		c, err := r.connect(ctx)
		if err != nil {
			return err
		}
		var p pipeline
		p.add(r.in.commands(r.beside)...)
		if r.waiting {
			_, err = c.Write(p.text)
		} else {
			err = c.exchange(p)
		}
		if err != nil {
			return err
		}
		go r.standBy(c, p)
	}
	if !r.waiting {
		return nil
	}
	return until("the bystanders block", func() (bool, error) {
		info, err := r.conn.do(template{"INFO", "clients"})
		return strings.Contains(info, fmt.Sprintf("\nblocked_clients:%d\r", r.bystanders)), err
	})
}

// standBy reads what a bystander gets until its connection ends. One that waits does so again.
func (r *run) standBy(c *conn, p pipeline) {
	for c.read(true) == nil {
		if r.waiting {
			_, _ = c.Write(p.text) // the next read notices a broken connection
			r.woken.Add(1)
		}
	}
}

func until(what string, done func() (bool, error)) error {
	for end := time.Now().Add(replyTimeout); time.Now().Before(end); time.Sleep(time.Millisecond) {
		if ok, err := done(); ok || err != nil {
			return err
		}
	}
	return errors.New("gave up waiting until " + what)
}

// time returns the processor time that the server takes during f.
func (s Server) time(f func() error) (time.Duration, error) {
	before, err := s.clock()
	if err == nil {
		err = f()
	}
	if err != nil {
		return 0, err
	}
	// Linux adds a thread's time to its process when the thread goes to sleep, which it does a
	// moment after its last reply. time.Sleep would take a whole millisecond.
	_, _ = unix.Select(0, nil, nil, nil, new(unix.NsecToTimeval(int64(restTime))))
	after, err := s.clock()
	return after - before, err
}

const restTime = 200 * time.Microsecond

// clock reads the clock that clock_getcpuclockid(3) names on Linux.
func (s Server) clock() (time.Duration, error) {
	const scheduled = 2 // CPUCLOCK_SCHED
	var t unix.Timespec
	if err := unix.ClockGettime(int32(^s.Pid<<3|scheduled), &t); err != nil {
		return 0, fmt.Errorf("reading the processor time of process %d: %w", s.Pid, err)
	}
	return time.Duration(t.Nano()), nil
}
