package fsm

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/slotmap"
)

// full returns a machine with keys of 16 bytes and values of 32.
func full(b testing.TB, keys int) *rig {
	r := newRig(b)
	for i := range keys {
		key := fmt.Appendf(nil, "key:%012d", i)
		r.m.keys.Slot(slotmap.KeySlot(key)).In(0).PutString(key, make([]byte, 32), 0)
	}
	return r
}

func BenchmarkSnapshot(b *testing.B) {
	const keys = 1_000_000
	r := full(b, keys)
	var file bytes.Buffer
	freeze := func() *Frozen { return r.m.Freeze() }
	b.Run("freeze", func(b *testing.B) {
		for b.Loop() {
			freeze().Release()
		}
	})
	b.Run("write", func(b *testing.B) {
		for b.Loop() {
			f := freeze()
			n, _ := f.WriteTo(io.Discard)
			b.SetBytes(n)
			f.Release()
		}
	})
	f := freeze()
	_, _ = f.WriteTo(&file)
	f.Release()
	b.ReportMetric(float64(file.Len())/keys, "bytes/key")
	b.Run("load", func(b *testing.B) {
		b.SetBytes(int64(file.Len()))
		for b.Loop() {
			if _, err := Load(bytes.NewReader(file.Bytes()), Options{Table: r.table}); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("check", func(b *testing.B) {
		b.SetBytes(int64(file.Len()))
		for b.Loop() {
			if err := CheckSnapshot(bytes.NewReader(file.Bytes())); err != nil {
				b.Fatal(err)
			}
		}
	})
}

// BenchmarkFamilies applies entries of fifty commands, as a busy group has them. It shows which
// family takes more of the state machine's time than others.
func BenchmarkFamilies(b *testing.B) {
	const batch = 50
	for _, tc := range []struct{ fill, command string }{
		{"", "SET key:%06d xxx"}, {"", "INCR counter"}, {"", "HSET hash field:%06d xxx"},
		{"", "SADD set element:%06d"}, {"SADD set element:%06d", "SPOP set"},
		{"", "ZADD zset %d element:%[1]d"}, {"ZADD zset %d element:%[1]d", "ZPOPMIN zset"},
		{"", "LPUSH list xxx"}, {"LPUSH list xxx", "RPOP list"}, {"", "XADD stream * field %d"},
		{"", "PFADD log element:%06d"}, {"", "GEOADD places 10 20 %d"},
	} {
		name, _, _ := strings.Cut(tc.command, " ")
		b.Run(name, func(b *testing.B) {
			r, n := newRig(b), 0
			entry := func(format string) []byte {
				var ops []Op
				for range batch {
					line := format
					if strings.Contains(format, "%") {
						line = fmt.Sprintf(format, n*7919%1_000_000)
					}
					ops = append(ops, r.op(line))
					n++
				}
				return encode(r.header(), request(ops...))
			}
			if tc.fill != "" {
				for range b.N + 1 {
					r.apply(entry(tc.fill))
				}
			}
			entries := make([][]byte, b.N)
			for i := range entries {
				entries[i] = entry(tc.command)
			}
			r.log = nil
			b.ResetTimer()
			for _, e := range entries {
				r.apply(e)
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*batch), "ns/command")
		})
	}
}
