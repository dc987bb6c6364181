package server

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/pubsub"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Publish and subscribe.
//
// Server.hub holds this node's subscriptions. A message takes this path:
//
//  1. PUBLISH gives it to this node's subscribers (deliver), and to the Peers, which bring it to
//     all other nodes; SPUBLISH to the members of the slot's group only. The reply is how many
//     clients of this node got it, as in Redis Cluster. A standalone port differs: it counts those
//     of all nodes, and its clients may listen to shard channels of any slot (subscribers.go).
//  2. The other nodes deliver it to their own clients (Deliver).
//  3. It reaches a client through the outbox, like all out-of-band output (output.go). A client
//     that does not read is dropped at the client-output-buffer-limit of the class pubsub.
//
// A publisher never waits for a subscriber or another node, and nothing is sent twice. So a
// subscriber gets each message at most once, and those of one publisher in their order; what is on
// its way to a node that cannot be reached is lost. What scripts and transactions publish leaves
// in the order of their writes (fsm.PublishOrder).
//
// A client is subscribed before its confirmation is written, so it misses no message after the
// confirmation. Messages leave with the connection's next round (takeMessages), so none comes
// before it. Unsubscribing first takes the pending messages. A publisher with an outdated list of
// subscribers may still add one; that is dropped before it is sent (Conn.hasSubscription).

const errDenyBlocked = "ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client"

// maxNames is how many channels, patterns or prefixes one command may name. The subscriptions take
// ten times the memory of the command, and count as client memory only after it has run.
const maxNames = 1_000_000

const errTooManyNames = "ERR too many names in one command"

func newHub() *pubsub.Hub[*Conn] {
	return pubsub.New(func(c *Conn, yes bool) { c.shared.setFlag(flagPubSub, yes) })
}

func pubsubCommands() []front {
	subscribe := func(
		name, since, summary string, arity int, channels command.ChannelArgs, run runner,
	) front {
		return front{run: run, listening: true, spec: &command.Spec{
			Name: name, Arity: arity, Since: since, Group: "pubsub", Summary: summary,
			Complexity: "O(N)", Channels: channels,
			Flags: command.PubSub | command.NoScript | command.Loading | command.Stale,
		}}
	}
	fronts := []front{
		subscribe("subscribe", "2.0.0", "Listens to channels", -2, command.AllChannels,
			subscribeTo(pubsub.Channel)),
		subscribe("psubscribe", "2.0.0", "Listens to all channels whose names fit patterns", -2,
			command.AllPatterns, subscribeTo(pubsub.Pattern)),
		subscribe("unsubscribe", "2.0.0", "Stops listening to channels", -1, command.NoChannel,
			unsubscribeFrom(pubsub.Channel)),
		subscribe("punsubscribe", "2.0.0", "Stops listening to patterns", -1, command.NoChannel,
			unsubscribeFrom(pubsub.Pattern)),
	}
	for _, f := range []front{
		subscribe("ssubscribe", "7.0.0", "Listens to channels of a shard", -2, command.AllChannels,
			subscribeSharded),
		subscribe("sunsubscribe", "7.0.0", "Stops listening to channels of a shard", -1,
			command.NoChannel, unsubscribeFrom(pubsub.Sharded)),
	} {
		f.spec.Keys = []command.KeySpec{{Flags: "not_key", Index: 1, Last: -1, Step: 1}}
		fronts = append(fronts, f)
	}
	plain, sharded := command.PublishSpecs()
	fronts = append(fronts, front{spec: plain, run: publish(false), sends: true},
		front{spec: sharded, run: publish(true), sends: true})
	return append(fronts, pubsubFamily()...)
}

// subscriptionWords returns the words that confirm the start and end of a subscription of kind k.
func subscriptionWords(k pubsub.Kind) (began, ended string) {
	words := [...][2]string{{"subscribe", "unsubscribe"}, {"psubscribe", "punsubscribe"},
		{"ssubscribe", "sunsubscribe"}}
	return words[k][0], words[k][1]
}

// subscribeTo returns the handler that subscribes to kind k. It checks the user again afterwards: a
// concurrent ACL change may have scanned the subscriptions before the new ones were added.
func subscribeTo(k pubsub.Kind) runner {
	began, _ := subscriptionWords(k)
	return func(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
		if len(args)-1 > maxNames {
			w.Error(errTooManyNames)
			return
		}
		user := c.session.user
		c.pushing(w, func() {
			for _, name := range args[1:] {
				n := c.hub.Subscribe(c, k, string(name))
				writeSubscription(w, began, name, n)
			}
		})
		c.countSubscriptions()
		c.subscribedTo(k, args[1:])
		if now := c.user(); now != user && (now == nil || !s.mayListen(c, now)) {
			c.closing = true
		}
	}
}

