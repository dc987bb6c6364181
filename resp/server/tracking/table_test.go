package tracking

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

func TestTable(t *testing.T) {
	var table Table
	for _, client := range []int64{3, 1, 2, 1} {
		table.Track(client, []byte("a"), 0)
	}
	table.Track(1, []byte("b"), 0)
	if keys, items, _ := table.Sizes(); keys != 2 || items != 4 {
		t.Errorf("%d keys, %d items", keys, items)
	}
	if got := table.Forget([]byte("a"), 2); !slices.Equal(got, []int64{1, 3}) {
		t.Errorf("a was read by %v", got)
	}
	if got := table.Forget([]byte("a"), 0); !slices.Equal(got, []int64{2}) {
		t.Errorf("a was kept for %v", got)
	}
	if got := table.Forget([]byte("a"), 0); got != nil {
		t.Errorf("a was forgotten, and read by %v", got)
	}
	slot := slotmap.KeySlot([]byte("b"))
	if got := table.ForgetSlots(0, slot-1); got != nil {
		t.Errorf("forgotten: %v", got)
	}
	if got := table.ForgetSlots(slot, slot); len(got) != 1 || got[0].Key != "b" {
		t.Errorf("forgotten: %v", got)
	}
	if keys, items, _ := table.Sizes(); keys != 0 || items != 0 {
		t.Errorf("%d keys, %d items are left", keys, items)
	}
}

// What is too much goes, but not what has just been read.
func TestTableLimit(t *testing.T) {
	var table Table
	for i := range byte(100) {
		for _, f := range table.Track(1, []byte{i}, 10) {
			if f.Key == string([]byte{i}) {
				t.Errorf("key %d went at once", i)
			}
		}
	}
	if keys, items, _ := table.Sizes(); keys != 10 || items != 10 {
		t.Errorf("%d keys, %d items", keys, items)
	}
}

// A client that reads keys with long names does not fill the memory with them.
func TestLongNames(t *testing.T) {
	const long, keys = 8 << 20, 40
	var table Table
	name, forgotten := make([]byte, long), 0
	for i := range byte(keys) {
		name[0] = i
		forgotten += len(table.Track(1, name, 1_000_000))
	}
	if left, _, _ := table.Sizes(); left != maxNameBytes/long || left+forgotten != keys {
		t.Errorf("%d keys are left, and %d forgotten", left, forgotten)
	}
	table.Forget(name, 1)
	table.Forget(name, 0)
	table.ForgetSlots(0, slotmap.SlotCount-1)
	if table.bytes != 0 {
		t.Errorf("%d bytes are left of no names", table.bytes)
	}
}

func TestPrefixes(t *testing.T) {
	var table Table
	table.Listen(1, "")
	table.Listen(2, "us")
	table.Listen(3, "user:")
	table.Listen(1, "us")
	want := map[string][]string{"x": {""}, "us": {"", "us"}, "user:1": {"", "us", "user:"}}
	for key, want := range want {
		if got := table.Prefixes([]byte(key)); !slices.Equal(got, want) {
			t.Errorf("%s: %q, want %q", key, got, want)
		}
	}
	if got := table.Listeners("us"); !slices.Equal(got, []int64{1, 2}) {
		t.Errorf("%v listen to us", got)
	}
	table.Unlisten(1, "us")
	table.Unlisten(2, "us")
	table.Unlisten(1, "")
	if got := table.Prefixes([]byte("user:1")); !slices.Equal(got, []string{"user:"}) {
		t.Errorf("%q are left", got)
	}
}

// All who track wait for the table while a client adds its prefixes, and when it goes.
func TestManyPrefixes(t *testing.T) {
	const prefixes = 200_000
	var table Table
	began := time.Now()
	for i := range prefixes {
		table.Listen(1, strconv.Itoa(i))
	}
	for i := range prefixes {
		table.Unlisten(1, strconv.Itoa(i))
	}
	if took := time.Since(began); took > time.Minute {
		t.Errorf("%d prefixes took %v", prefixes, took)
	}
}

// Keys that never change do not keep everybody who has ever read them.
func TestSweep(t *testing.T) {
	var table Table
	const clients = 2 * minSweptItems
	for id := range int64(clients) {
		table.Track(id, []byte("a"), 0)
	}
	table.Track(1, []byte("b"), 0)
	stays := int64(clients - 1)
	table.Sweep(func(id int64) bool { return id != stays })
	if keys, items, _ := table.Sizes(); keys != 1 || items != 1 {
		t.Errorf("%d keys, %d items are left", keys, items)
	}
	if got := table.Forget([]byte("a"), 0); !slices.Equal(got, []int64{stays}) {
		t.Errorf("a was read by %v", got)
	}
}
