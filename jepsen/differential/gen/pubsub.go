package gen

import (
	"strings"

	"github.com/redoubtdb/redoubt/jepsen/differential/reply"
)

// Subscriptions makes the commands of publish and subscribe, and others that a subscriber may
// send. None of them touches a key. They are not among Families: a request may have several
// replies, and other connections get messages.
func Subscriptions() Family {
	return Family{Name: "subscriptions", makes: []maker{
		{5, func(g *Gen) Step { return g.naming("SUBSCRIBE", 1, g.channelOrEvents) }},
		{5, func(g *Gen) Step { return g.naming("PSUBSCRIBE", 1, g.channelPattern) }},
		{4, func(g *Gen) Step { return g.naming("SSUBSCRIBE", 1, g.shardChannel) }},
		{4, func(g *Gen) Step { return g.naming("UNSUBSCRIBE", 0, g.channelOrEvents) }},
		{4, func(g *Gen) Step { return g.naming("PUNSUBSCRIBE", 0, g.channelPattern) }},
		{4, func(g *Gen) Step { return g.naming("SUNSUBSCRIBE", 0, g.shardChannel) }},
		{20, makePublish},
		{3, func(g *Gen) Step {
			args := []string{"PUBSUB", g.OneOf("CHANNELS", "shardchannels")}
			// Redis lists them from a hash table.
			return Step{append(args, g.Some(0, 1, g.channelPattern)...), reply.Unordered}
		}},
		{3, func(g *Gen) Step {
			args := []string{"PUBSUB", g.OneOf("NUMSUB", "SHARDNUMSUB")}
			return g.plain(append(args, g.Some(0, 3, g.channel)...)...)
		}},
		{1, func(g *Gen) Step { return g.plain("PUBSUB", g.OneOf("NUMPAT", "numpat", "foo", "")) }},
		{2, func(g *Gen) Step { return g.plain(append([]string{"PING"}, g.Values(0, 2)...)...) }},
		{2, func(g *Gen) Step {
			return g.plain(strings.Fields(g.OneOf("ECHO a", "SELECT 0", "CLIENT GETNAME", "nosuch",
				"CLIENT nosuch", "GET", "RESET x", "UNWATCH"))...)
		}},
	}}
}

// naming makes a command with some names, and at least so many.
func (g *Gen) naming(command string, least int, name func() string) Step {
	return g.plain(append([]string{g.MixedCase(command)}, g.Some(least, 3, name)...)...)
}

// channel returns one of a few names, so that publishers and subscribers meet.
func (g *Gen) channel() string {
	switch g.IntN(10) {
	case 0, 1:
		return g.OneOf("", "\x00\r\n\xff", "*", "a[", `a\`, "A", strings.Repeat("long", 300))
	case 2, 3, 4:
		return g.shardChannel()
	}
	return g.OneOf("a", "b", "ab")
}

// channelOrEvents is also one of notifications, to which no client publishes.
func (g *Gen) channelOrEvents() string {
	if g.Often(20) {
		return g.OneOf("__keyspace@0__:"+KeyName(0), "__keyevent@0__:set", "__keyevent@0__:del")
	}
	return g.channel()
}

// shardChannel is mostly in the slot of the keys.
func (g *Gen) shardChannel() string {
	if g.Often(15) {
		return g.OneOf("", "a", "\x00\r\n\xff")
	}
	return g.OneOf("a", "b", "\x00\xff") + KeyTag
}

func (g *Gen) channelPattern() string {
	if g.Often(75) {
		return g.OneOf("*", "a*", "?", "[ab]*", "*"+KeyTag, "a", "", "__key*", "__keyspace@0__:k?*")
	}
	return strings.Join(g.Some(1, 4, func() string {
		return g.OneOf("a", "b", "*", "*", "?", "[", "]", "^", "-", `\`, "[^a]", "[b-a]", "\x00",
			"\xff")
	}), "")
}

func makePublish(g *Gen) Step {
	text := g.Value()
	if g.Often(1) {
		text = strings.Repeat("huge", 50_000)
	}
	if g.Often(30) {
		return g.plain("SPUBLISH", g.shardChannel(), text)
	}
	return g.plain(g.MixedCase("PUBLISH"), g.channel(), text)
}

// Publishers makes what else leads to messages: scripts that publish, and commands on keys, of
// which subscribers are notified.
func Publishers() Family {
	return Family{Name: "publishers", makes: []maker{
		{6, makeAccess},
		{2, makePublish},
		{3, func(g *Gen) Step {
			script := g.OneOf(
				"return redis.call('PUBLISH', ARGV[1], ARGV[2])",
				"return redis.call('SPUBLISH', ARGV[1], ARGV[2])",
				"return {redis.call('PUBLISH', ARGV[1], 1), redis.call('PUBLISH', ARGV[1], 2.5)}",
				"redis.call('SET', KEYS[1], 1) return redis.call('PUBLISH', ARGV[1], ARGV[2])",
				"redis.call('PUBLISH', ARGV[1], ARGV[2]) error('after a message')",
				"#!lua flags=no-writes\nreturn redis.call('PUBLISH', ARGV[1], ARGV[2])",
				"return redis.pcall('PUBLISH', ARGV[1])", "return redis.pcall('SUBSCRIBE', ARGV[1])",
				"return redis.pcall('SUNSUBSCRIBE')", "return redis.pcall('RESET')")
			return g.plain(g.OneOf("EVAL", "EVAL", "EVAL_RO"), script, "1", KeyName(g.IntN(2)),
				g.OneOf("a", "b")+KeyTag, g.Value())
		}},
	}}
}

// Notifications makes a request that chooses which events of keys are published.
func Notifications(g *Gen) Step {
	classes := g.OneOf("KEA", "KEA", "KEAmn", "KEAmn", "KEAmn", "")
	if g.Often(40) {
		classes = strings.Join(g.Some(1, 6, func() string {
			return g.OneOf("K", "E", "K", "E", "A", "g", "$", "l", "s", "h", "z", "t", "m", "n")
		}), "")
	}
	return g.plain("CONFIG", "SET", "notify-keyspace-events", classes)
}

// Miscounted returns the step, now and then with fewer arguments or with one more.
func (g *Gen) Miscounted(s Step) Step {
	switch {
	case g.Often(94):
	case g.Often(50):
		s.Args = s.Args[:1+g.IntN(len(s.Args))]
	default:
		s.Args = append(s.Args, g.Word())
	}
	return s
}
