package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// namesFrom returns " m<from> … m<to-1>".
func namesFrom(from, to int) string {
	var b strings.Builder
	for i := from; i < to; i++ {
		fmt.Fprint(&b, " m", i)
	}
	return b.String()
}

// A read that ends early is quick, wherever its elements stand. One that does not is complete.
func TestReadsThatEndEarlyAreQuick(t *testing.T) {
	const n = 12_000
	r := newRig(t)
	r.apply(EncodeNewTerm(Header{Level: slotmap.NewestLevel, Now: r.now}))
	r.run("SADD {k}a"+namesFrom(0, n), "SADD {k}b"+namesFrom(n/2, 2*n), "RPUSH l"+namesFrom(0, n))
	r.run("ZINTERSTORE {k}both 2 {k}a {k}b", "ZUNIONSTORE {k}za 2 {k}a {k}both")
	for line, want := range map[string]string{
		"SINTERCARD 2 {k}a {k}b LIMIT 10": ":10\r\n", "ZINTERCARD 2 {k}b {k}za LIMIT 10": ":10\r\n",
		"LPOS l m5": ":5\r\n", "SINTERCARD 2 {k}a {k}b LIMIT 6001": "", "LPOS l none": "",
	} {
		op := r.op(line)
		var w resp.Writer
		if r.m.QuickView(&op, &w, r.now); string(w.Bytes()) != want {
			t.Errorf("%s: %q", line, w.Bytes())
		}
	}
	all, _ := r.view("SINTERCARD 2 {k}a {k}b LIMIT 6001", r.now)
	r.expect(all, ":6000 ")
}

func TestPfaddCopiesNoDenseSketch(t *testing.T) {
	r := newRig(t)
	r.apply(EncodeNewTerm(Header{Level: slotmap.NewestLevel, Now: r.now}))
	r.run("PFADD k" + namesFrom(0, 3000))
	const adds = 100
	size := allocatedBy(func() {
		for i := range adds {
			r.run(fmt.Sprint("PFADD k other", i))
		}
	})
	if size > adds*4000 {
		t.Errorf("PFADD allocates %d bytes", size/adds)
	}
}

// A pipeline of PFADD and PFCOUNT needs no entry for each pair.
func TestCountOfOneSketchJoinsWrites(t *testing.T) {
	r := newRig(t)
	for line, want := range map[string]bool{
		"PFCOUNT a": true, "PFCOUNT a b": false, "GET a": true, "SMEMBERS a": false,
	} {
		if op := r.op(line); op.Spec.JoinsWrites(op.Args) != want {
			t.Errorf("%s: want %v", line, want)
		}
	}
}
