// Package recovery is the command recover: it brings a cluster back that has lost a majority.
package recovery

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidwall/resp"
	"github.com/urfave/cli/v3"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/local"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How recover brings a cluster back. The nodes make the plans and check them (metaraft/recovery);
// this program asks the operator, and loops.
//
// The nodes that do not answer at the start are the lost ones. Each round then looks at the others
// (survey.go), and takes the first of these steps that is due:
//
//  1. Without a metadata leader, one plan recovers the whole cluster.
//  2. Each group that has a surviving member but no master that serves gets a plan of its own.
//  3. A group with slots and no surviving member is given one, and so comes to step 2.
//  4. A lost node is forgotten.
//
// What is due follows from the cluster's state, so an interrupted command is simply repeated.

const (
	// quietWait is how long the program waits before it says for what.
	quietWait = 5 * time.Second
	// planTimeout bounds PREPARE and COMMIT, which read and write all keys of a group.
	planTimeout = time.Hour
	roundPause  = 200 * time.Millisecond
)

// recovery is one run of the command.
type recovery struct {
	access   access.Access
	named    []string // by --lost
	yes      bool
	metadata bool // a plan for the whole cluster is due, even with a metadata leader
	wait     time.Duration

	entry     string          // the address of the node whose list of nodes counts
	lost      []access.Member // the nodes that did not answer at the start
	local     *local.Cluster  // without nodes unless `up` has made the cluster
	progress  time.Time       // of the last step
	agreed    bool            // the operator has said yes, and so to forgetting the lost nodes
	renewed   bool            // a plan for the whole cluster was committed
	recovered []string        // the nodes whose groups were part of a committed plan
	backup    []slotmap.Range
}

// pending is an error that is expected to pass.
type pending struct{ error }

// Command returns the command recover.
func Command() *cli.Command {
	r := &recovery{local: new(local.Cluster)}
	return &cli.Command{
		Name:  "recover",
		Usage: "go on without nodes that are lost for good",
		Description: `Brings a cluster back that has lost a majority for good. It shows what may be
lost, asks, and goes on without the nodes that do not answer. If they can be started again, do that
instead: recovery may lose acknowledged writes.

Examples:
  redoubt-cluster recover --addr 192.0.2.11:7000
  redoubt-cluster recover --addr 192.0.2.11:7000 --yes --lost 192.0.2.12:7000,192.0.2.13:7000`,
		Flags: append(r.access.Flags(),
			&cli.StringSliceFlag{Name: "lost", Destination: &r.named,
				Usage: "`NODE,...` of all nodes that do not answer"},
			&cli.BoolFlag{Name: "yes", Destination: &r.yes,
				Usage: "ask no questions; needs --lost if nodes do not answer"},
			&cli.BoolFlag{Name: "metadata", Destination: &r.metadata,
				Usage: "recover the whole cluster even if the metadata group has its majority"},
			&cli.DurationFlag{Name: "wait", Destination: &r.wait, Value: time.Minute,
				Usage: "`TIME` to wait for the cluster at each step"},
		),
		ArgValidator: show.NoArguments,
		Action:       r.recover,
	}
}

func (r *recovery) recover(ctx context.Context, _ *cli.Command) error {
	err := r.access.Complete()
	if err != nil {
		return err
	}
	if err = r.findLost(); err == nil {
		err = r.run(ctx)
	}
	switch {
	case err == nil:
		return nil
	case !r.agreed:
		return fmt.Errorf("%w; nothing has changed", err)
	}
	r.printBackup()
	return fmt.Errorf("%w; the recovery is not complete: repeat the command to go on", err)
}

// run takes steps until none is due.
func (r *recovery) run(ctx context.Context) error {
	r.progress = time.Now()
	for told := ""; ctx.Err() == nil; {
		v, err := r.survey()
		if err == nil {
			var done bool
			if done, err = r.step(ctx, v); done {
				r.report(v)
				return nil
			}
		}
		switch waited := time.Since(r.progress); {
		case err == nil:
			r.progress = time.Now()
			continue
		case !errors.As(err, new(pending)):
			return err
		case waited > r.wait:
			return fmt.Errorf("gave up waiting: %w", err)
		case waited > quietWait && err.Error() != told:
			told = err.Error()
			fmt.Println("Waiting:", told)
		}
		time.Sleep(roundPause)
	}
	return show.ErrDeclined
}

