package server

import (
	"bytes"
	"cmp"
	"fmt"
	"net"
	"slices"
	"sync"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/pubsub"
	"github.com/redoubtdb/redoubt/resp/server/sentinel"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The Sentinel port, where client libraries ask which node to use. Its connections are served like
// all others, with three differences.
//
// Their commands pass passSentinel instead of the usual checks. That admits the commands of package
// sentinel, and the few of sentinelShares. So no data is reached, and neither CLIENT PAUSE nor a
// long script delays an answer.
//
// They need no password, since libraries by default send theirs only to the master. Opening the
// port is the operator's consent that whoever reaches it learns the nodes' ids and addresses. AUTH
// checks the cluster's users as anywhere, but grants no further command. Protected mode applies,
// and so do the small limits of clients that have not authenticated.
//
// They subscribe in a hub of their own, which carries nothing but +switch-master (watchMaster).

// Limits of a connection's subscriptions.
const (
	maxSentinelSubscriptions = 32
	maxSentinelChannelBytes  = 256
)

const (
	errNotOnSentinelF = "ERR unknown command '%s' on the Sentinel port, which only tells addresses"
	errSentinelLimitF = "ERR the Sentinel port allows %d subscriptions, with names of up to %d bytes"
)

// sentinelShares are the commands that work on the Sentinel port as on the others.
const sentinelShares = "auth hello ping quit subscribe unsubscribe psubscribe punsubscribe " +
	"client|id client|getname client|setname client|setinfo client|capa"

// sentinelPort is what the Server has for that port.
type sentinelPort struct {
	table    *command.Table           // has SENTINEL, which the other ports do not know
	fronts   map[*command.Spec]*front // all that may run there
	hub      *pubsub.Hub[*Conn]
	cutOff   func() bool // see Deps
	watching sync.Once
}

// init needs the Server's table of commands.
func (p *sentinelPort) init(s *Server, cutOff func() bool) (err error) {
	p.hub, p.cutOff, p.fronts = newHub(), cutOff, map[*command.Spec]*front{}
	for name := range bytes.FieldsSeq([]byte(sentinelShares)) {
		spec := s.table.Find(name)
		p.fronts[spec] = s.fronts[spec]
	}
	answers := func(spec *command.Spec, run func(*sentinel.View, [][]byte, *resp.Writer)) front {
		serve := func(_ *Server, c *Conn, args [][]byte, w *resp.Writer) {
			run(c.sentinelView(), args, w)
		}
		return front{spec: spec, run: serve, quick: true}
	}
	subs := []front{helpFront("sentinel", "6.2.0", sentinel.Help()...)}
	for _, sub := range sentinel.Commands() {
		subs = append(subs, answers(sub.Spec, sub.Run))
	}
	container := sentinel.Container()
	for _, f := range append(family(container, subs...)[1:],
		answers(s.table.Find([]byte("info")), sentinel.Info),
		answers(s.table.Find([]byte("role")), sentinel.Role)) {
		p.fronts[f.spec] = &f
	}
	p.table, err = command.NewTable([]*command.Spec{container})
	return err
}

// ServeSentinel is Serve for the Sentinel port. It speaks TLS if the node's only standalone port
// does.
func (s *Server) ServeSentinel(ln net.Listener) error {
	s.sentinel.watching.Do(func() {
		if s.clients.enter(&s.wg) {
			go s.watchMaster(s.topology.Map().SentinelMaster())
		}
	})
	kind := portKind{sentinel: true}
	if cfg := &s.cfg.Load().Standalone; cfg.Port == 0 && cfg.TLSPort != 0 {
		kind.tls = s.certificates.Server()
	}
	return s.accept(ln, kind)
}

// passSentinel is all checks of a command on the Sentinel port.
func (q *call) passSentinel(c *Conn) (text string) {
	p := &c.srv.sentinel
	if p.table.Lookup(q.args[0]) != nil {
		q.spec, text = p.table.Resolve(q.args)
	} else {
		text = passKnown(c, q)
	}
	if q.front = p.fronts[q.spec]; q.front == nil && q.spec != nil {
		text = fmt.Sprintf(errNotOnSentinelF, q.spec.Name)
		q.reset(q.args)
	}
	if text != "" {
		return text
	}
	return cmp.Or(passLength(c, q), passListening(c, q), passSubscriptions(c, q))
}

// passSubscriptions bounds the memory that a client without a password can take.
func passSubscriptions(c *Conn, q *call) string {
	if q.spec.Channels == command.NoChannel {
		return ""
	}
	channels, patterns, _ := c.hub.Counts(c)
	long := func(name []byte) bool { return len(name) > maxSentinelChannelBytes }
	if channels+patterns+len(q.args[1:]) > maxSentinelSubscriptions ||
		slices.ContainsFunc(q.args, long) {
		return fmt.Sprintf(errSentinelLimitF, maxSentinelSubscriptions, maxSentinelChannelBytes)
	}
	return ""
}

// sentinelView returns what the client is told now. Any goroutine may call it.
func (c *Conn) sentinelView() *sentinel.View {
	s, cfg := c.srv, c.srv.cfg.Load()
	local, _, _ := net.SplitHostPort(c.box.nc.LocalAddr().String())
	return &sentinel.View{
		Map: s.topology.Map(), Self: s.topology.Self(), Config: cfg, LocalHost: local,
		Client: c.caller.Client(&cfg.Cluster), CutOff: s.sentinel.cutOff != nil && s.sentinel.cutOff(),
	}
}

// watchMaster publishes +switch-master whenever the map names another node than the last one, until
// the Server closes.
func (s *Server) watchMaster(last *slotmap.Node) {
	defer s.wg.Done()
	for {
		newer := s.topology.Changed()
		if now := s.topology.Map().SentinelMaster(); now != nil {
			if last != nil && now.ID != last.ID {
				s.log.Info("the Sentinel port names another node", "node", now.ID, "before", last.ID)
				s.publishSwitch(last, now)
			}
			last = now
		}
		select {
		case <-newer:
		case <-s.ended:
			return
		}
	}
}

// publishSwitch makes a message for each subscriber, since each is told the addresses that it can
// reach.
func (s *Server) publishSwitch(from, to *slotmap.Node) {
	hub, channel := s.sentinel.hub, []byte(sentinel.SwitchChannel)
	send := func(sub subscription, first ...string) {
		for _, c := range hub.Listeners(sub.kind, []byte(sub.name)) {
			v := c.sentinelView()
			for _, name := range v.Config.Standalone.MasterNames {
				text := []byte(v.Switch(name, from, to))
				m := newMessage(func(w *resp.Writer) { writeMessage(w, channel, text, first...) })
				m.to = &sub
				c.push(m)
			}
		}
	}
	send(subscription{pubsub.Channel, sentinel.SwitchChannel}, "message")
	for _, pattern := range hub.Matching(channel) {
		send(subscription{pubsub.Pattern, pattern}, "pmessage", pattern)
	}
}
