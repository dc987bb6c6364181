package server

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// EXPIRY pauses the expiry of keys in the whole cluster: see fsm/pause.go.

const (
	errNoPause    = "NOPAUSE there is no such pause: it has lapsed or ended, so keys may have expired"
	errPauseLags  = "ERR not all masters have paused expiry yet: send the command again"
	errPauseLevel = "ERR a pause of expiry needs a cluster with slots whose nodes are all upgraded"

	// pauseTimeout is how long a command waits for the masters, pausePoll how often it asks them.
	pauseTimeout = 10 * time.Second
	pausePoll    = 5 * time.Millisecond

	callPause masterCall[nothing, fsm.Pause] = "expiry.pause"
)

func expiryCommands() []front {
	sub := func(name string, arity int, summary string, run runner) front {
		return front{run: run, spec: &command.Spec{
			Name: name, Arity: arity, Flags: flagsServer | command.NoMulti, Since: "7.0.0",
			Summary: summary, Complexity: "O(N) where N is the number of masters",
		}}
	}
	container := &command.Spec{
		Name: "expiry", Arity: -2, Since: "7.0.0", Group: "server",
		Summary: "Commands that pause the expiry of keys", Complexity: "That of the subcommand",
	}
	return family(container,
		sub("pause", 4, "Keeps all keys and fields from expiring, for some seconds", pauseExpiry),
		sub("renew", 4, "Lengthens a pause of expiry, if it is unbroken", renewPause),
		sub("resume", 3, "Ends a pause of expiry", resumeExpiry),
		helpFront("expiry", "7.0.0",
			"PAUSE <name> <seconds>", " Keep all keys and fields of the cluster from expiring.",
			"RENEW <name> <seconds>", " Lengthen the pause, or fail with NOPAUSE if it is over.",
			"RESUME <name>", " End the pause, or fail with NOPAUSE if it is over."),
	)
}

func pauseExpiry(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	err := s.leasePause(c.Context(), args, slotmap.BeginPause)
	if err == nil && !s.awaitPause(c.Context()) {
		err = errors.New(errPauseLags)
	}
	answerAdmin(w, err)
}

func renewPause(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	answerAdmin(w, s.leasePause(c.Context(), args, slotmap.RenewPause))
}

func resumeExpiry(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	p := slotmap.Pause{Name: string(args[2]), Seconds: 1}
	err := s.changePause(c.Context(), p, slotmap.EndPause(p.Name))
	if err == nil {
		s.awaitPause(c.Context()) // a master that is late follows the map by itself
	}
	answerAdmin(w, err)
}

// leasePause makes the change of PAUSE or RENEW.
func (s *Server) leasePause(
	ctx context.Context, args [][]byte, change func(slotmap.Pause) slotmap.Change,
) error {
	seconds, ok := command.ParseInt(args[3])
	if !ok {
		return errors.New(resp.ErrNotInteger)
	}
	p := slotmap.Pause{
		Name: string(args[2]), Seconds: int(min(max(seconds, 0), slotmap.MaxPauseSeconds+1)),
		Renewed: s.topology.Map().Version,
	}
	return s.changePause(ctx, p, change(p))
}

// changePause checks p, and commits a change of it.
func (s *Server) changePause(ctx context.Context, p slotmap.Pause, change slotmap.Change) error {
	if err := p.Check(); err != nil {
		return errors.New("ERR " + err.Error())
	}
	if !s.topology.Map().Allows(slotmap.LevelThird) {
		if err := s.admin.AwaitLatestMap(ctx); err != nil {
			return err
		}
		if !s.topology.Map().Allows(slotmap.LevelThird) {
			return errors.New(errPauseLevel)
		}
	}
	err := s.admin.ChangePause(ctx, change)
	if errors.Is(err, slotmap.ErrNoPause) {
		return errors.New(errNoPause)
	}
	return err
}

// awaitPause reports whether all groups with slots have logged what this node's map says of the
// pause, within pauseTimeout.
func (s *Server) awaitPause(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, pauseTimeout)
	defer cancel()
	m := s.topology.Map()
	return !slices.Contains(forGroups(groupsWithSlots(m), func(group slotmap.GroupID) bool {
		for {
			logged, err := callPause.ask(ctx, s, group, nothing{})
			if err == nil && !logged.Lacks(fsm.PauseOf(m)) {
				return true
			}
			if !sleep(ctx, pausePoll) {
				return false
			}
		}
	}), false)
}

func (s *Server) answerPause(context.Context, nothing) (fsm.Pause, error) {
	return s.inspect.Data().Stats().Pause, nil
}