// subscribeSharded is SSUBSCRIBE. It checks the map again afterwards: a concurrent SlotsChanged may
// have scanned the subscriptions before the new ones were added.
func subscribeSharded(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
	if c.inExec() {
		w.Error(errDenyBlocked)
		return
	}
	subscribeTo(pubsub.Sharded)(s, c, args, w)
	v := s.routes()
	lost := func(name []byte) bool { return !v.owns(slotmap.KeySlot(name)) }
	if !c.standalone && slices.ContainsFunc(args[1:], lost) {
		s.SlotsChanged()
	}
}

// unsubscribeFrom ends the subscriptions that a client names, or all of one kind.
func unsubscribeFrom(k pubsub.Kind) runner {
	_, ended := subscriptionWords(k)
	return func(_ *Server, c *Conn, args [][]byte, w *resp.Writer) {
		names := args[1:]
		if len(names) == 0 {
			for _, name := range c.hub.Names(c, k) {
				names = append(names, []byte(name))
			}
		}
		if len(names) == 0 {
			names = [][]byte{nil} // the reply says that there was none
		}
		if !c.inExec() {
			c.takeMessages()
		}
		c.shared.setFlag(flagUnsubscribed, true)
		c.pushing(w, func() {
			for _, name := range names {
				writeSubscription(w, ended, name, c.hub.Unsubscribe(c, k, string(name)))
			}
		})
		c.countSubscriptions()
		c.unsubscribed()
	}
}

// countSubscriptions updates the client's memory for its subscriptions (client_list.go).
func (c *Conn) countSubscriptions() {
	now := int64(c.hub.Weight(c))
	c.addMemory(now - c.subscribed)
	c.subscribed = now
}

// pushing calls write for output that is sent despite CLIENT REPLY OFF or SKIP.
func (c *Conn) pushing(w *resp.Writer, write func()) {
	if !c.replies.off {
		c.replies.skipping = false
		write()
		return
	}
	c.replies.drop(w)
	write()
	c.replies.keep(w)
}

// writeSubscription writes a confirmation of subscribing or unsubscribing. name is nil if there was
// no subscription to end.
func writeSubscription(w *resp.Writer, word string, name []byte, count int) {
	w.Push(3)
	w.BulkString(word)
	if name == nil {
		w.Null()
	} else {
		w.Bulk(name)
	}
	w.Int(int64(count))
}

// SlotsChanged ends the cluster port's subscriptions to channels whose slots this node's group has
// lost, and follows the key events of new groups. The node calls it when there is another map.
func (s *Server) SlotsChanged() {
	s.remote.followers.Update()
	v := s.routes()
	gone := func(name string) bool { return !v.owns(slotmap.KeySlot([]byte(name))) }
	s.hub.Drop(pubsub.Sharded, gone, standalonePorts.has, func(c *Conn, name string, n int) {
		c.shared.setFlag(flagUnsubscribed, true)
		c.push(newMessage(func(w *resp.Writer) {
			writeSubscription(w, "sunsubscribe", []byte(name), n)
		}))
	})
}

// newMessage makes a message for both protocols.
func newMessage(write func(w *resp.Writer)) *message {
	var two, three resp.Writer
	three.SetProto(3)
	write(&two)
	write(&three)
	return &message{resp2: two.Bytes(), resp3: three.Bytes()}
}

func publish(sharded bool) runner {
	return func(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
		if text := command.CheckMessage(args[1], args[2]); text != "" {
			w.Error(text)
			return
		}
		elsewhere := 0
		if c.standalone { // first: a client may unsubscribe when it has the message
			elsewhere = c.receiversElsewhere(sharded, args[1])
		}
		if c.pipeline.publisher == nil { // the client may have seen the writes of those in the chain
			c.awaitPublisher(s.events.LastPublisher())
		}
		w.Int(int64(elsewhere + s.publish(sharded, args[1], args[2])))
	}
}

// fewListeners is the largest audience that a message is sent to without taking a processor.
const fewListeners = 100

// publish sends a message to subscribers on all nodes, and returns how many clients of this node
// get it.
func (s *Server) publish(sharded bool, channel, text []byte) (receivers int) {
	s.withProcessor(sharded, channel, func() {
		receivers = s.deliver(sharded, channel, text)
		s.peers.Publish(sharded, channel, text)
	})
	return receivers
}

// Deliver gives a message that another node has sent to this node's subscribers.
func (s *Server) Deliver(sharded bool, channel, text []byte) {
	s.withProcessor(sharded, channel, func() { s.deliver(sharded, channel, text) })
}

