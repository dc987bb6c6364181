package fsm

import (
	"runtime"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/lua"
)

// A runner must not keep the last command that a script has called, nor the script's state.
func TestRunnerKeepsNothingOfAScript(t *testing.T) {
	alive := func() int {
		var m runtime.MemStats
		runtime.GC()
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	table, err := command.NewTable(command.Specs(), lua.Specs(lua.NewEngine(nil, nil)))
	if err != nil {
		t.Fatal(err)
	}
	r := newRigWith(t, table)
	before := alive()
	const script = "local v = ('x'):rep(2e8) local function f(n) if n > 0 then f(n - 1) end " +
		"return v end f(9) return redis.call('EXISTS', 'k')"
	req := request(opOf(table, [][]byte{[]byte("EVAL"), []byte(script), []byte("0")}))
	h := r.header()
	r.m.Evaluate(h, []*Request{req}, nil)
	r.apply(encode(h, req), req)
	if got := reply(req); !strings.HasPrefix(got, ":0") {
		t.Fatal(got)
	}
	r.run("SET k v")
	if kept := alive() - before; kept > 20<<20 {
		t.Errorf("%d MB are kept", kept>>20)
	}
	runtime.KeepAlive(r)
}

// All members apply a script's writes at the same time, so their number must not cost memory.
func TestManyWritesOfAScriptTakeLittleMemory(t *testing.T) {
	r := newRig(t)
	script := strings.Repeat("DEL k;", 100_000) + "INCR k"
	req := request(opOf(r.table, [][]byte{[]byte("EVAL"), []byte(script), []byte("0")}))
	h := r.header()
	r.m.Evaluate(h, []*Request{req}, nil)
	entry := encode(h, req, request(r.op("INCR k")))
	if took := allocatedBy(func() { r.apply(entry) }); took > len(entry) {
		t.Errorf("an entry of %d bytes has allocated %d", len(entry), took)
	}
	r.expect(r.run("INCR k"), ":3 ")
}
