package command_test

import (
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/slotmap"
)

// The lag leaves out what was trimmed or deleted before the group read it. The count of entries
// read is part of the state, so an entry of level 2 must change it as release 0.2.0 does.
func TestLagAfterTrimAndDelete(t *testing.T) {
	reads := map[slotmap.Level]string{slotmap.LevelSecond: "4", slotmap.LevelThird: "8"}
	for level, read := range reads {
		e := newExecutor(t, 2, wallClock)
		e.level = level
		do := func(line string) string { return string(e.do(strings.Fields(line)...)) }
		shows := func(key, field, want string) {
			t.Helper()
			if got := do("XINFO GROUPS " + key); !strings.Contains(got, field+"\r\n:"+want+"\r\n") {
				t.Errorf("level %d: %s of %s is not %s: %q", level, field, key, want, got)
			}
		}
		for _, key := range []string{"trimmed", "deleted"} {
			for range 8 {
				do("XADD " + key + " 1-* f v")
			}
			do("XGROUP CREATE " + key + " g 0")
			do("XREADGROUP GROUP g c COUNT 2 STREAMS " + key + " >")
		}
		do("XTRIM trimmed MAXLEN 2")
		shows("trimmed", "lag", "2")
		do("XDEL deleted 1-0 1-1 1-2")
		shows("deleted", "lag", "5")
		do("XREADGROUP GROUP g c STREAMS trimmed >")
		shows("trimmed", "entries-read", read)
		if level == slotmap.LevelThird {
			shows("trimmed", "lag", "0")
		}
	}
}

// Consumers are those of Redis 7.4 from level 3 on. Entries of level 2 leave the state that release
// 0.2.0 has, in which the active time is the seen time.
func TestConsumersByLevel(t *testing.T) {
	for level, want := range map[slotmap.Level]string{
		slotmap.LevelSecond: "got 1 2 2 noack 0 8 8",
		slotmap.LevelThird:  "auto 0 3 -1 claim 0 4 -1 got 1 1 7 noack 0 8 -1 vain 0 5 -1",
	} {
		now := int64(1000)
		e := newExecutor(t, 2, func() int64 { return now })
		e.level = level
		do := func(line string) []byte { return e.do(strings.Fields(line)...) }
		consumers := func(key string) string {
			var words []string
			for _, c := range mustParse(t, do("XINFO CONSUMERS "+key+" g")).Elems {
				for i := 1; i < len(c.Elems); i += 2 {
					words = append(words, c.Elems[i].Text)
				}
			}
			return strings.Join(words, " ")
		}
		for _, line := range []string{
			"XADD s 1-1 f v", "XADD s 1-2 f v", "XGROUP CREATE s g 0",
			"XREADGROUP GROUP g noack COUNT 1 NOACK STREAMS s >", "XREADGROUP GROUP g got STREAMS s >",
			"XGROUP CREATE s h 0 ENTRIESREAD 9", "XREADGROUP GROUP g vain STREAMS s >",
			"XCLAIM s g claim 99 1-2", "XAUTOCLAIM s g auto 99 0",
			"XREADGROUP GROUP g got STREAMS s 0", "XREADGROUP GROUP g got STREAMS s >",
		} {
			do(line)
			now++
		}
		if got := consumers("s"); got != want {
			t.Errorf("level %d: %s, want %s", level, got, want)
		}
		payload := mustParse(t, do("DUMP s")).Text
		e.do("RESTORE", "copy", "0", payload)
		if got := consumers("copy"); got != want {
			t.Errorf("level %d, restored: %s, want %s", level, got, want)
		}
		third := level == slotmap.LevelThird
		do("XDEL s 1-2")
		if got := string(do("XSETID s 1-1")); (got[0] == '-') != third {
			t.Errorf("level %d: XSETID below a deleted entry: %q", level, got)
		}
		if got := string(do("XINFO GROUPS s")); strings.Contains(got, "read\r\n:9") == third {
			t.Errorf("level %d: ENTRIESREAD of more than were added: %q", level, got)
		}
		old := newExecutor(t, 2, wallClock)
		old.level = slotmap.LevelSecond
		if got := string(old.do("RESTORE", "s", "0", payload)); (got[0] == '-') != third {
			t.Errorf("a payload of level %d at level 2: %q", level, got)
		}
	}
}
