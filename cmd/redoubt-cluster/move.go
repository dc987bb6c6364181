package main

import (
	"context"
	"errors"
	"fmt"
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
		return fmt.Errorf("the node on port %d is a replica: it has no slots of its own", m.port)
	}
	// Unlike CLUSTER NODES, this fails while slots are on their way.
	plan, err := s.callAny("CLUSTER", "REBALANCE", "WEIGHT", m.id+"=0", "DRYRUN")
	if err != nil {
		return err
	}
	fromIt := func(step migration) bool { return step["source_node"] == m.id }
	if !slices.ContainsFunc(migrations(plan), fromIt) {
		fmt.Printf("The master on port %d has no slots\n", m.port)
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

// move runs CLUSTER REBALANCE and waits until the slots are where they belong. If this program
// exits earlier, the migrations continue.
func move(s *settings, options ...string) error {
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
	for before, since, told := 0, time.Now(), false; ; time.Sleep(pollInterval) {
		done, err := state(s, plan)
		b.draw(done)
		if err != nil {
			b.end()
			return err
		}
		if done == total {
			b.end()
			fmt.Printf("Moved %d slots\n", total)
			return nil
		}
		if done != before {
			before, since, told = done, time.Now(), false
		}
		if !told && time.Since(since) > stallTime {
			if why := whyStalled(s); why != "" {
				told = true
				b.end()
				fmt.Print(why)
			}
			since = time.Now()
		}
	}
}

// stallTime is how long migrations may make no progress before the user is told why.
const stallTime = 10 * time.Second

// whyStalled returns a message for each failed master, since its migrations wait; "" if none.
func whyStalled(s *settings) (text string) {
	all, _ := members(s)
	for _, m := range all {
		if m.failed && m.master == "" {
			text += fmt.Sprintf("The master on port %d has failed: slots from it and to it wait until "+
				"it is back, or until CLUSTER CANCELSLOTMIGRATIONS\n", m.port)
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

// state returns how many slots of a plan have moved. A running migration counts in proportion to
// the keys it has copied. All nodes are asked, since each knows only its own group's migrations.
func state(s *settings, plan []migration) (arrived int, err error) {
	now := map[string]migration{}
	for i := range s.count() {
		for _, m := range s.migrationsOf(i) {
			if len(m["message"]) >= len(now[m["name"]]["message"]) { // only some report progress
				now[m["name"]] = m
			}
		}
	}
	for _, m := range plan {
		found := now[m["name"]]
		var keys, total int
		_, _ = fmt.Sscanf(found["message"], "%d of %d keys", &keys, &total)
		switch found["state"] {
		case "success":
			arrived += m.slots()
		case "failed", "cancelled":
			err = errors.Join(err, fmt.Errorf("slots %s stay where they are: %s %s",
				m["slot_ranges"], found["state"], found["message"]))
		default:
			arrived += (m.slots() - 1) * min(keys, total) / max(total, 1)
		}
	}
	return arrived, err
}

// migrationsOf asks node i, which may be down.
func (s *settings) migrationsOf(i int) []migration {
	c, err := s.dial(i)
	if err != nil {
		return nil
	}
	defer c.close()
	reply, _ := c.ask("CLUSTER", "GETSLOTMIGRATIONS")
	return migrations(reply)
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