// step takes the first step that is due, or reports that there is none.
func (r *recovery) step(ctx context.Context, v *survey) (done bool, err error) {
	if r.metadata || !v.hasMetaLeader() {
		return false, r.recoverCluster(ctx, v)
	}
	if i := slices.IndexFunc(v.lost, func(m access.Member) bool { return !m.Failed }); i >= 0 {
		return false, pending{fmt.Errorf("the node at %s does not answer this program, but the "+
			"cluster has not marked it as failed", v.lost[i].Addr)}
	}
	if err := r.assignSlots(v); err != nil {
		return false, err
	}
	if stopped := v.stoppedGroups(); len(stopped) > 0 {
		return false, r.recoverGroups(ctx, v, stopped)
	}
	if i := slices.IndexFunc(v.lost, func(m access.Member) bool { return len(m.Slots) > 0 }); i >= 0 {
		return false, r.giveMember(ctx, v, v.lost[i])
	}
	if len(v.lost) > 0 {
		return false, r.forget(ctx, v.lost)
	}
	return true, nil
}

// recoverCluster is step 1. Any node that has its data can coordinate.
func (r *recovery) recoverCluster(ctx context.Context, v *survey) (err error) {
	if r.renewed {
		return pending{errors.New("the recovered cluster has no metadata leader yet")}
	}
	for i, n := range v.alive {
		err = r.carryOut(ctx, v, n)
		if err == nil || !strings.Contains(err.Error(), cannotCoordinate) {
			break
		}
		if p, ok := errors.AsType[pending](err); ok && i == len(v.alive)-1 {
			return p.error // no node has its data, and waiting does not help
		}
	}
	if r.renewed {
		r.metadata, r.recovered = false, idsOf(v.members)
	}
	return err
}

// cannotCoordinate is in the answer of a node that cannot make a plan for the whole cluster.
const cannotCoordinate = "send the command to another"

// recoverGroups is step 2.
func (r *recovery) recoverGroups(ctx context.Context, v *survey, stopped []group) error {
	var origins []survivor
	for _, g := range stopped {
		origin := g.best()
		if g.isCatchingUp() || slices.Contains(r.recovered, origin.ID) && g.heldEntry() == 0 {
			return pending{fmt.Errorf("the group of the node at %s has no master that serves",
				origin.Addr)}
		}
		origins = append(origins, origin)
	}
	return r.carryOut(ctx, v, origins...)
}

// carryOut has each origin prepare a plan, shows the plans, asks once, and commits them. Whatever
// is not committed is cancelled.
func (r *recovery) carryOut(ctx context.Context, v *survey, origins ...survivor) error {
	var plans []plan // those of the first origins
	defer func() { r.cancelPlans(origins[:len(plans)]) }()
	for _, n := range origins {
		p, err := r.prepare(ctx, v, n)
		if err == nil {
			plans = append(plans, p)
		}
		if ctx.Err() != nil {
			return show.ErrDeclined
		}
		if err != nil {
			return err
		}
	}
	for _, p := range plans {
		fmt.Printf("\n%s\n", p.text(v.members))
	}
	question := "Carry this out?"
	if len(v.lost) > 0 {
		question = "Carry this out, and forget the nodes that do not answer?"
	}
	if err := r.confirm(ctx, question); err != nil {
		return err
	}
	for ; len(plans) > 0; plans, origins = plans[1:], origins[1:] {
		p, n := plans[0], origins[0]
		if _, err := r.call(n.Addr, "CLUSTER", "RECOVER", "COMMIT", p.id()); err != nil {
			return err
		}
		r.renewed, r.recovered = r.renewed || p.isForCluster(), append(r.recovered, n.ID)
		r.backup = slotmap.InOrder(append(r.backup, p.needBackup()...))
		fmt.Printf("\nCommitted plan %s\n", p.id())
	}
	return r.dropLocal() // a plan may have taken nodes out of the map by itself
}

// prepare returns a node's plan. After an error the node has cancelled it.
func (r *recovery) prepare(ctx context.Context, v *survey, n survivor) (p plan, err error) {
	defer context.AfterFunc(ctx, func() { r.cancelPlans([]survivor{n}) })() // ends a long PREPARE
	words := []string{"CLUSTER", "RECOVER", "PREPARE"}
	if r.metadata {
		words = append(words, "METADATA")
	}
	if len(v.lost) > 0 {
		words = slices.Concat(words, []string{"LOST"}, idsOf(v.lost))
	}
	reply, err := r.call(n.Addr, words...)
	if err != nil && strings.Contains(err.Error(), "CANCEL") { // a killed command has left its plan
		named := func(origin survivor) bool { return strings.Contains(err.Error(), origin.ID+" (") }
		if i := slices.IndexFunc(v.alive, named); i >= 0 {
			r.cancelPlans(v.alive[i : i+1])
		} else {
			r.cancelPlans([]survivor{n})
		}
		return nil, pending{fmt.Errorf("cancelling an earlier plan (%w)", err)}
	}
	for _, line := range reply.Array() {
		p = append(p, line.String())
	}
	return p, err
}

