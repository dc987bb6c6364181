package gen

import "strings"

// Tracking makes the commands of client side caching. ids are those of clients, for REDIRECT; the
// first is named most often. redirected is in how many of 100 cases one is named.
func Tracking(ids []string, redirected int) Family {
	return Family{Name: "tracking", makes: []maker{
		{20, func(g *Gen) Step { return makeTrackingOn(g, ids, redirected) }},
		{4, func(g *Gen) Step { return g.plain("CLIENT", "TRACKING", g.MixedCase("OFF")) }},
		{3, func(g *Gen) Step { return g.plain("CLIENT", "GETREDIR") }},
		{8, func(g *Gen) Step { return g.plain("CLIENT", "TRACKINGINFO") }},
		{4, Caching},
	}}
}

// Caching makes CLIENT CACHING.
func Caching(g *Gen) Step {
	return g.plain("CLIENT", "CACHING", g.OneOf("YES", "yes", "YES", "NO", "no", "NO", ""))
}

func makeTrackingOn(g *Gen, ids []string, redirected int) Step {
	args := []string{"CLIENT", "TRACKING", g.MixedCase("ON")}
	mode := g.OneOf("", "", "BCAST", "BCAST", "OPTIN", "OPTOUT")
	if mode != "" {
		args = append(args, g.MixedCase(mode))
	}
	// At most two: if two later ones overlap, Redis answers both an error and OK.
	for n := 0; n < 2 && (mode == "BCAST" && g.Often(55) || g.Often(2)); n++ {
		args = append(args, "PREFIX", g.OneOf("", "k", "k0", "k1", "k2", KeyName(1), "\xff", "\xff\r"))
	}
	if g.Often(30) {
		args = append(args, g.MixedCase("NOLOOP"))
	}
	if g.Often(redirected) {
		args = append(args, g.MixedCase("REDIRECT"), g.OneOf(ids[0], ids[0], g.OneOf(ids...)))
	}
	if g.Often(12) {
		args = append(args, strings.Split(g.OneOf("BCAST", "OPTIN", "OPTOUT", "PREFIX", "REDIRECT", "",
			"REDIRECT 0", "REDIRECT -1", "REDIRECT 9223372036854775807", "REDIRECT ",
			"REDIRECT 9223372036854775808", "REDIRECT "+ids[0]), " ")...)
	}
	return g.plain(args...)
}

// Accesses makes reads and writes of very few keys, so that what one client has read is soon
// changed by another. Their replies are the same byte for byte.
func Accesses() Family { return Family{Name: "accesses", makes: []maker{{1, makeAccess}}} }

// ScriptedAccess makes a script on the same keys. None reads behind a write: Redoubt would
// invalidate the key at once (docs/divergence.md).
func ScriptedAccess(g *Gen) Step {
	script := g.OneOf("return redis.call('GET', KEYS[1])", "return 1",
		"return redis.call('SET', KEYS[1], 1)", "return redis.call('EXISTS', KEYS[2])",
		"redis.call('EXISTS', KEYS[1]) return redis.call('DEL', KEYS[1])")
	return g.plain(g.OneOf("EVAL", "EVAL", "EVAL_RO"), script, "2", g.busyKey(), g.busyKey())
}

// busyKey returns one of very few keys. The empty one is in another slot.
func (g *Gen) busyKey() string {
	if g.Often(2) {
		return ""
	}
	return g.OneOf(KeyName(0), KeyName(0), KeyName(1), KeyName(2), "\xff\r\n\x00"+KeyTag)
}

func makeAccess(g *Gen) Step {
	args := strings.Fields(g.OneOf(
		"GET key", "GET key", "GET key", "MGET key key", "EXISTS key key", "TYPE key", "STRLEN key",
		"LRANGE key 0 -1", "HGET key f", "SCARD key", "TOUCH key",
		"SET key 1", "SET key 1", "SET key a NX", "SET key b GET", "MSET key 1 key 2", "INCR key",
		"DEL key key", "GETDEL key", "RENAME key key", "COPY key key REPLACE", "PERSIST key",
		"EXPIRE key 1000000", "EXPIRE key -1", "RPUSH key a", "LPOP key", "HSET key f 1",
		"SADD key a", "ZADD key 1 a"))
	for i := range args {
		if args[i] == "key" {
			args[i] = g.busyKey()
		}
	}
	return g.plain(args...)
}