// withProcessor calls send, holding a processor if the channel's audience is large. Otherwise many
// publishers with thousands of subscribers would starve the node's other work.
func (s *Server) withProcessor(sharded bool, channel []byte, send func()) {
	if s.audience(sharded, channel) > fewListeners && s.publishing.Take(s.ctx, nil) {
		defer s.publishing.Free()
	}
	send()
}

// audience is how many subscriptions a message is compared with, or goes to.
func (s *Server) audience(sharded bool, channel []byte) int {
	if sharded {
		return s.hub.Count(pubsub.Sharded, string(channel))
	}
	_, patterns, _ := s.hub.Sizes()
	return patterns + s.hub.Count(pubsub.Channel, string(channel))
}

// maxPublishWait is how long a message waits for earlier ones at most (fsm.PublishOrder).
const maxPublishWait = time.Second

// isAwaited reports whether later messages still wait for p, which may be nil.
func isAwaited(p *fsm.Publisher) bool {
	if p == nil {
		return false
	}
	select {
	case <-p.Sent:
		return false
	default:
		return true
	}
}

// awaitPublisher waits until an earlier request, which may be nil, has sent its messages.
func (c *Conn) awaitPublisher(p *fsm.Publisher) {
	if !isAwaited(p) {
		return
	}
	c.yieldLoop()
	ctx, cancel := context.WithTimeout(c.srv.ctx, maxPublishWait)
	defer cancel()
	if !closesWithin(ctx, p.Sent) {
		p.End()
	}
}

// endPublishing lets the next request send its messages. It is also called before anything that may
// block.
func (c *Conn) endPublishing() {
	c.pipeline.publisher.End()
	c.pipeline.publisher = nil
}

// publishAll sends what the scripts of a request have published. A PUBLISH in a transaction has not
// run yet: the messages of scripts that follow it are sent after it runs. The caller calls
// endPublishing then.
func (c *Conn) publishAll(r *fsm.Request) {
	c.pipeline.publisher = r.PublishOrder().Own
	c.awaitPublisher(r.PublishOrder().After)
	for rest := r.Messages(); len(rest) > 0; {
		place, n := rest[0].After, 1
		for n < len(rest) && rest[n].After == place {
			n++
		}
		messages := rest[:n]
		if rest = rest[n:]; place == nil {
			c.publishEach(messages)
			continue
		}
		reply := place.Reply
		place.Reply = func(w *resp.Writer) {
			reply(w)
			c.publishEach(messages)
		}
	}
}

func (c *Conn) publishEach(messages []fsm.Message) {
	for _, m := range messages {
		c.yieldLoop()
		c.srv.publish(m.Sharded, m.Channel, m.Text)
	}
}

// deliver sends a message to this node's subscribers, and returns the number of deliveries.
func (s *Server) deliver(sharded bool, channel, text []byte) (receivers int) {
	return s.deliverOn(allPorts, sharded, channel, text)
}

// ports selects clients by the kind of their port.
type ports uint8

const (
	allPorts ports = iota
	clusterPorts
	standalonePorts
)

func (p ports) has(c *Conn) bool { return p == allPorts || c.standalone == (p == standalonePorts) }

// deliverOn is deliver for the clients of some ports. It counts the others too.
func (s *Server) deliverOn(on ports, sharded bool, channel, text []byte) (receivers int) {
	kind, word := pubsub.Channel, "message"
	if sharded {
		kind, word = pubsub.Sharded, "smessage"
	}
	receivers = s.sendTo(on, subscription{kind, string(channel)}, func(w *resp.Writer) {
		writeMessage(w, channel, text, word)
	})
	if sharded {
		return receivers
	}
	for _, pattern := range s.hub.Matching(channel) {
		receivers += s.sendTo(on, subscription{pubsub.Pattern, pattern}, func(w *resp.Writer) {
			writeMessage(w, channel, text, "pmessage", pattern)
		})
	}
	return receivers
}

// subscription is what a client has to be subscribed to for a message.
type subscription struct {
	kind pubsub.Kind
	name string
}

// sendTo sends a message to the clients that have the given subscription, and returns their number.
func (s *Server) sendTo(on ports, to subscription, write func(w *resp.Writer)) (receivers int) {
	listeners := s.hub.Listeners(to.kind, []byte(to.name))
	if !slices.ContainsFunc(listeners, func(c *Conn) bool { return on.has(c) && c.box.isOpen() }) {
		return len(listeners) // a dropped client may still have thousands of patterns that fit
	}
	m := newMessage(write)
	m.to = &to
	for _, c := range listeners {
		if on.has(c) {
			c.push(m)
		}
	}
	return len(listeners)
}