// cancelPlans cancels what these nodes have prepared. One that does not get the command keeps its
// plan until the next run, or its own restart.
func (r *recovery) cancelPlans(nodes []survivor) {
	for _, n := range nodes {
		_, _ = r.call(n.Addr, "CLUSTER", "RECOVER", "CANCEL")
	}
}

// plan is the lines with which PREPARE answers. The first is "plan ID: ...", and those about slots
// are "RANGES: ..." or "slots RANGES: ...".
type plan []string

func (p plan) id() string {
	head, _, _ := strings.Cut(strings.Join(p, "\n"), ":")
	return strings.TrimPrefix(head, "plan ")
}

func (p plan) isForCluster() bool { return len(p) > 1 && strings.HasPrefix(p[1], "metadata:") }

// text returns the plan as the operator reads it: with addresses for ids, unless nodes share
// one, and without the commands that this program will send itself.
func (p plan) text(members []access.Member) string {
	var lines []string
	for _, line := range p {
		if head, _, found := strings.Cut(line, "a spare node needs"); found {
			line = head + "a second plan follows, on a spare node"
		}
		lines = append(lines, line)
	}
	text := strings.Join(lines, "\n  ")
	for _, m := range members {
		shares := func(o access.Member) bool { return o.Addr == m.Addr && o.ID != m.ID }
		if !slices.ContainsFunc(members, shares) {
			text = strings.ReplaceAll(text, m.ID, show.Plain(m.Addr))
		}
	}
	return text
}

// needBackup returns the slots of the lines that speak of a backup.
func (p plan) needBackup() (all []slotmap.Range) {
	for _, line := range p {
		head, fate, _ := strings.Cut(strings.TrimPrefix(line, "slots "), ": ")
		if slots, err := slotmap.ParseRanges(head); err == nil && strings.Contains(fate, "backup") {
			all = append(all, slots...)
		}
	}
	return all
}

// giveMember is step 3. Where no node is spare, a plan for the whole cluster can still give up the
// group, and leave its slots to assignSlots.
func (r *recovery) giveMember(ctx context.Context, v *survey, master access.Member) error {
	n, ok := v.spare()
	slots := slotmap.FormatRanges(master.Slots)
	switch {
	case len(v.groupOf(master.ID)) > 0:
		return pending{fmt.Errorf("the map does not show the new master of slots %s yet", slots)}
	case !ok && !r.renewed:
		r.metadata = true
		return nil
	case !ok:
		return r.awaitSpare(ctx, slots)
	}
	role := "an empty master"
	if n.Master != "" {
		role = "a replica of another master"
	}
	fmt.Printf("\nNo member is left of the group with slots %s.\nThe node at %s, now %s, can take "+
		"over. A plan follows once it has moved there.\n", slots, n.Addr, role)
	if err := r.confirm(ctx, "Move that node?"); err != nil {
		return err
	}
	if _, err := r.call(n.Addr, "CLUSTER", "REPLICATE", master.ID); err != nil {
		return err
	}
	r.recovered = slices.DeleteFunc(r.recovered, func(id string) bool { return id == n.ID })
	ctx, cancel := context.WithTimeout(ctx, r.wait)
	defer cancel()
	return access.Poll(ctx, func() error { // or else the next round would move another node
		if v, err := r.survey(); err != nil || len(v.groupOf(master.ID)) > 0 {
			return err
		}
		return fmt.Errorf("the node at %s has not moved", n.Addr)
	})
}

// awaitSpare has the operator add a node. The plan for the whole cluster has kept the group, so a
// witness or a former member has its keys.
func (r *recovery) awaitSpare(ctx context.Context, slots string) error {
	host, port, _ := net.SplitHostPort(r.entry)
	if net.ParseIP(host) == nil { // MEET takes no names
		host = "IP-ADDRESS-OF-" + host
	}
	fmt.Printf("\nA copy of slots %s survives, but no node is spare to serve it.\n"+
		"Start a new node, on any machine, and let it join (add does not work yet):\n"+
		"  redis-cli %s-h NEW-HOST -p PORT CLUSTER MEET %s %s\n",
		slots, r.access.RedisCLI(), show.Quote(host), port)
	if err := r.confirm(ctx, "Has it joined?"); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, r.wait)
	defer cancel()
	return access.Poll(ctx, func() error {
		v, err := r.survey()
		if err != nil {
			return err
		}
		if _, ok := v.spare(); !ok {
			return errors.New("no new node has joined")
		}
		return nil
	})
}

