package measure

import (
	"bytes"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

func TestHotKeysOptions(t *testing.T) {
	source := &Source{History: &History{}, Owned: func() []slotmap.Range {
		return []slotmap.Range{{Start: 0, End: 99}}
	}}
	for options, text := range map[string]string{
		"":                                  errHotMetrics,
		"COUNT 1":                           errHotMetrics,
		"METRICS 3 CPU":                     errHotNumber,
		"METRICS 2 CPU":                     errHotMismatch,
		"METRICS 2 CPU CPU":                 fmt.Sprintf(errHotTwiceF, "CPU"),
		"METRICS 1 RAM":                     errHotNone,
		"METRICS 1 CPU COUNT 65":            errHotCount,
		"METRICS 1 CPU DURATION -1":         errHotDuration,
		"METRICS 1 CPU SAMPLE 0":            errHotSample,
		"METRICS 1 CPU SLOTS 0 1":           errHotSlots,
		"METRICS 1 CPU SLOTS 2 1":           errHotSlotsFew,
		"METRICS 1 CPU SLOTS 1 x":           errHotSlot,
		"METRICS 1 CPU SLOTS 2 7 7":         errHotSlotTwo,
		"METRICS 1 CPU SLOTS 1 100":         fmt.Sprintf(errHotForeignF, 100),
		"METRICS 1 CPU COUNT":               "ERR syntax error",
		"METRICS 1 CPU SLOTS 1 7 SLOTS 1 7": errHotSlotsTwo,
	} {
		var w resp.Writer
		args := bytes.Fields([]byte("HOTKEYS START " + options))
		hotKeysStart(source, args, &w)
		if got := string(w.Bytes()); got != "-"+text+"\r\n" {
			t.Errorf("START %s: %q", options, got)
		}
	}
}

func TestHotKeysResultStaysAfterStop(t *testing.T) {
	source := &Source{History: &History{}, Owned: func() []slotmap.Range { return nil }}
	var replies, first, second resp.Writer
	hotKeysStart(source, bytes.Fields([]byte("HOTKEYS START METRICS 1 CPU")), &replies)
	hotKeysStop(source, nil, &replies)
	hotKeysGet(source, nil, &first)
	for began := readClocks(); readClocks().user-began.user < 2*time.Millisecond; {
		continue // takes processor time
	}
	hotKeysGet(source, nil, &second)
	if string(replies.Bytes()) != "+OK\r\n+OK\r\n" || !bytes.Equal(first.Bytes(), second.Bytes()) {
		t.Errorf("%q, then\n%q and\n%q", replies.Bytes(), first.Bytes(), second.Bytes())
	}
}

// Where there are very many keys the costliest stay.
func TestHotKeysOfVeryMany(t *testing.T) {
	a := &accounts{costs: map[string]int64{}}
	for i := range 5 * maxAccounts {
		a.add(fmt.Append(nil, i), 1)
		a.add([]byte("hot"), 2)
	}
	got := a.costliest()
	if got[0] != "hot" || a.costs["hot"] != 10*maxAccounts || len(got) > maxAccounts {
		t.Errorf("%s of %d has cost %d", got[0], len(got), a.costs[got[0]])
	}
}

// Where one command of ten is counted, each sample stands for ten uses.
func TestHotKeysAreSampled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table, err := command.NewTable(command.Specs())
		if err != nil {
			t.Fatal(err)
		}
		var h HotKeys
		h.Configure(HotOptions{Top: 1, Percent: 10, Window: time.Second})
		get := bytes.Fields([]byte("get k"))
		for range 100_000 {
			h.Count(table.Lookup(get[0]), get, 0)
		}
		time.Sleep(time.Second)
		samples := h.LastWindow().Samples
		if samples < 8000 || samples > 12_000 { // more than 20 standard deviations
			t.Errorf("%d samples", samples)
		}
		var w resp.Writer
		h.rates().write(&w)
		if !bytes.HasSuffix(w.Bytes(), fmt.Appendf(nil, "qps\r\n:%d\r\n", 10*samples)) {
			t.Errorf("%q of %d samples", w.Bytes(), samples)
		}
	})
}
