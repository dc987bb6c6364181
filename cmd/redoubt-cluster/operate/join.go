package operate

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/resp/server/health"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How nodes are checked, taken into a cluster and made replicas, for create, add and replace.

const (
	// startWait is how long add and replace wait for a node that may just have been started.
	startWait = 3 * time.Second
	// meetInterval is the pause before a MEET is sent again. Each goes on in the background.
	meetInterval = 5 * time.Second
)

// candidate is a node that the command line names for a cluster, as it describes itself.
type candidate struct {
	id     slotmap.NodeID
	addr   string // as it was named
	place  place  // its machine is host
	survey *health.Survey

	// Where other nodes call it. fixed is false if the node does not know its host yet (fillHost).
	host, port, busPort string
	fixed               bool

	password *string // that it asks of nodes which join; nil if CONFIG GET is not allowed
}

func (c *candidate) alone() bool { return len(c.survey.Nodes) == 1 }

func (c *candidate) keys() int {
	if report := c.survey.Node(c.id).Report; report != nil {
		return report.Usage.Keys
	}
	return 0
}

// inspectAll asks the nodes to describe themselves, and waits up to limit for those that are
// silent.
func (o *Operator) inspectAll(
	ctx context.Context, addrs []string, limit time.Duration,
) ([]*candidate, error) {
	all := make([]*candidate, len(addrs))
	err := o.repeat(ctx, limit, func() (silent error) {
		errs := make([]error, len(addrs))
		var asking sync.WaitGroup
		for i, addr := range addrs {
			asking.Go(func() { all[i], errs[i] = o.inspect(ctx, addr) })
		}
		asking.Wait()
		for _, err := range slices.Backward(errs) {
			switch {
			case err == nil:
			case isLasting(err):
				return err
			case errors.As(err, new(*net.DNSError)): // its text changes with each try
				silent = waiting("the host of %s is not known", addrs[slices.Index(errs, err)])
			default:
				silent = waiting("%v", err)
			}
		}
		return silent
	})
	if err != nil {
		return nil, err
	}
	for i, c := range all {
		o.name(c.id, c.addr)
		if j := slices.IndexFunc(all[:i], func(d *candidate) bool { return d.id == c.id }); j >= 0 {
			return nil, fmt.Errorf("%s and %s are the same node, or one is a copy of the other's "+
				"files: both have the id %s", all[j].addr, c.addr, c.id)
		}
	}
	return all, nil
}

func (o *Operator) inspect(ctx context.Context, addr string) (*candidate, error) {
	s, err := o.Access.SurveyAt(ctx, addr)
	if err != nil {
		return nil, err
	}
	conn, err := o.Access.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	me := s.Node(s.Observer)
	if me == nil || me.Report == nil {
		return nil, fmt.Errorf("the node at %s is leaving a cluster", addr)
	}
	c := &candidate{id: me.ID, addr: addr, survey: s, busPort: strconv.Itoa(me.BusPort),
		password: joinPassword(conn), fixed: fillHost(ctx, s, addr)}
	c.host, c.port, _ = net.SplitHostPort(me.Addr)
	if ips := resolve(ctx, c.host); len(ips) > 0 { // MEET takes no names
		c.host = ips[0]
	}
	c.place = place{c.host, me.Zone}
	return c, nil
}

// joinPassword returns the password that nodes prove to each other; nil if the node does not tell.
func joinPassword(conn *client.Conn) (password *string) {
	for _, directive := range []string{"masterauth", "requirepass"} {
		reply, err := conn.Ask("CONFIG", "GET", directive)
		if err != nil || len(reply.Array()) != 2 {
			return nil
		}
		if password = new(reply.Array()[1].String()); *password != "" {
			break
		}
	}
	return password
}

// isMember reports whether the node and the cluster both know that it has joined.
func (c *candidate) isMember(cluster *health.Survey) bool {
	return c.survey.Cluster == cluster.Cluster && cluster.Node(c.id) != nil
}

