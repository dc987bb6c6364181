package apps

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/proc"
)

// framework is a job queue, with its own program as the worker. The test keeps the accounts.
//
// The producer reads numbers, one a line. It adds a job for each, every tenth with a delay, and
// prints "accepted N" or "failed N why". A job prints "ran N". Both processes find the server in
// REDIS_URL, or Sentinels in SENTINELS.
type framework struct{ worker, producer []string }

const (
	python = "/usr/bin/python3"

	jobPause     = 5 * time.Millisecond // between two jobs, at least
	maxOpenJobs  = 8                    // without a delay, that are accepted and have not run
	lostJobPause = 40 * jobPause        // between two jobs while so many are open, if they may be lost
)

var (
	sidekiq = framework{
		[]string{"sidekiq", "-r", "../ruby/sidekiq_jobs.rb", "-q", "urgent", "-q", "default"},
		[]string{"ruby", "../ruby/sidekiq_jobs.rb"},
	}
	celery = framework{
		[]string{python, "-W", "ignore::UserWarning", // that it runs as root
			"-m", "celery", "-q", "-A", "celery_jobs", "worker", "--concurrency", "2"},
		[]string{python, "../python/celery_jobs.py"},
	}
	rq = framework{
		[]string{python, "-m", "rq.cli", "worker", "-q", "--with-scheduler", "urgent", "default"},
		[]string{python, "../python/rq_jobs.py"},
	}
	bullMQ = framework{
		[]string{"node", "bullmq-jobs.js", "worker"}, []string{"node", "bullmq-jobs.js"},
	}
)

// standalone runs the framework on one standalone port. Nothing may fail, and each job has to run
// exactly once.
func (f framework) standalone(nodes []string, w *work) {
	url := "redis://" + nodes[0]
	f.run(&jobs{w: w, exact: true, env: []string{"REDIS_URL=" + url, "RQ_REDIS_URL=" + url}})
}

// sentinel runs it on the node that the Sentinel ports name. When that dies, jobs whose replies
// were under way may be lost or doubled, as with Redis. So the worker only has to go on.
func (f framework) sentinel(nodes []string, w *work) {
	f.run(&jobs{w: w, env: []string{"SENTINELS=" + strings.Join(nodes, " ")}})
}

// jobs are the accounts of a framework's run.
type jobs struct {
	w     *work
	env   []string
	exact bool

	mu       sync.Mutex // guards what follows
	answered int        // the last job for which the producer has printed a line
	accepted []int
	open     map[int]bool // accepted, without a delay, and not run yet
	runs     map[int]int
}

func (f framework) run(j *jobs) {
	j.open, j.runs = map[int]bool{}, map[int]int{}
	worker, err1 := j.start(f.worker)
	defer worker.kill()
	producer, err2 := j.start(f.producer)
	defer producer.kill()
	if err := errors.Join(err1, err2); err != nil {
		j.w.complain("%v", err)
		return
	}
	alive := func() bool { return !closed(worker.ended) && !closed(producer.ended) }
	tick := time.NewTicker(jobPause)
	defer tick.Stop()
	given, givenAt := 0, time.Now()
	for ; !j.w.over() && alive(); <-tick.C {
		answered, open := j.state()
		starting := given > 0 && j.w.progress()["worker"] == 0 // a wait for a result would time out
		room := open < maxOpenJobs || !j.exact && time.Since(givenAt) > lostJobPause
		if answered == given && !starting && room {
			given, givenAt = given+1, time.Now()
			_, _ = fmt.Fprintln(producer.in, given) // if it has ended, alive notices
		}
	}
	proc.Until(patience/2, func() bool {
		answered, _ := j.state()
		return !j.exact || !alive() || answered == given && len(j.ran(isZero)) == 0
	})
	if !alive() {
		j.w.complain("ended by itself: the worker %v, the producer %v",
			closed(worker.ended), closed(producer.ended))
	}
	j.judge(given) // a job that a fault has doubled stands before those that were added later
}

func isZero(runs int) bool { return runs == 0 }

func (j *jobs) judge(given int) {
	lost, doubled := j.ran(isZero), j.ran(func(runs int) bool { return runs > 1 })
	j.w.say("%d jobs; %d have not run, %d more than once", given, len(lost), len(doubled))
	if answered, _ := j.state(); j.exact && (answered != given || len(lost)+len(doubled) > 0) {
		j.w.complain("of %d jobs %d were answered; lost: %v; doubled: %v", given, answered, lost, doubled)
	}
}

func (j *jobs) state() (answered, open int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.answered, len(j.open)
}

// ran returns the accepted jobs whose numbers of runs fit.
func (j *jobs) ran(fits func(runs int) bool) (found []int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, n := range j.accepted {
		if fits(j.runs[n]) {
			found = append(found, n)
		}
	}
	return found
}

var (
	jobLine   = regexp.MustCompile(`^(accepted|failed|ran) (\d+)`)
	errorLine = regexp.MustCompile(`(?i)^failed|error|exception`)
)

// hear takes a line that one of the processes has printed.
func (j *jobs) hear(line string) {
	m := jobLine.FindStringSubmatch(line)
	if j.exact && errorLine.MatchString(line) {
		j.w.complain("%s", line)
	} else if m == nil || m[1] == "failed" {
		j.w.say("%s", line)
	}
	if m == nil {
		return
	}
	n, _ := strconv.Atoi(m[2])
	j.mu.Lock()
	defer j.mu.Unlock()
	switch m[1] {
	case "ran":
		j.runs[n]++
		delete(j.open, n)
		j.w.step("worker")
		return
	case "accepted":
		j.accepted = append(j.accepted, n)
		if j.runs[n] == 0 && n%10 != 0 {
			j.open[n] = true
		}
		j.w.step("producer")
	}
	j.answered = n
}

// child is a process of a framework.
type child struct {
	cmd   *exec.Cmd
	in    io.WriteCloser
	ended chan struct{} // closed when it has ended, and all that it has printed is heard
}

func (j *jobs) start(words []string) (*child, error) {
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Dir = scripts
	cmd.Env = append(os.Environ(), "PYTHONPATH=../python", "PYTHONDONTWRITEBYTECODE=1")
	cmd.Env = append(cmd.Env, j.env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	cmd.WaitDelay = time.Second // processes that it has forked may keep its output open
	out, printed := io.Pipe()
	cmd.Stdout, cmd.Stderr = printed, printed
	in, err := cmd.StdinPipe()
	if err := errors.Join(err, cmd.Start()); err != nil {
		return nil, err
	}
	c := &child{cmd, in, make(chan struct{})}
	go func() { _ = printed.CloseWithError(cmd.Wait()) }()
	go func() {
		defer close(c.ended)
		for lines := bufio.NewScanner(out); lines.Scan(); {
			j.hear(lines.Text())
		}
	}()
	return c, nil
}

// kill ends the process and those that it has forked. c may be nil.
func (c *child) kill() {
	if c != nil {
		_ = syscall.Kill(-c.cmd.Process.Pid, syscall.SIGKILL)
		<-c.ended
	}
}