// hasSubscription reports whether the client still has the subscription that a message is for. It
// looks only if the client has ever lost one.
func (c *Conn) hasSubscription(to *subscription) bool {
	return !c.shared.has(flagUnsubscribed) || c.hub.Has(c, to.kind, to.name)
}

// writeMessage writes a published message. first holds its type and, for pmessage, the pattern.
func writeMessage(w *resp.Writer, channel, text []byte, first ...string) {
	w.Push(len(first) + 2)
	for _, word := range first {
		w.BulkString(word)
	}
	w.Bulk(channel)
	w.Bulk(text)
}

// passListening restricts a subscribed RESP2 client to the commands of subscriber mode, because it
// could not tell other replies from messages.
func passListening(c *Conn, q *call) string {
	if !c.shared.has(flagPubSub) || c.session.proto == 3 ||
		q.front != nil && q.front.listening {
		return ""
	}
	return fmt.Sprintf(resp.ErrSubscribedOnlyF, q.spec.Name)
}

// pubsubFamily is PUBSUB.
func pubsubFamily() []front {
	container := &command.Spec{
		Name: "pubsub", Arity: -2, Since: "2.8.0", Group: "pubsub",
		Summary: "Commands about channels", Complexity: "That of the subcommand",
	}
	sub := func(name, since, summary string, arity int, run runner) front {
		return front{run: run, spec: &command.Spec{
			Name: name, Arity: arity, Flags: command.PubSub | command.Loading | command.Stale,
			Since: since, Summary: summary, Complexity: "O(N)",
		}}
	}
	return family(container,
		sub("channels", "2.8.0", "Lists the channels that somebody listens to", -2,
			activeChannels(pubsub.Channel)),
		sub("numsub", "2.8.0", "Counts who listens to channels", -2, countListeners(pubsub.Channel)),
		sub("numpat", "2.8.0", "Counts the patterns that somebody listens to", 2, countPatterns),
		sub("shardchannels", "7.0.0", "Lists the channels of shards that somebody listens to", -2,
			activeChannels(pubsub.Sharded)),
		sub("shardnumsub", "7.0.0", "Counts who listens to channels of shards", -2,
			countListeners(pubsub.Sharded)),
		helpFront("pubsub", "6.2.0",
			"CHANNELS [<pattern>]", " The channels that somebody listens to on this node.",
			"NUMSUB [<channel> ...]", " How many listen to each channel, patterns aside.",
			"NUMPAT", " How many different patterns somebody listens to.",
			"SHARDCHANNELS [<pattern>]", " As CHANNELS, of shards.",
			"SHARDNUMSUB [<channel> ...]", " As NUMSUB, of shards.",
		),
	)
}

// activeChannels is PUBSUB CHANNELS. A client chooses both the names and the pattern, so it can
// take an hour. On the processors of front.computes that would hold up INFO and CLUSTER SLOTS.
func activeChannels(k pubsub.Kind) runner {
	return func(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
		var pattern []byte
		switch len(args) {
		case 2:
		case 3:
			pattern = args[2]
		default:
			subSyntax(w, "PUBSUB", args)
			return
		}
		if !s.matching.Take(c.ctx, nil) {
			w.Error(errKilled)
			return
		}
		names := s.hub.Active(k, pattern)
		s.matching.Free() // before asking: the other nodes may be asking this one
		names = c.withNamesElsewhere(names, k, pattern)
		w.Array(len(names))
		for _, name := range names {
			w.BulkString(name)
		}
	}
}

func countListeners(k pubsub.Kind) runner {
	return func(s *Server, c *Conn, args [][]byte, w *resp.Writer) {
		elsewhere := c.subscribersElsewhere(k, args[2:])
		if !c.scripted.is {
			if !s.computing.Take(c.ctx, nil) {
				w.Error(errKilled)
				return
			}
			defer s.computing.Free()
		}
		w.Array(2 * (len(args) - 2))
		for i, name := range args[2:] {
			w.Bulk(name)
			w.Int(int64(elsewhere[i] + s.hub.Count(k, string(name))))
		}
	}
}

func countPatterns(s *Server, c *Conn, _ [][]byte, w *resp.Writer) {
	_, patterns, _ := s.hub.Sizes()
	if c.standalone { // a pattern counts once, however many nodes have it
		patterns = len(c.withNamesElsewhere(s.hub.Active(pubsub.Pattern, nil), pubsub.Pattern, nil))
	}
	w.Int(int64(patterns))
}