// assignSlots gives the slots that a plan has left without an owner to the master with the fewest.
// Until then the whole cluster may refuse commands.
func (r *recovery) assignSlots(v *survey) error {
	slots := slices.DeleteFunc(v.unassigned(), func(s uint16) bool {
		return !slotmap.Contains(r.backup, s)
	})
	if len(slots) == 0 {
		return nil
	}
	master, words := v.smallestMaster(), []string{"CLUSTER", "ADDSLOTSRANGE"}
	for _, part := range slotmap.RangesOf(slots) {
		words = append(words, strconv.Itoa(int(part.Start)), strconv.Itoa(int(part.End)))
	}
	if _, err := r.call(master.Addr, words...); err != nil {
		return pending{err}
	}
	return pending{fmt.Errorf("the master at %s gets the slots without an owner", master.Addr)}
}

// forget is step 4. An interrupt waits until it is over, so that the same --lost can be repeated.
func (r *recovery) forget(ctx context.Context, lost []access.Member) error {
	if !r.agreed {
		fmt.Println("\nThere is nothing to recover: all groups have their majority. " +
			"The nodes above can still be started again.")
		if err := r.confirm(ctx, "Forget them for good?"); err != nil {
			return err
		}
	}
	if err := r.dropLocal(); err != nil {
		return err
	}
	for _, m := range lost {
		if _, err := r.call(r.entry, "CLUSTER", "FORGET", m.ID); err != nil {
			return pending{err}
		}
		fmt.Printf("Forgot the node at %s\n", m.Addr)
	}
	return nil
}

// confirm returns show.ErrDeclined unless the operator answers yes.
func (r *recovery) confirm(ctx context.Context, question string) error {
	if !r.yes {
		if err := show.Confirm(ctx, question); err != nil {
			return err
		}
	}
	if ctx.Err() != nil {
		return show.ErrDeclined
	}
	r.agreed, r.progress = true, time.Now()
	return nil
}

// passing has the texts of refusals after which the next round may get further.
var passing = []string{
	"try again", "TRYAGAIN",
	"needs no recovery",               // the group has elected a master since the survey
	"Unknown node",                    // the node is still joining
	"no leader of the metadata group", // the survey showed one that had just been lost
	cannotCoordinate,                  // likewise, if the plan was for one group
}

// call runs one command, which may take long. A refusal is pending if it is passing.
func (r *recovery) call(addr string, words ...string) (resp.Value, error) {
	c, err := r.access.Dial(context.Background(), addr)
	if err != nil {
		return resp.Value{}, err
	}
	defer c.Close()
	reply := c.Send(client.AppendCommand(nil, words...), planTimeout)
	if reply.Err == nil {
		reply = c.Receive()
	}
	if reply.Err == nil {
		return reply.Value, nil
	}
	err = fmt.Errorf("%s on %s: %w", strings.Join(words[:2], " "), addr, reply.Err)
	for _, passes := range passing {
		if strings.Contains(err.Error(), passes) {
			return resp.Value{}, pending{err}
		}
	}
	return resp.Value{}, err
}

// report says what is left for the operator.
func (r *recovery) report(v *survey) {
	if r.agreed {
		fmt.Println("\nEach group has a master.")
	} else {
		fmt.Println("There is nothing to recover: all nodes answer, and each group has a master.")
	}
	if slots := v.unassigned(); len(slots) > 0 {
		fmt.Printf("Slots %s have no owner: send a master CLUSTER ADDSLOTSRANGE.\n",
			slotmap.FormatRanges(slotmap.RangesOf(slots)))
	}
	if !r.agreed {
		return
	}
	if r.printBackup(); len(r.backup) == 0 && len(r.recovered) > 0 {
		fmt.Println("No slots need a backup.")
	}
	for _, n := range v.alive {
		if len(n.Slots) > 0 && len(v.groupOf(n.ID)) == 1 {
			fmt.Printf("The master at %s has no replica. Start a new node, and add it:\n"+
				"  redoubt-cluster add NEW-HOST:PORT --replica-of %s %s\n",
				n.Addr, show.Quote(n.Addr), r.access.FlagsFor(r.entry))
		}
	}
	fmt.Printf("This tells what else is left to do:\n  redoubt-cluster status %s\n",
		r.access.FlagsFor(r.entry))
}

// printBackup names the slots whose keys the committed plans have given up.
func (r *recovery) printBackup() {
	if len(r.backup) == 0 {
		return
	}
	slots := slotmap.FormatRanges(r.backup)
	flags := fmt.Sprintf("--keep --slots %s %s", slots, r.access.FlagsFor(r.entry))
	fmt.Printf("Slots %s need a backup. Load one:\n"+
		"  redoubt-cluster restore DIRECTORY %s\nor from RDB files, all at once:\n"+
		"  redoubt-cluster import FILE... %[2]s\n", slots, flags)
}
