package follow

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/load"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/target"
	"github.com/redoubtdb/redoubt/slotmap"
)

// ACL users are in no snapshot and no stream: each server of Redis has its own. So the masters are
// asked for them at the start, every second, and at the end. The target gets the users of all
// masters, which must not differ about one, by the rules of package load. The user default and the
// one as whom this program is logged in wait for the end, since they may lock it out.
//
// A user is deleted here only if a process that has listed it does so no more. One that a restart
// or a failover has lost stays, since no client has deleted it.

const (
	usersInterval = time.Second
	usersAdvice   = "--no-users leaves the users out"
	// nobody stands for the run_id of a user that the source has lost.
	nobody = "-"
)

// users copies them. One goroutine uses it at a time.
type users struct {
	*migration
	loader load.Users

	lists    map[string]string // the last answer to ACL LIST, by the run_id of each master
	source   []*slotmap.User   // what they come to
	copied   bool              // the target has those, but for the two that wait
	keeps    bool              // the target's user default stays different
	listedBy map[string]string // for each user that came from the source: a run_id that had it
}

// checkUsers returns an error unless the users can be read and copied. It writes nothing.
func (m *migration) checkUsers(ctx context.Context) error {
	if m.noUsers {
		return nil
	}
	u := &users{migration: m, listedBy: map[string]string{}}
	u.loader = load.Users{Target: m.target, Own: m.to.User, Advice: usersAdvice,
		Replaces: func(name string) bool { return m.replace || u.listedBy[name] != "" }}
	if err := u.read(ctx); err != nil {
		return fmt.Errorf("%w: %s", err, usersAdvice)
	}
	plan, err := u.loader.Plan(ctx, u.source)
	if err == nil && len(plan.Load) > 0 {
		err = m.target.CheckRights(ctx, "ACL SETUSER name", "ACL DELUSER name")
	}
	if target.IsRefused(err) {
		return fmt.Errorf("%w: %s", err, usersAdvice)
	} else if err != nil {
		return err
	}
	if slices.ContainsFunc(plan.Load, isDefault) {
		m.say("Note: at the switch the user default gets the source's password and rules")
	}
	if plan.Kept > 0 {
		m.say("Note: %s", load.DefaultStays)
	}
	m.users = u
	return nil
}

func isDefault(u *slotmap.User) bool { return u.Name == slotmap.DefaultUser }

// read asks all masters for their users.
func (u *users) read(ctx context.Context) error {
	lists, addrs := map[string]string{}, map[string]string{}
	for _, s := range u.shards {
		addr, run, list, err := s.listUsers(ctx)
		if err != nil {
			return fmt.Errorf("the users of %s: %w", addr, inSourceTerms(err))
		}
		lists[run], addrs[run] = list, addr
	}
	if maps.Equal(lists, u.lists) {
		return nil
	}
	var all []*slotmap.User
	at, from := map[string]int{}, map[string]string{}
	for _, run := range slices.Sorted(maps.Keys(lists)) {
		listed, err := load.ParseUsers(lists[run])
		if err != nil {
			return fmt.Errorf("the users of %s: %w", addrs[run], err)
		}
		for _, one := range listed {
			if i, known := at[one.Name]; !known {
				at[one.Name], from[one.Name], all = len(all), addrs[run], append(all, one)
			} else if !load.AreAlike(all[i], one) {
				return fmt.Errorf("the user %q has other passwords or rules at %s than at %s",
					one.Name, addrs[run], from[one.Name])
			}
		}
	}
	u.lists, u.source, u.copied = lists, all, false
	return nil
}

// listUsers returns the lines of the master's ACL LIST, and the run_id of its process.
func (s *shard) listUsers(ctx context.Context) (addr, run, list string, err error) {
	addr = s.seen.Load().addr
	c, err := s.from.DialWithin(ctx, addr, probeTimeout)
	if err != nil {
		return addr, "", "", err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, c.Close)()
	replies := c.Pipeline([]string{"INFO", "server"}, []string{"ACL", "LIST"})
	if err := cmp.Or(replies[0].Err, replies[1].Err); err != nil {
		return addr, "", "", fmt.Errorf("ACL LIST: %w", err)
	}
	info := replies[0].Value.String()
	end := "\n"
	if strings.HasPrefix(access.InfoField(info, "redis_version"), "6.0.") {
		end = " allchannels\n" // it has no rules for channels
	}
	var lines strings.Builder
	for _, line := range replies[1].Value.Array() {
		lines.WriteString(line.String() + end)
	}
	return addr, cmp.Or(access.InfoField(info, "run_id"), addr), lines.String(), nil
}

// copy gives the target the users that were last read.
func (u *users) copy(ctx context.Context, end bool) error {
	plan, err := u.loader.Plan(ctx, u.source)
	if err != nil {
		return err
	}
	if err := u.deleteGone(ctx); err != nil {
		return err
	}
	for _, one := range plan.Load {
		if end || !u.waits(one.Name) {
			if err := u.loader.Set(ctx, one); err != nil {
				return fmt.Errorf("the user %q: %w", one.Name, err)
			}
		}
	}
	if u.copied = true; end {
		u.say("The cluster has %s of the source", show.Number(len(u.source)-plan.Kept, "user"))
		u.keeps = plan.Kept > 0
	}
	return nil
}

func (u *users) waits(name string) bool { return name == slotmap.DefaultUser || name == u.to.User }

// deleteGone deletes the users that a client has deleted in the source, and notes the others.
func (u *users) deleteGone(ctx context.Context) error {
	listed := map[string]string{}
	for run, list := range u.lists {
		for line := range strings.Lines(list) {
			if words := strings.SplitN(line, " ", 3); len(words) == 3 && words[0] == "user" {
				listed[words[1]] = run
			}
		}
	}
	for name, run := range u.listedBy {
		switch _, running := u.lists[run]; {
		case listed[name] != "", run == nobody:
		case !running || u.waits(name):
			u.say("Note: the source has lost the user %q, which stays in the cluster", name)
			u.listedBy[name] = nobody
		default:
			if _, err := u.target.Ask(ctx, "ACL", "DELUSER", name); err != nil {
				return fmt.Errorf("the user %q: %w", name, err)
			}
			delete(u.listedBy, name)
		}
	}
	maps.Copy(u.listedBy, listed)
	return nil
}

// keep copies changes, from the first write of keys on and until ctx ends.
func (u *users) keep(ctx context.Context) error {
	for !u.written.Load() && pause(ctx, tick) {
	}
	var last, said string
	for running := true; running; running = pause(ctx, usersInterval) {
		err := u.read(ctx)
		if err == nil && !u.copied {
			err = u.copy(ctx, false)
		}
		text := ""
		if err != nil && ctx.Err() == nil {
			text = err.Error()
		}
		if text == last && text != said { // twice: a change does not reach all masters at once
			if said = text; text != "" {
				u.say("Do not switch now: %s", text)
			} else {
				u.say("The users are current again")
			}
		}
		last = text
	}
	return nil
}

// finishUsers copies all users as they are now. It is the last thing that is sent to the target.
func (m *migration) finishUsers(ctx context.Context) error {
	if m.users == nil {
		return nil
	}
	if err := m.users.read(ctx); err != nil {
		return err
	}
	return m.users.copy(ctx, true)
}
