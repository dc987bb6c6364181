package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidwall/resp"
)

// drainNamed implements the drain command.
func drainNamed(_ context.Context, s *settings) error { return drain(s, s.node) }

// drain moves all slots of a master to the others.
func drain(s *settings, name string) error {
	all, err := members(s)
	if err != nil {
		return err
	}
	m, err := find(all, name)
	switch {
	case err != nil:
		return err
	case m.master != "":
		return fmt.Errorf("the node %s is a replica: it has no slots of its own", m.where())
	}
	// Unlike CLUSTER NODES, this fails while slots are on their way.
	plan, err := s.callAny("CLUSTER", "REBALANCE", "WEIGHT", m.id+"=0", "DRYRUN")
	if err != nil {
		return err
	}
	fromIt := func(step migration) bool { return step["source_node"] == m.id }
	if !slices.ContainsFunc(migrations(plan), fromIt) {
		fmt.Printf("The master %s has no slots\n", m.where())
		return nil // the plan would only even out the others
	}
	return move(s, "WEIGHT", m.id+"=0")
}

// rebalance spreads the slots over all masters.
func rebalance(_ context.Context, s *settings) error {
	options := []string{"USE-EMPTY-MASTERS"}
	if s.weights == "" {
		return move(s, options...)
	}
	all, err := members(s)
	if err != nil {
		return err
	}
	options = append(options, "WEIGHT")
	for word := range strings.SplitSeq(s.weights, ",") {
		name, weight, ok := strings.Cut(word, "=")
		if !ok {
			return fmt.Errorf("-weights: %q is not NODE=WEIGHT", word)
		}
		m, err := find(all, name)
		if err != nil {
			return err
		}
		options = append(options, m.id+"="+weight)
	}
	return move(s, options...)
}

// move runs CLUSTER REBALANCE and waits until the slots are where they belong, or until nothing has
// happened for s.wait. If this program exits earlier, the migrations continue.
func move(s *settings, options ...string) error {
	all, err := members(s)
	if err != nil {
		return err
	}
	reply, err := s.callAny(append([]string{"CLUSTER", "REBALANCE"}, options...)...)
	if err != nil {
		return err
	}
	plan := migrations(reply)
	if len(plan) == 0 {
		fmt.Println("The slots are where they belong")
		return nil
	}
	total := 0
	for _, m := range plan {
		total += m.slots()
	}
	fmt.Printf("Moving %d slots\n", total)
	b := bar{total: total, shows: isTerminal(os.Stdout)}
	var before map[string]migration
	for since := time.Now(); ; time.Sleep(pollInterval) {
		now := s.migrationsAt(all)
		done, err := arrived(plan, now)
		b.draw(done)
		if !maps.EqualFunc(now, before, migration.sameProgress) {
			before, since = now, time.Now()
		}
		if err == nil && time.Since(since) > s.wait {
			err = fmt.Errorf("gave up waiting: no slot has come further for %v%s. The migrations go on "+
				"until CLUSTER CANCELSLOTMIGRATIONS; CLUSTER GETSLOTMIGRATIONS on their masters shows them",
				s.wait, failedMasters(s))
		}
		if err != nil {
			b.end()
			return err
		}
		if done == total {
			b.end()
			fmt.Printf("Moved %d slots\n", total)
			return nil
		}
	}
}

// failedMasters names each failed master, since its migrations wait; "" if there is none.
func failedMasters(s *settings) (text string) {
	all, _ := members(s)
	for _, m := range all {
		if m.failed && m.master == "" {
			text += fmt.Sprintf("; the master %s has failed", m.where())
		}
	}
	return text
}

// migration is an entry of CLUSTER REBALANCE and CLUSTER GETSLOTMIGRATIONS: names and values.
type migration map[string]string

func migrations(reply resp.Value) (all []migration) {
	for _, entry := range reply.Array() {
		m, fields := migration{}, entry.Array()
		for i := 0; i+1 < len(fields); i += 2 {
			m[fields[i].String()] = fields[i+1].String()
		}
		all = append(all, m)
	}
	return all
}

// slots counts the slots of a migration.
func (m migration) slots() (n int) {
	for r := range strings.FieldsSeq(m["slot_ranges"]) {
		first, last, _ := strings.Cut(r, "-")
		from, _ := strconv.Atoi(first)
		to, _ := strconv.Atoi(last)
		n += to - from + 1
	}
	return n
}

// copied returns how many of a running migration's keys have been copied.
func (m migration) copied() (keys, total int) {
	_, _ = fmt.Sscanf(m["message"], "%d of %d keys", &keys, &total)
	return keys, total
}

func (m migration) sameProgress(other migration) bool {
	keys, _ := m.copied()
	otherKeys, _ := other.copied()
	return keys == otherKeys && m["state"] == other["state"] &&
		m["remaining_repl_size"] == other["remaining_repl_size"]
}

// migrationsAt returns the migrations by their names. All nodes are asked, also on other machines,
// since each knows only its own group's.
func (s *settings) migrationsAt(nodes []member) map[string]migration {
	now := map[string]migration{}
	for _, node := range nodes {
		c, err := s.access.dial(context.Background(), node.addr)
		if err != nil {
			continue // it may be down
		}
		reply, _ := c.Ask("CLUSTER", "GETSLOTMIGRATIONS")
		c.Close()
		for _, m := range migrations(reply) {
			if len(m["message"]) >= len(now[m["name"]]["message"]) { // only some report progress
				now[m["name"]] = m
			}
		}
	}
	return now
}

// arrived returns how many slots of a plan have moved. A running migration counts in proportion to
// the keys it has copied.
func arrived(plan []migration, now map[string]migration) (slots int, err error) {
	for _, m := range plan {
		found := now[m["name"]]
		keys, total := found.copied()
		switch found["state"] {
		case "success":
			slots += m.slots()
		case "failed", "cancelled":
			err = errors.Join(err, fmt.Errorf("slots %s stay where they are: %s %s",
				m["slot_ranges"], found["state"], found["message"]))
		default:
			slots += (m.slots() - 1) * min(keys, total) / max(total, 1)
		}
	}
	return slots, err
}

// bar shows progress in one line of a terminal.
type bar struct {
	total int
	shows bool // there is a terminal
}

const barWidth = 40

func (b bar) draw(done int) {
	if b.shows {
		full := barWidth * done / b.total
		fmt.Printf("\r[%s%s] %3d%%", strings.Repeat("#", full), strings.Repeat(".", barWidth-full),
			100*done/b.total)
	}
}

func (b bar) end() {
	if b.shows {
		fmt.Println()
	}
}

func isTerminal(f *os.File) bool {
	info, err := f.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}
