package differential

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/differential/gen"
	"github.com/redoubtdb/redoubt/jepsen/differential/reply"
	"github.com/redoubtdb/redoubt/jepsen/redis"
)

// Scripts may call the commands that they may call in Redis 8, and see what they see in Valkey.
func TestWhatScriptsMayUse(t *testing.T) {
	t.Run("redis", func(t *testing.T) {
		s := startServers(t, redis.Redis8.StartCluster(t))
		c := s.client(t, gen.New(s.seed), &history{}, "client", 2)
		c.compareNames(t)
		c.compareScripts(t,
			"return {redis.call('BLPOP', 'l', 0), redis.call('BZPOPMIN', 'z', 0)}",
			"redis.call('RPUSH', 'l', 1, 2) return {redis.call('BRPOP', 'l', 0), "+
				"redis.call('BLMOVE', 'l', '{l}2', 'LEFT', 'LEFT', 0)}",
			"redis.call('XGROUP', 'CREATE', 's', 'g', 0, 'MKSTREAM') "+
				"return {redis.call('XREAD', 'BLOCK', 0, 'STREAMS', 's', '$'), "+
				"redis.call('XREADGROUP', 'GROUP', 'g', 'c', 'BLOCK', 0, 'STREAMS', 's', '>')}",
			"return {redis.call('WAIT', 1, 0), redis.call('WAITAOF', 0, 1, 0)[2]}",
			"redis.call('SET', 'a', 1) return redis.call('CLUSTER', 'GETKEYSINSLOT', 15495, 9)",
			"redis.setresp(3) return redis.call('INFO', 'cluster').verbatim_string.format",
			"return {redis.call('READONLY'), redis.call('ASKING'), redis.call('PUBSUB', 'NUMPAT')}",
			"return cjson.encode({setmetatable({1, nil, 3, a = 1}, {__is_cjson_array = true}), "+
				"setmetatable({}, {__is_cjson_array = false}), cjson.decode('[]')})",
			"cjson.decode_array_with_array_mt(true) local t = cjson.decode('[[], {}]') "+
				"cjson.decode_array_with_array_mt(false) return {cjson.encode(t), "+
				"cjson.encode(getmetatable(t)), (pcall(function() getmetatable(t).x = 1 end))}")
		c.compareAllowed(t)
	})
	t.Run("valkey", func(t *testing.T) {
		s := startServers(t, redis.Valkey9.StartCluster(t))
		c := s.client(t, gen.New(s.seed), &history{}, "client", 2)
		c.compareNames(t)
		c.compareScripts(t, "return {server.call('PING'), server == redis, server.SERVER_NAME, "+
			"server.VALKEY_VERSION, server.VALKEY_VERSION_NUM}")
		const library = "#!lua name=l\nlocal name = server.SERVER_NAME " +
			"server.register_function('f', function() return server.call('ECHO', name) end)"
		c.say(t, gen.Step{Args: []string{"FUNCTION", "LOAD", library}, Compare: reply.Exact},
			gen.Step{Args: []string{"FCALL", "f", "0"}, Compare: reply.Exact})
	})
}

func (c *client) compareScripts(t *testing.T, scripts ...string) {
	t.Helper()
	for _, script := range scripts {
		c.say(t, gen.Step{Args: []string{"EVAL", script, "0"}, Compare: reply.Exact})
	}
}

// compareNames checks that scripts have each global and each field of a library.
func (c *client) compareNames(t *testing.T) {
	t.Helper()
	theirs, ours := c.ask(t, "EVAL", `local all = {}
		for name, v in pairs(_G) do
			all[#all + 1] = name
			for field in pairs(type(v) == 'table' and v or {}) do
				all[#all + 1] = name .. '.' .. field
			end
		end
		return all`, "0")
	for _, name := range theirs.Strings() {
		internal := strings.HasSuffix(name, "__err__handler")
		credits := name == "cmsgpack._COPYRIGHT" || name == "cmsgpack._DESCRIPTION"
		if !internal && !credits && !slices.Contains(ours.Strings(), name) {
			t.Errorf("scripts lack %s", name)
		}
	}
}

// wouldWait lists what Redis lets scripts call and we do not: see docs/divergence.md.
const wouldWait = `migrate restore-asking cluster|addslots cluster|addslotsrange cluster|bumpepoch
	cluster|delslots cluster|delslotsrange cluster|failover cluster|flushslots cluster|forget
	cluster|meet cluster|migration cluster|replicate cluster|saveconfig cluster|set-config-epoch
	cluster|setslot`

// compareAllowed has a script call each of our commands, with as few arguments as it takes.
func (c *client) compareAllowed(t *testing.T) {
	t.Helper()
	const script = "local r = redis.pcall(unpack(ARGV)) return type(r) == 'table' and r.err or 'ran'"
	known, names := c.ask(t, "COMMAND", "LIST")
	for _, name := range names.Strings() {
		_, info := c.ask(t, "COMMAND", "INFO", name)
		arity, _ := strconv.Atoi(info.Elems[0].Elems[1].Text)
		if len(info.Elems[0].Elems[9].Elems) > 0 && arity != -1 {
			continue // a container
		}
		args := strings.Split(name, "|")
		for len(args) < max(arity, -arity) {
			args = append(args, "x")
		}
		theirs, ours := c.ask(t, append([]string{"EVAL", script, "0"}, args...)...)
		const forbidden, waits = "not allowed from script", "scripts cannot call"
		switch {
		case strings.Contains(ours.Text, "from script") && !strings.Contains(ours.Text, forbidden),
			strings.Contains(ours.Text, "internal error"), strings.Contains(ours.Text, "not answered"):
			t.Errorf("%s: %s", name, ours.Text)
		case !slices.Contains(known.Strings(), name):
		case strings.Contains(theirs.Text, forbidden) != strings.Contains(ours.Text, forbidden),
			slices.Contains(strings.Fields(wouldWait), name) != strings.Contains(ours.Text, waits):
			t.Errorf("%s\nredis %s\nours  %s", name, theirs.Text, ours.Text)
		}
	}
}
