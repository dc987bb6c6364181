package server

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// HOTKEYS finds the keys with the most traffic, counts it exactly, and stops by itself.
func TestHotKeys(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		c.want("*0|$-1|+OK|", "HOTKEYS GET", "HOTKEYS STOP", "HOTKEYS RESET")
		c.do("SET before 1")
		c.want("+OK|-ERR hotkey tracking session already in progress|"+
			"-ERR hotkey tracking session in progress, stop tracking first|",
			"HOTKEYS START METRICS 2 NET CPU COUNT 2 DURATION 60", "HOTKEYS START METRICS 1 CPU",
			"HOTKEYS RESET")
		c.do("SET a "+strings.Repeat("x", 500), "GET a", "SET b 1",
			"MSET {b}c 1 {b}d "+strings.Repeat("y", 100), "PING", "MULTI", "GET a", "EXEC")
		got := c.do("HOTKEYS GET")
		get := len("GET a\r\n$500\r\n\r\n") + 500
		want := fmt.Sprintf("|$12|by-net-bytes|*4|$1|a|:%d|$4|{b}c|:%d|",
			len("SET a \r\n+OK\r\n")+500+2*get, (len("MSET {b}c 1 {b}d \r\n+OK\r\n")+100)/2)
		const begin = "*1|*24|$15|tracking-active|:1|$12|sample-ratio|:1|" +
			"$14|selected-slots|*1|*2|:0|:16383|"
		if !strings.HasPrefix(got, begin) || !strings.HasSuffix(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
		time.Sleep(time.Hour)
		if got := c.do("SET late 1", "HOTKEYS GET"); !strings.Contains(got, "|tracking-active|:0|") ||
			!strings.Contains(got, "|collection-duration-ms|:60000|") || strings.Contains(got, "late") {
			t.Errorf("after its time: %s", got)
		}
		c.want("$-1|+OK|*0|", "HOTKEYS STOP", "HOTKEYS RESET", "HOTKEYS GET")
	})
}

func TestHotKeysInSlots(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c, slot := f.dial(), slotmap.KeySlot([]byte("a"))
		c.want("+OK|", fmt.Sprintf("HOTKEYS START METRICS 1 NET SLOTS 2 %d %d", slot+1, slot))
		c.do("SET a 1", "SET b 1")
		got := c.do("HOTKEYS GET")
		if !strings.Contains(got, fmt.Sprintf("|selected-slots|*1|*2|:%d|:%d|", slot, slot+1)) ||
			!strings.Contains(got, "|net-bytes-all-commands-selected-slots|:14|") ||
			!strings.Contains(got, "|net-bytes-all-commands-all-slots|:28|") ||
			!strings.HasSuffix(got, "|by-net-bytes|*2|$1|a|:14|") {
			t.Errorf("got %s", got)
		}
	})
}

// hotRate is one key in Valkey's reply to HOTKEYS GET.
func hotRate(key string, database, qps int) string {
	return fmt.Sprintf("*6|$3|key|$%d|%s|$2|db|:%d|$3|qps|:%d|", len(key), key, database, qps)
}

// With hotkeys-top-k, GET shows how often keys were used in the last complete window. The clock is
// that of the bubble: each sleep ends a window.
func TestHotKeysByDirective(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		window := func(samples, millis int64) {
			t.Helper()
			got := f.server.history.Hot.LastWindow()
			if got.Samples != samples || got.Length.Milliseconds() != millis {
				t.Errorf("got %v, want %d samples in %d ms", got, samples, millis)
			}
		}
		c.do("SET a 1", "GET a", "MGET a a a {a}b", "OBJECT ENCODING a", "SPUBLISH a x",
			"PING", "MULTI", "SELECT 3", "GET a", "GET a", "GET a", "GET a", "EXEC")
		c.want("*0|", "HOTKEYS GET")
		window(0, 0)
		time.Sleep(3 * time.Second)
		c.do("GET c", "GET c")
		c.want("*2|"+hotRate("a", 0, 3)+hotRate("a", 3, 2), "HOTKEYS GET")
		window(11, 2000)
		time.Sleep(time.Second)
		c.want("*1|"+hotRate("c", 3, 1), "HOTKEYS GET")

		c.do("GET lost", "GET lost")
		f.set("hotkeys-window-seconds", "1") // keeps the complete window, and not the open one
		c.want("*1|"+hotRate("c", 3, 1), "HOTKEYS GET")
		c.do("GET d")
		time.Sleep(time.Second)
		c.want("*1|"+hotRate("d", 3, 1), "HOTKEYS GET")

		c.do("GET old")
		time.Sleep(2 * time.Second)
		c.want("*0|", "HOTKEYS GET")
		window(0, 1000)

		c.do("GET e")
		time.Sleep(time.Second)
		c.do("GET e")
		c.want("+OK|*0|", "HOTKEYS RESET", "HOTKEYS GET")
		time.Sleep(time.Second)
		c.want("*0|", "HOTKEYS GET")
	}, "--hotkeys-top-k", "2", "--hotkeys-sampling-percentage", "100",
		"--hotkeys-window-seconds", "2")
}

func TestHotKeysInInfo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDesk(t)
		d.want("CONFIG SET hotkeys-top-k 1 hotkeys-sampling-percentage 100", "+OK|")
		get := [][]byte{[]byte("get"), []byte("k")}
		d.server.history.Hot.Count(d.server.table.Lookup(get[0]), get, 0)
		time.Sleep(time.Second) // the window ends
		const want = "|# Hotkeys|hotkeys_last_window_samples:1|hotkeys_last_window_duration_ms:1000|"
		if got := d.ask("INFO", "hotkeys"); !strings.Contains(got, want) {
			t.Errorf("got %s", got)
		}
	})
}

// The directive says which form of HOTKEYS there is.
func TestHotKeysHasOneFormAtATime(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		c.want("+OK|", "HOTKEYS START METRICS 1 NET")
		f.set("hotkeys-sampling-percentage", "100")
		f.set("hotkeys-top-k", "5")
		c.want("*0|-ERR hotkey tracking session already in progress|$-1|",
			"HOTKEYS GET", "HOTKEYS START METRICS 1 NET", "HOTKEYS STOP")
		c.do("GET a")
		time.Sleep(time.Second)
		c.want("*1|"+hotRate("a", 0, 1), "HOTKEYS GET")
		f.set("hotkeys-top-k", "0")
		if f.server.history.Hot.Active() {
			t.Error("commands are still counted")
		}
		c.want("*0|+OK|+OK|", "HOTKEYS GET", "HOTKEYS START METRICS 1 NET", "HOTKEYS STOP")
	})
}
