package access

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/resp/server/health"
)

// fake is a node that gives prepared answers. Until it has one it is silent.
type fake struct {
	net.Listener
	addr          string
	health, nodes atomic.Pointer[resp.Value]
}

func newFake(t *testing.T) *fake {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	f := &fake{Listener: l, addr: l.Addr().String()}
	go func() {
		for nc, err := l.Accept(); err == nil; nc, err = l.Accept() {
			go f.serve(nc)
		}
	}()
	return f
}

func (f *fake) serve(nc net.Conn) {
	defer nc.Close()
	c := resp.NewConn(nc)
	for v, _, err := c.ReadValue(); err == nil; v, _, err = c.ReadValue() {
		switch words := v.Array(); {
		case f.health.Load() == nil:
		case words[0].String() == "PING":
			_ = c.WriteSimpleString("PONG")
		case words[0].String() == "INFO":
			_ = c.WriteString("redoubt_version:1\r\n")
		case words[1].String() == "NODES":
			_ = c.WriteValue(*f.nodes.Load())
		default:
			_ = c.WriteValue(*f.health.Load())
		}
	}
}

// sees makes the node's survey list these nodes as up, and those as down.
func (f *fake) sees(cluster string, up []*fake, down ...*fake) {
	s := health.Survey{Cluster: cluster}
	for i, n := range append(up, down...) {
		s.Nodes = append(s.Nodes, health.Node{Addr: n.addr, Up: i < len(up)})
	}
	text, _ := json.Marshal(s)
	f.health.Store(new(resp.BytesValue(text)))
}

// isOld makes the node one of release 0.2.0, which knows another node.
func (f *fake) isOld(other *fake) {
	f.nodes.Store(new(resp.StringValue(fmt.Sprintf("a %s@1 master - 0 0 1 connected\n", other.addr))))
	f.health.Store(new(resp.ErrorValue(errors.New("ERR unknown subcommand 'HEALTH'"))))
}

func naming(nodes ...*fake) *Access {
	a := &Access{named: true}
	for _, n := range nodes {
		a.Addrs = append(a.Addrs, n.addr)
	}
	return a
}

func wantView(t *testing.T, a *Access, from *fake, cutOff string) {
	t.Helper()
	if v, err := a.View(t.Context()); err != nil || v.From != from.addr || v.CutOff != cutOff {
		t.Fatalf("from %q, cut off %q, %v; want %s, %q", v.From, v.CutOff, err, from.addr, cutOff)
	}
}

func TestSilentNodesAreNotWaitedFor(t *testing.T) {
	x, y, z := newFake(t), newFake(t), newFake(t)
	z.sees("one", []*fake{x, y, z})
	began := time.Now()
	wantView(t, naming(x, y, z), z, "")
	if took := time.Since(began); took >= surveyTimeout {
		t.Errorf("it took %v", took)
	}
}

func TestNamedNodeGoesAway(t *testing.T) {
	x, y, z := newFake(t), newFake(t), newFake(t)
	x.sees("one", []*fake{x, y, z})
	y.sees("one", []*fake{y, z}, x)
	a := naming(x)
	wantView(t, a, x, "")
	x.sees("its own, since it was removed", []*fake{x})
	wantView(t, a, y, "")
	x.Close()
	wantView(t, a, y, "")
}

func TestNamedNodeIsCutOff(t *testing.T) {
	x, y, z := newFake(t), newFake(t), newFake(t)
	x.sees("one", []*fake{x}, y, z)
	y.sees("one", []*fake{y, z}, x)
	wantView(t, naming(x), y, x.addr)

	y.sees("another, at the address of a dead node", []*fake{y, z})
	wantView(t, naming(x), x, "")
}

func TestNamedNodeIsOld(t *testing.T) {
	x, y := newFake(t), newFake(t)
	x.isOld(y)
	y.isOld(x)
	if _, err := naming(x).Survey(t.Context()); !errors.Is(err, ErrOldRelease) {
		t.Errorf("all are old: %v", err)
	}
	y.sees("one", []*fake{x, y})
	wantView(t, naming(x), y, "")
	y.Close()
	if _, err := naming(x).Survey(t.Context()); errors.Is(err, ErrOldRelease) || !IsSilent(err) {
		t.Errorf("one is being upgraded: %v", err)
	}
}

func TestNamedNodeLoads(t *testing.T) {
	x, y := newFake(t), newFake(t)
	x.isOld(y) // for its list of nodes
	x.health.Store(new(resp.ErrorValue(errors.New("LOADING the dataset"))))
	y.sees("one", []*fake{x, y})
	wantView(t, naming(x), y, "")
}

func TestAnswerIsNoSurvey(t *testing.T) {
	x := newFake(t)
	for _, text := range []string{"", "{}", "null", "[1"} {
		x.health.Store(new(resp.StringValue(text)))
		_, err := naming(x).Survey(t.Context())
		if err == nil || !strings.Contains(err.Error(), "answers CLUSTER HEALTH with") {
			t.Errorf("%q: %v", text, err)
		}
	}
}
