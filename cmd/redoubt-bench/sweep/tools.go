package sweep

// Import, backup and restore, beside the nearest that Redis has. The time of the tool counts with
// that of the server, and so does the child in which Redis saves. Redis has two ways to take data
// in. Loading a file is the cheapest, but writes no log and serves nobody meanwhile. A pipe of
// commands does both, as an import does.

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// ToolsWay stands before the titles of these results, in place of a way's name.
const ToolsWay = "tools"

// dataset is what the tools copy: a command, so many times at scale 1.
type dataset struct {
	name, command string
	size          size
	times         int
}

func datasets() []dataset {
	return []dataset{
		{"small strings", "SET $anykey $value", small, 50_000},
		{"large strings", "SET $anykey $value", large, 1_000},
		{"small hashes", "HSET $anykey [ $element $number ]", small, 20_000},
		{"one sorted set", "ZADD z [ $number $new ]", large, 100},
	}
}

// toolRow is a task of ours, and the rival's that it is compared with.
type toolRow struct{ ours, theirs string }

func toolRows() []toolRow {
	return []toolRow{
		{"import", "loading the file"}, {"import", "redis-cli --pipe"},
		{"restore", "redis-cli --pipe"}, {"backup", "redis-cli --rdb"},
	}
}

func (r toolRow) title(d dataset) string { return r.ours + " of " + d.name + " beside " + r.theirs }

// MeasureTools runs the tools on the servers of a way, with its first rival. An operation is one of
// the commands that make the data.
func (o Options) MeasureTools(ctx context.Context, w Way) (results []Result) {
	for _, d := range datasets() {
		rows := slices.DeleteFunc(toolRows(), func(r toolRow) bool {
			return !o.Only.MatchString(ToolsWay + " " + r.title(d))
		})
		if len(rows) == 0 {
			continue
		}
		d.times = max(1, int(float64(d.times)*o.Scale))
		costs, err := o.copyAround(ctx, w, d)
		for _, row := range rows {
			r := Result{Title: row.title(d), Rival: w.Rivals[0].Name, Err: err}
			r.Theirs = costs[0][row.theirs].Seconds() / float64(d.times)
			for _, ours := range costs[1:] {
				r.Ours = append(r.Ours, ours[row.ours].Seconds()/float64(d.times))
			}
			results = append(results, r)
		}
	}
	return results
}

// costs are processor times by task.
type costs map[string]time.Duration

// copyAround returns the cost of each task: the rival's, and then those of each of ours.
func (o Options) copyAround(ctx context.Context, w Way, d dataset) ([]costs, error) {
	in, file := newInputs(d.size, o.Seed), filepath.Join(w.Rivals[0].Dir, "dump.rdb")
	var data pipeline
	for in.i = 1; in.i <= d.times; in.i++ {
		data.add(in.commands(strings.Fields(d.command))...)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t := newTasks(ctx, w.Rivals[0])
	host, port, _ := net.SplitHostPort(t.Addr) // redis-cli says what is wrong with it
	t.empty()
	t.tool("redis-cli --pipe", data.text, "redis-cli", "-h", host, "-p", port, "--pipe")
	t.tool("redis-cli --rdb", nil, "redis-cli", "-h", host, "-p", port, "--rdb", file)
	t.empty()
	t.measure("loading the file", func() (time.Duration, error) {
		_, err := t.conn.do(template{"DEBUG", "RELOAD", "NOSAVE"})
		return 0, err
	})
	t.empty()
	all, err := []costs{t.costs}, t.err
	for _, s := range w.Ours {
		t := newTasks(ctx, s)
		t.copyOurs(file)
		all, err = append(all, t.costs), cmp.Or(err, t.err)
	}
	return all, err
}

func (t *tasks) copyOurs(file string) {
	backup := filepath.Join(t.Dir, "backup")
	defer os.RemoveAll(backup)
	t.empty()
	t.tool("import", nil, t.Tool, "import", "--addr", t.Addr, file)
	t.tool("backup", nil, t.Tool, "backup", "--addr", t.Addr, backup)
	t.empty()
	t.tool("restore", nil, t.Tool, "restore", "--addr", t.Addr, "--no-users", backup)
	t.empty()
}

// tasks runs things on a server until one fails.
type tasks struct {
	Server
	ctx   context.Context
	conn  *conn
	costs costs
	err   error
}

func newTasks(ctx context.Context, s Server) *tasks {
	t := &tasks{Server: s, ctx: ctx, costs: costs{}}
	t.conn, t.err = s.connect(ctx)
	return t
}

func (t *tasks) empty() {
	if t.err == nil {
		_, t.err = t.conn.do(template{"FLUSHALL"}, template{"FUNCTION", "FLUSH"})
	}
}

// tool measures a run of a program.
func (t *tasks) tool(name string, input []byte, program string, args ...string) {
	t.measure(name, func() (time.Duration, error) {
		cmd := exec.CommandContext(t.ctx, program, args...)
		cmd.Stdin = bytes.NewReader(input)
		cmd.Env = []string{} // a password there is for other servers
		if out, err := cmd.CombinedOutput(); err != nil {
			return 0, fmt.Errorf("%w: %.300s", err, out)
		}
		return cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), nil
	})
}

// measure notes what the server and its children take during f, and the time that f returns.
func (t *tasks) measure(name string, f func() (time.Duration, error)) {
	if t.err != nil {
		return
	}
	var tool time.Duration
	before, beforeErr := t.children()
	own, err := t.time(func() (err error) {
		tool, err = f()
		return err
	})
	after, afterErr := t.children()
	if err := errors.Join(beforeErr, err, afterErr); err != nil {
		t.err = fmt.Errorf("%s: %s: %w", t.Name, name, err)
	}
	t.costs[name] = own + tool + after - before
}

var childrenPattern = regexp.MustCompile(`used_cpu_\w+_children:([\d.]+)`)

// children waits until the server saves no more, and returns the time of its children.
func (t *tasks) children() (sum time.Duration, err error) {
	var info string
	err = until("the server has saved", func() (done bool, err error) {
		info, err = t.conn.do(template{"INFO", "persistence", "cpu"})
		return strings.Contains(info, "rdb_bgsave_in_progress:0"), err
	})
	for _, match := range childrenPattern.FindAllStringSubmatch(info, -1) {
		seconds, _ := strconv.ParseFloat(match[1], 64) // the pattern takes only numbers
		sum += time.Duration(seconds * float64(time.Second))
	}
	return sum, err
}