// checkJoiners returns why one of the candidates cannot join the cluster of contact.
func checkJoiners(contact *candidate, all []*candidate) error {
	cluster := contact.survey
	for i, c := range all {
		switch known := cluster.Node(c.id); {
		case known != nil && known.Leaving, known == nil && c.survey.Cluster == cluster.Cluster:
			// It may also have joined a moment ago, after the survey of the cluster.
			return waiting("the node at %s is leaving the cluster: it can join again when it is "+
				"out, and has noticed that", c.addr)
		case c.isMember(cluster):
			continue
		case !c.alone():
			return fmt.Errorf("the node at %s belongs to another cluster than %s, of %d nodes",
				c.addr, contact.addr, len(c.survey.Nodes))
		case c.keys() > 0:
			return fmt.Errorf("the node at %s has %s: a new node has to be empty", c.addr,
				show.Number(c.keys(), "key"))
		case !isBlank(c.survey):
			return fmt.Errorf("the node at %s has slots of its own: CLUSTER RESET takes them away",
				c.addr)
		case c.password != nil && contact.password != nil && *c.password != *contact.password:
			return fmt.Errorf("the nodes at %s and %s have different passwords: set the same "+
				"requirepass on both, and the same masterauth or none", c.addr, contact.addr)
		}
		for _, other := range append([]*candidate{contact}, all[:i]...) {
			if err := errors.Join(checkCalls(c, other), checkCalls(other, c)); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkCalls returns why a node could not call another one at the address that it announces.
func checkCalls(caller, called *candidate) error {
	switch {
	case caller.id == called.id || !called.fixed:
		return nil
	case isLoopback(called.host) && !isLoopback(caller.host):
		return fmt.Errorf("the node at %s announces the address %s, which the node at %s cannot "+
			"call: set bind or cluster-announce-ip to one that it can", called.addr, called.host,
			caller.addr)
	case called.host == caller.host && called.busPort == caller.busPort && called.id < caller.id:
		return fmt.Errorf("the nodes at %s and %s both announce %s for the bus: correct their "+
			"cluster-announce-… directives", called.addr, caller.addr,
			net.JoinHostPort(called.host, called.busPort))
	}
	return nil
}

func isLoopback(host string) bool {
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback()
}

// checkAnnounced makes sure that nodes which are alone answer at the addresses that they announce.
func (o *Operator) checkAnnounced(ctx context.Context, all []*candidate) error {
	for _, c := range all {
		announced := o.Access.AddrOf(c.survey.Node(c.id))
		if !c.alone() || !c.fixed || announced == c.addr {
			continue
		}
		// Other errors prove nothing: a certificate may name the node only as the user does.
		id, err := o.Access.Call(ctx, announced, "CLUSTER", "MYID")
		if err == nil && id.String() != string(c.id) {
			err = errors.New("another node answers there")
		} else if !access.IsSilent(err) {
			continue
		}
		return fmt.Errorf("the node at %s announces the address %s, but %w: correct its "+
			"cluster-announce-… directives", c.addr, announced, err)
	}
	return nil
}

// admit describes the nodes that are to join the running cluster, and checks that they can. It also
// returns the member that they shall meet.
func (o *Operator) admit(
	ctx context.Context, addrs []string,
) (contact *candidate, all []*candidate, err error) {
	limit := min(o.Wait, startWait)
	err = o.repeat(ctx, limit, func() (err error) {
		if all, err = o.inspectAll(ctx, addrs, limit); err != nil {
			return err
		}
		if contact, err = o.inspect(ctx, o.addr(o.observer())); err != nil {
			return err
		}
		o.survey = contact.survey
		return checkJoiners(contact, all)
	})
	if err != nil {
		return nil, nil, err
	}
	return contact, all, o.checkAnnounced(ctx, append([]*candidate{contact}, all...))
}

// meet takes the candidates into the cluster of contact, one after the other.
func (o *Operator) meet(ctx context.Context, contact *candidate, all []*candidate) error {
	for _, c := range all {
		var sent time.Time
		err := o.await(ctx, func(s *health.Survey) error {
			if n := s.Node(c.id); n != nil && n.Up {
				return nil
			}
			if time.Since(sent) > meetInterval {
				sent = time.Now()
				_, err := o.Access.Call(ctx, c.addr, "CLUSTER", "MEET", contact.host, contact.port,
					contact.busPort)
				if isRefusal(err) {
					return fmt.Errorf("the node at %s cannot join: %w", c.addr, err)
				}
			}
			return waiting("%s is joining, for which the bus ports %s and %s have to be "+
				"reachable", c.addr, net.JoinHostPort(c.host, c.busPort),
				net.JoinHostPort(contact.host, contact.busPort))
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// isRefusal reports whether err is a node's final answer to a command.
func isRefusal(err error) bool {
	if err == nil {
		return false
	}
	has := func(words string) bool { return strings.Contains(err.Error(), words) }
	return isLasting(err) || has("ERR ") && !has("try again") && !has("may still happen")
}

// replicate moves a node into a group, unless it is there.
func (o *Operator) replicate(ctx context.Context, id slotmap.NodeID, group slotmap.GroupID) error {
	return o.await(ctx, func(s *health.Survey) error {
		n, all := s.Node(id), members(s, group)
		switch {
		case n == nil || len(all) == 0:
			return errChanged
		case n.Group == group:
			return nil
		}
		return o.send(ctx, n, "CLUSTER", "REPLICATE", string(all[0].ID))
	})
}

var errChanged = errors.New("somebody else has changed the cluster meanwhile: look at " +
	"redoubt-cluster status, and repeat the command")

// awaitVotes waits until the nodes have the data of their groups, and votes. A copy takes as long
// as it takes, if the master is in touch with the node.
func (o *Operator) awaitVotes(ctx context.Context, ids ...slotmap.NodeID) error {
	return o.await(ctx, func(s *health.Survey) error {
		for _, id := range ids {
			switch n := s.Node(id); {
			case n == nil:
				return errChanged
			case canLead(s, n):
			case !n.Up || n.Report == nil:
				return waiting("the node at %s does not answer", n.Addr)
			default:
				g := groupOf(s, n)
				return pending{fmt.Sprintf("%s copies its master's data: %d of %d keys", n.Addr,
					n.Report.Usage.Keys, g.Keys), g.Leader != "" && memberOf(s, n).Up}
			}
		}
		return nil
	})
}

func idsOf(all []*candidate) (ids []slotmap.NodeID) {
	for _, c := range all {
		ids = append(ids, c.id)
	}
	return ids
}

func placesOf(all []*candidate) (places []place) {
	for _, c := range all {
		places = append(places, c.place)
	}
	return places
}
