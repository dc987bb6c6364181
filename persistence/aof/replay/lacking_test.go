package replay

import (
	"strings"
	"testing"
)

// Each file begins with the strings a and b, and with j, which a module has written.
const lackingHead = "MSET a 1 b 1|JSON.SET j . 1|"

func TestKeysAreWholeOrLeftOut(t *testing.T) {
	for text, want := range map[string]struct{ keys, leftOut string }{
		"XADD x 1-1 f v|XADD x NOVEL 2-1 f v|XADD x 3-1 f v":           {"0a1 0b1", "j x"},
		"BITOP NOVEL a b|APPEND a x|BITOP OR c a b":                    {"0b1", "a c j"},
		"RENAME j a|COPY a b REPLACE":                                  {"", "a b"},
		"COPY j a DB 1|MOVE j 2|SET j 2":                               {"0a1 0b1 0j2", "a j"},
		"SWAPDB 0 1|SET j 2|SELECT 1|APPEND j 3":                       {"0j2 1a1 1b1", "j"},
		"ZADD z NOVEL 1 m|ZUNIONSTORE a 1 z|ZPOPMIN z":                 {"0b1", "a j z"},
		"RPUSH l 1 NOVEL|LPOP l 1 NOVEL|RPOPLPUSH l m":                 {"0a1 0b1", "j l m"},
		"RPUSH l 1|SORT l GET * STORE a":                               {"0b1 0l1", "a j"},
		"JSON.MSET k . 1 l . 1|FT.CREATE a|BF.ADD f b":                 {"0a1 0b1", "f j k l"},
		"SET j 2 KEEPTTL":                                              {"0a1 0b1", "j"},
		"SET j 2 XX":                                                   {"0a1 0b1", "j"},
		"BITOP OR j j a":                                               {"0a1 0b1", "j"},
		"DEL j a|INCR j":                                               {"0b1 0j1", ""},
		"FLUSHALL|INCR j":                                              {"0j1", ""},
		"MSET j 2 a 2":                                                 {"0a2 0b1 0j2", ""},
		"BITOP OR j a":                                                 {"0a1 0b1 0j1", ""},
		"JSON.DEL j|SET j 2 NX":                                        {"0a1 0b1 0j2", ""},
		"JSON.DEL j|RENAMENX a j":                                      {"0b1 0j1", ""},
		"JSON.DEL j|SELECT 1|SET j 2|MOVE j 0":                         {"0a1 0b1 0j2", ""},
		`EVAL "redis.call('publish', 'c', redis.call('incr', 'a'))" 0`: {"0a2 0b1", "j"},
	} {
		lines, result, err := load(t, write(t, commands(lackingHead+text)), Options{})
		check(t, err)
		keys, leftOut := inShort(lines), strings.Join(result.LeftOutNames, " ")
		if keys != want.keys || leftOut != want.leftOut || len(result.Notes) > 0 {
			t.Errorf("%s: keys %q, without %q, want %q; %q", text, keys, leftOut, want, result.Notes)
		}
	}
}

// What may have written any key cannot be left out.
func TestUnknownKeysAreRefused(t *testing.T) {
	for _, text := range []string{
		"PUT a 2", "OTHER.SET a 2", "FLUSHALL NOVEL", "XGROUP NOVEL x", "COPY a b NOVEL",
		"CLUSTER NOVEL", "EVALSHA 0123 0", `EVAL "redis.pcall('json.get', 'j')" 0`,
		`EVAL "redis.call('set', 'a', redis.call('exists', 'j'))" 0`,
	} {
		_, _, err := Load(t.Context(), write(t, commands(lackingHead+text)), Options{})
		if err == nil || !strings.Contains(err.Error(), "import an RDB file") {
			t.Errorf("%s: %v", text, err)
		}
	}
}
