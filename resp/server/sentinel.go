package server

import (
	"bytes"
	"cmp"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/pubsub"
	"github.com/redoubtdb/redoubt/resp/server/sentinel"
)

// The Sentinel port, where client libraries ask which node to use. Its connections are served like
// all others, with three differences.
//
// Their commands pass passSentinel instead of the usual checks. That admits the commands of package
// sentinel, and the few of sentinelShares. So no data is reached, and neither CLIENT PAUSE nor a
// long script delays an answer.
//
// They need no password, since libraries by default send theirs only to the master. Opening the
// port is the operator's consent that whoever reaches it learns the nodes' ids and addresses. Some
// clients send the password of their former Sentinels, so AUTH answers OK to anything, checks
// nothing and grants nothing. Protected mode applies, and so do the small limits of clients that
// have not authenticated.
//
// They subscribe in a hub of their own, which carries only Sentinel's events (sentinel_watch.go).
//
// A node whose map may be outdated closes a connection at its first command. An error or a null
// would not do: Lettuce and Redisson go on to the next Sentinel only if their handshake fails, and
// Predis only if the connection does.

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
const sentinelShares = "hello ping quit subscribe unsubscribe psubscribe punsubscribe " +
	"client|id client|getname client|setname client|setinfo client|capa"

// sentinelPort is what the Server has for that port.
type sentinelPort struct {
	table    *command.Table           // has SENTINEL, which the other ports do not know
	fronts   map[*command.Spec]*front // all that may run there
	hub      *pubsub.Hub[*Conn]
	hangUp   front           // runs instead of a command while the map may be outdated
	reports  []*command.Spec // are answered even then, and tell operators so
	asked    sentinel.Names
	watching sync.Once

	contact   Contact
	trustedAt atomic.Pointer[time.Time] // when the map was last known to be current; nil: it is not
}

// init needs the Server's table of commands.
func (p *sentinelPort) init(s *Server, contact Contact) (err error) {
	p.hub, p.contact, p.fronts = newHub(), contact, map[*command.Spec]*front{}
	p.hangUp = front{quick: true, run: func(_ *Server, c *Conn, _ [][]byte, _ *resp.Writer) {
		c.closing = true
	}}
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
		answers(s.table.Find([]byte("auth")), sentinel.Auth),
		answers(s.table.Find([]byte("info")), sentinel.Info),
		answers(s.table.Find([]byte("role")), sentinel.Role)) {
		p.fronts[f.spec] = &f
	}
	if p.table, err = command.NewTable([]*command.Spec{container}); err != nil {
		return err
	}
	p.reports = []*command.Spec{
		s.table.Find([]byte("info")), p.table.Find([]byte("sentinel|ckquorum")),
	}
	return nil
}

// ServeSentinel is Serve for the Sentinel port. It speaks TLS if the node's only standalone port
// does.
func (s *Server) ServeSentinel(ln net.Listener) error {
	s.sentinel.watching.Do(func() {
		if s.clients.enter(&s.wg) {
			go s.watchForSentinels()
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
	if !slices.Contains(p.reports, q.spec) && !c.srv.trustsMap() {
		q.front = &p.hangUp
		return ""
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
		Client: c.caller.Client(&cfg.Cluster), CutOff: !s.trustsMap(), Asked: &s.sentinel.asked,
	}
}
