package slotmap

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// The pauses of expiry. While the map has one, no key expires: fsm/pause.go tells the whole story.

// Pause is one client's request that no key shall expire.
type Pause struct {
	Name    string `json:"name"`
	Seconds int    `json:"seconds"` // the lease: the pause lapses so long after its last renewal
	// Renewed is the version of the map from which the last renewal was made.
	Renewed uint64 `json:"renewed,omitempty"`
}

// Limits of pauses.
const (
	MaxPauseSeconds   = 3600
	maxPauseNameBytes = 64
	maxPauses         = 64
)

// Pauses returns the pauses of expiry, sorted by name.
func (m *Map) Pauses() []Pause { return m.pauses }

// Check returns what is wrong with the name or the lease.
func (p Pause) Check() error {
	const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._:-"
	switch {
	case p.Name == "" || len(p.Name) > maxPauseNameBytes || strings.Trim(p.Name, letters) != "":
		return fmt.Errorf("the name of a pause has 1 to %d letters, digits, or signs of ._:-",
			maxPauseNameBytes)
	case p.Seconds < 1 || p.Seconds > MaxPauseSeconds:
		return fmt.Errorf("a pause lasts 1 to %d seconds", MaxPauseSeconds)
	}
	return nil
}

// BeginPause adds a pause, or renews the one of that name. It needs LevelThird, as RenewPause,
// EndPause and LapsePause do.
func BeginPause(p Pause) Change { return Change{Kind: KindBeginPause, Pause: &p} }

// RenewPause renews a pause; ErrNoPause if the map lacks it. The same renewal again: no effect.
func RenewPause(p Pause) Change { return Change{Kind: KindRenewPause, Pause: &p} }

// EndPause removes a pause; ErrNoPause if the map lacks it, as when the change is repeated.
func EndPause(name string) Change { return Change{Kind: KindEndPause, Name: name} }

// LapsePause removes a pause whose lease is over. It has no effect if that was renewed meanwhile.
func LapsePause(p Pause) Change { return Change{Kind: KindLapsePause, Pause: &p} }

func applyBeginPause(d *draft, c Change) error {
	if !d.Allows(LevelThird) {
		return fmt.Errorf("%w: a pause of expiry needs level %d", ErrLevel, LevelThird)
	}
	if c.Pause == nil {
		return fmt.Errorf("%w: no pause", ErrBadChange)
	}
	next := slices.Clone(d.pauses)
	if i, known := d.findPause(c.Pause.Name); known {
		next[i] = *c.Pause
	} else {
		next = slices.Insert(next, i, *c.Pause)
	}
	if err := checkPauseList(next); err != nil {
		return fmt.Errorf("%w: %w", ErrBadChange, err)
	}
	d.setPauses(next)
	return nil
}

func applyRenewPause(d *draft, c Change) error {
	if c.Pause != nil {
		if _, known := d.findPause(c.Pause.Name); !known {
			return ErrNoPause
		}
	}
	return applyBeginPause(d, c)
}

func applyEndPause(d *draft, c Change) error {
	i, known := d.findPause(c.Name)
	if !known {
		return ErrNoPause
	}
	d.setPauses(slices.Delete(slices.Clone(d.pauses), i, i+1))
	return nil
}

func applyLapsePause(d *draft, c Change) error {
	d.setPauses(slices.DeleteFunc(slices.Clone(d.pauses), func(p Pause) bool {
		return c.Pause != nil && p == *c.Pause
	}))
	return nil
}

// setPauses replaces the pauses. The fence advances when expiry stops or resumes, so that a group
// can tell which of two maps is right.
func (d *draft) setPauses(next []Pause) {
	if slices.Equal(next, d.pauses) {
		return
	}
	if len(next) == 0 || len(d.pauses) == 0 {
		d.nextFence()
	}
	d.pauses, d.dirty = next, true
}

func (m *Map) findPause(name string) (int, bool) {
	return slices.BinarySearchFunc(m.pauses, name, func(p Pause, name string) int {
		return strings.Compare(p.Name, name)
	})
}

func checkPauses(m *Map) error { return checkPauseList(m.pauses) }

func checkPauseList(pauses []Pause) error {
	for _, p := range pauses {
		if err := p.Check(); err != nil {
			return err
		}
	}
	switch {
	case len(pauses) > maxPauses:
		return fmt.Errorf("there are more than %d pauses", maxPauses)
	case !increasing(pauses, func(p Pause) string { return p.Name }):
		return errors.New("pauses are not sorted by name")
	}
	return nil
}
