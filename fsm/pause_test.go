package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/slotmap"
)

// pause applies a tick that carries a Pause.
func (r *rig) pause(fence uint64, on bool) {
	r.t.Helper()
	h := r.header()
	h.Level = slotmap.NewestLevel
	r.apply(EncodeTick(h, TickBody{Pause: Pause{Fence: fence, On: on}}))
}

func (r *rig) expectView(line, want string) {
	r.t.Helper()
	got, result := r.view(line, r.now+5000)
	if r.expect(got, want); result != Served {
		r.t.Fatalf("%s: result %d", line, result)
	}
}

func TestNothingExpiresInAPause(t *testing.T) {
	r := newRig(t)
	r.pause(1, true)
	r.run("SET k 1 PX 100", "HSET h f v", "HPEXPIRE h 100 FIELDS 1 f", "SET left 1 PX 100")
	r.now = 9000
	r.apply(EncodeTick(r.header(), TickBody{}))
	r.m = restored(t, r.m)
	if at, ok := r.m.NextExpiry(); ok {
		t.Errorf("a tick is due at %d", at)
	}
	r.expectView("GET k", "$1 1 ")
	r.expectView("PEXPIRETIME k", ":1100 ")
	r.expectView("PTTL k", ":0 ")
	r.expectView("HLEN h", ":1 ")
	r.expectView("HGET h f", "$1 v ")
	watch := r.m.WatchKey(0, []byte("k"), r.now)
	r.expect(r.do(r.exec([]Watch{watch}, "INCR k")), "*1 :2 ")
	r.expect(r.run("PEXPIRE k 500", "PEXPIRETIME k"), ":1 :9500 ")

	r.pause(2, false)
	r.expect(r.run("GET k", "EXISTS h", "EXISTS left"), "$1 2 :0 :0 ")
	if r.m.Keys() != 1 {
		t.Errorf("%d keys are left", r.m.Keys())
	}
}

func TestPastTimesAreStoredInAPause(t *testing.T) {
	r := newRig(t)
	r.pause(1, true)
	for _, line := range []string{"PEXPIREAT k 7", "SET k 1 PXAT 7", "GETEX k PXAT 7",
		"INCREX k PXAT 7", "MSETEX 1 k 1 PXAT 7"} {
		r.run("SET k 1", line)
		r.expectView("PEXPIRETIME k", ":7 ")
	}
	for _, line := range []string{"HPEXPIREAT h 7 FIELDS 1 f", "HGETEX h PXAT 7 FIELDS 1 f",
		"HSETEX h PXAT 7 FIELDS 1 f v"} {
		r.run("HSET h f v", line)
		r.expectView("HPEXPIRETIME h FIELDS 1 f", "*1 :7 ")
	}
	dump := request(r.op("DUMP h"))
	r.m.View(&dump.Ops[0], dump.W, r.now)
	_, payload, _ := strings.Cut(string(dump.W.Bytes()), "\r\n")
	restore := r.op("RESTORE copy 8 payload ABSTTL")
	restore.Args[3] = []byte(strings.TrimSuffix(payload, "\r\n"))
	r.expect(r.do(restore), "+OK ")
	r.expectView("PEXPIRETIME copy", ":8 ")
	r.expectView("HPEXPIRETIME copy FIELDS 1 f", "*1 :7 ")

	for _, line := range []string{"EXPIRE h 0", "PEXPIRE h -1", "PEXPIREAT h 0",
		"HEXPIRE h 0 FIELDS 1 f"} {
		r.run("HSET h f v", line)
		r.expectView("EXISTS h", ":0 ")
	}
}

// A client may have seen that a key has expired, although no tick has deleted it yet.
func TestPauseBringsNoKeyBack(t *testing.T) {
	r := newRig(t)
	var sets []Op
	for i := range TickMaxKeys + 1 {
		sets = append(sets, r.op(fmt.Sprintf("SET k%d 1 PX 5", i)))
	}
	r.do(sets...)
	r.now += 10
	if r.pause(1, true); r.m.Pause().On {
		t.Fatalf("the pause has begun with %d expired keys", r.m.Keys())
	}
	if r.pause(1, true); !r.m.Pause().On || r.m.Keys() != 0 {
		t.Fatalf("%+v, with %d keys", r.m.Pause(), r.m.Keys())
	}
}

func TestOlderMapChangesNoPause(t *testing.T) {
	r := newRig(t)
	for _, step := range []struct {
		fence    uint64
		on, want bool
	}{{5, true, true}, {4, false, true}, {7, true, true}, {6, false, true}, {8, false, false},
		{7, true, false}} {
		if r.pause(step.fence, step.on); r.m.Pause().On != step.want {
			t.Fatalf("after %+v: %+v", step, r.m.Pause())
		}
		r.m = restored(t, r.m)
	}
}
