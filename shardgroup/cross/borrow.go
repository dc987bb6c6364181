package cross

import (
	"bytes"
	"slices"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A command that borrows runs whole in each group whose keys it writes, or in that of its first key
// if it writes none. There it finds copies of the other groups' keys, and what it does to those is
// dropped. So each group sees the usual changes and events of its own keys.

// loanBytes is what a loan counts as besides its key and payload.
const loanBytes = 16

// loans are the keys that one command has borrowed.
type loans struct {
	keys  map[string]bool
	asked []*asked
	from  []slotmap.GroupID // of each
}

// lend asks the owner of a key for a share of it.
func (b *batch) lend(c *call, key []byte, share command.Share) *asked {
	args := [][]byte{key}
	if share == command.ShareMember {
		args = append(args, c.args[len(c.args)-1])
	}
	return b.send(b.owner(key),
		&fsm.Step{Kind: fsm.StepLend, Database: c.database, Args: args, Share: share})
}

func (l *loans) add(b *batch, c *call, key []byte, share command.Share) {
	if !l.keys[string(key)] {
		l.keys[string(key)] = true
		l.asked, l.from = append(l.asked, b.lend(c, key, share)), append(l.from, b.owner(key))
	}
}

// to returns the loans that a group needs, and their size.
func (l *loans) to(group slotmap.GroupID) (all []command.Loan, size int) {
	for i, a := range l.asked {
		if l.from[i] != group {
			all, size = append(all, a.Loan), size+len(a.Loan.Key)+len(a.Loan.Payload)+loanBytes
		}
	}
	return all, size
}

// borrow evaluates such a command.
func (b *batch) borrow(c *call, shares []share) reply {
	uses := c.spec.KeyUses(c.args)
	var runners []slotmap.GroupID
	for _, u := range uses {
		if group := b.owner(c.args[u.At]); u.Write && !slices.Contains(runners, group) {
			runners = append(runners, group)
		}
	}
	if len(runners) == 0 {
		runners = append(runners, shares[0].group)
	}
	var source []*asked
	if c.mayWait {
		source = b.look(c, c.keys[:1])
	}
	l := &loans{keys: map[string]bool{}}
	for _, read := range [...]bool{true, false} { // a key that is used twice needs the larger share
		for _, u := range uses {
			if key := c.args[u.At]; u.Read == read && (len(runners) > 1 || b.owner(key) != runners[0]) {
				l.add(b, c, key, c.spec.ShareOf(u))
			}
		}
	}
	if !b.await() {
		return nothing
	}
	if c.mayWait && !b.ends(c, source[0]) {
		return b.wait(c, c.keys[:1], c.args)
	}
	return b.runWith(c, runners, l)
}

// runWith runs a command with its loans. SORT tells only then which keys its patterns name.
func (b *batch) runWith(c *call, runners []slotmap.GroupID, l *loans) reply {
	for {
		ran := make([]*asked, len(runners))
		for i, group := range runners {
			s, size := c.step(c.args, fsm.StepBorrows), 0
			if s.Loans, size = l.to(group); size > command.MaxLentBytes {
				b.refuse(resp.ErrCrossCopies)
			}
			ran[i] = b.send(group, s)
		}
		if !b.await() {
			return nothing
		}
		first, lent := ran[0], len(l.asked)
		for _, key := range first.Keys {
			if len(l.asked)*loanBytes <= command.MaxLentBytes {
				l.add(b, c, key, command.ShareWhole)
			}
		}
		switch {
		case slices.ContainsFunc(ran[1:], func(a *asked) bool {
			return a.Status != fsm.Done || !bytes.Equal(a.Reply, first.Reply)
		}): // fields have expired by the time of only one group, or a slot has moved
			b.refuse("")
		case first.Status != fsm.Lacks:
			return first.write
		case len(runners) > 1 || slices.Contains(l.from[lent:], runners[0]) || len(l.asked) == lent:
			b.refuse("") // the group does not serve what the map gives it
		}
		if !b.await() {
			return nothing
		}
	}
}
