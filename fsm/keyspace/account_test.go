package keyspace

import (
	"bytes"
	"fmt"
	"runtime"
	"testing"

	"pgregory.net/rapid"
)

// checkBytes counts everything anew, and looks whether each key has its mark of use.
func (w *world) checkBytes(t *rapid.T) {
	want := int64(BaseBytes)
	scratch := Dict{db: &DB{}}
	for _, db := range w.db.dbs {
		for slot := db.used.next(0); slot >= 0; slot = db.used.next(slot + 1) {
			d := db.dict(slot)
			if d.usage == nil || len(d.usage.marks) != d.Len() {
				t.Fatalf("slot %d has %d keys, and marks of use %v", slot, d.Len(), d.usage)
			}
			before := scratch.db.bytes
			for pos := range d.Len() {
				r := d.dense.At(pos)
				again := boxedRecord([]byte(r.key()), r.value(), r.expire, 0)
				if r.packed() {
					again = packedRecord([]byte(r.key()), r.value().(*String).Bytes(), r.expire, 0)
				}
				scratch.recount(&again, 0)
			}
			if got, want := d.bytes(), scratch.db.bytes-before; got != want {
				t.Fatalf("slot %d counts %d bytes, there are %d", slot, got, want)
			}
		}
	}
	want += scratch.db.bytes
	if got := w.db.Bytes(); got != want {
		t.Fatalf("%d bytes are counted, there are %d", got, want)
	}
}

// Keys that are attached are counted where they are then, and so are those that are given up.
func TestMovedKeysAreCounted(t *testing.T) {
	all := New()
	all.Track(&Usage{})
	staged := all.Stage()
	for i := range 20 {
		staged.Make(0, 7).PutString(fmt.Append(nil, i), []byte("value"), 0)
	}
	took := staged.Bytes()
	if took <= 0 || all.Bytes() != BaseBytes {
		t.Fatalf("%d bytes are staged, %d are there", took, all.Bytes())
	}
	staged.Attach(7)
	d := all.Slot(7).In(0)
	if staged.Bytes() != 0 || all.Bytes() != BaseBytes+took {
		t.Errorf("%d bytes are staged, %d are there", staged.Bytes(), all.Bytes())
	}
	if d.usage == nil || len(d.usage.marks) != d.Len() {
		t.Errorf("marks of use: %v", d.usage)
	}
	if d.Abandon(); all.Bytes() != BaseBytes {
		t.Errorf("%d bytes are left", all.Bytes())
	}
}

// The account says about what the keys take of the heap.
func TestBytesAreThoseOfTheHeap(t *testing.T) {
	const least, most = 0.8, 1.2
	text := bytes.Repeat([]byte("x"), 5000)
	puts := map[string]func(d *Dict, key []byte){
		"short strings": func(d *Dict, key []byte) { d.PutString(key, text[:30], 0) },
		"long strings":  func(d *Dict, key []byte) { d.PutString(key, text[:1000], 0) },
		"expiring":      func(d *Dict, key []byte) { d.PutString(key, text[:30], 1e12) },
		"hashes": func(d *Dict, key []byte) {
			v := NewHash()
			for i := range 20 {
				v.Set(fmt.Append(nil, "field", i), text[:20])
			}
			d.Put(key, v, 0)
		},
		"lists": func(d *Dict, key []byte) {
			v := NewList()
			for range 20 {
				v.PushBack(text[:20])
			}
			d.Put(key, v, 0)
		},
		"sets": func(d *Dict, key []byte) {
			v := NewSet()
			for i := range 20 {
				v.Add(fmt.Append(nil, "member", i))
			}
			d.Put(key, v, 0)
		},
		"large hashes": func(d *Dict, key []byte) {
			if key[len(key)-1] != '0' || key[len(key)-2] != '0' {
				return
			}
			v := NewHash()
			for i := range 1000 {
				v.Set(fmt.Append(nil, "field", i), text[:20])
			}
			d.Put(key, v, 0)
		},
		"hashes whose fields expire": func(d *Dict, key []byte) {
			v := NewHash()
			for i := range 20 {
				v.Set(fmt.Append(nil, "field", i), text[:20])
				v.SetExpire(fmt.Append(nil, "field", i), 1e12+int64(i))
			}
			d.Put(key, v, 0)
		},
		"streams": func(d *Dict, key []byte) {
			v := NewStream()
			for i := range 20 {
				v.Add(StreamID{uint64(i + 1), 0}, [][]byte{text[:5], text[:20]}, NodeLimits{})
			}
			d.Put(key, v, 0)
		},
		"sorted sets": func(d *Dict, key []byte) {
			v := NewZSet()
			for i := range 20 {
				v.Set(fmt.Append(nil, "member", i), float64(i))
			}
			d.Put(key, v, 0)
		},
		"large sorted sets": func(d *Dict, key []byte) {
			if key[len(key)-1] != '0' || key[len(key)-2] != '0' {
				return
			}
			v := NewZSet()
			for i := range 1000 {
				v.Set(fmt.Append(nil, "member", i), float64(i))
			}
			d.Put(key, v, 0)
		},
	}
	for name, put := range puts {
		all := New()
		before, counted := heapInUse(), all.Bytes()
		for i := range 60_000 {
			put(all.Slot(uint16(i%16384)).In(0), fmt.Appendf(nil, "key:%010d", i))
		}
		took := heapInUse() - before
		if ratio := float64(all.Bytes()-counted) / float64(took); ratio < least || ratio > most {
			t.Errorf("%s take %d bytes, %d are counted", name, took, all.Bytes()-counted)
		}
		runtime.KeepAlive(all)
	}
}

func heapInUse() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
