package replica

import (
	"bufio"
	"bytes"
	"errors"
	"math/rand/v2"
	"reflect"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/resp/long"
)

// randomRequest is a request as leaders send them, large entries included.
func randomRequest(rng *rand.Rand) *raft.AppendEntriesRequest {
	part := func(limit int) []byte {
		b := make([]byte, rng.IntN(limit))
		for i := range b {
			b[i] = byte(rng.Uint32())
		}
		if len(b) == 0 {
			return nil
		}
		return b
	}
	r := &raft.AppendEntriesRequest{
		ProtocolVersion: 3, ID: part(40), Addr: part(40),
		Term: rng.Uint64() >> rng.IntN(64), PrevLogEntry: rng.Uint64() >> rng.IntN(64),
		PrevLogTerm: rng.Uint64() >> rng.IntN(64), LeaderCommitIndex: rng.Uint64() >> rng.IntN(64),
	}
	for range rng.IntN(100) {
		e := &raft.Log{
			Index: rng.Uint64(), Term: rng.Uint64(), Type: raft.LogType(rng.IntN(6)),
			Data: part(100), Extensions: part(2),
		}
		if rng.IntN(2) == 0 {
			e.AppendedAt = time.Unix(0, rng.Int64())
		}
		r.Entries = append(r.Entries, e)
	}
	if rng.IntN(100) == 0 {
		large := bytes.Repeat([]byte{'l'}, 1<<20+rng.IntN(1<<20))
		r.Entries = slices.Insert(r.Entries, len(r.Entries)/2, &raft.Log{Index: 1, Data: large})
	}
	return r
}

// A large entry is sent without a copy, and received with one.
func TestLargeEntryOnTheWire(t *testing.T) {
	const size = 8 << 20
	req := &raft.AppendEntriesRequest{Entries: []*raft.Log{{Data: make([]byte, size)}}}
	in := bufio.NewReader(bytes.NewReader(appendRequest(nil, req)))
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	encodeRequest(new(long.Parts), req)
	_, err := readRequest(in)
	runtime.ReadMemStats(&after)
	if n := after.TotalAlloc - before.TotalAlloc; err != nil || n > size*3/2 {
		t.Errorf("%d bytes were allocated for an entry of %d: %v", n, size, err)
	}
}

func TestRequestsOnTheWire(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	for range 500 {
		want := randomRequest(rng)
		b := appendRequest(nil, want)
		got, err := readRequest(bufio.NewReader(bytes.NewReader(b)))
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("%v\n%+v\n%+v", err, got, want)
		}
		if _, err := readRequest(bufio.NewReader(bytes.NewReader(b[:rng.IntN(len(b))]))); err == nil {
			t.Fatal("a request that is cut off is taken for whole")
		}
	}
}

func TestAnswersOnTheWire(t *testing.T) {
	for _, want := range []raft.RPCResponse{
		{Response: &raft.AppendEntriesResponse{Term: 1 << 40, LastLog: 7, Success: true}},
		{Response: &raft.AppendEntriesResponse{NoRetryBackoff: true}},
		{Response: &raft.AppendEntriesResponse{Term: 3}, Error: errors.New("no")},
		{Error: errFailed},
	} {
		got := raft.AppendEntriesResponse{Success: true, Term: 99, LastLog: 99}
		in := bufio.NewReader(bytes.NewReader(appendAnswer(nil, want)))
		refused, err := readAnswer(in, &got)
		if err != nil || (refused == nil) != (want.Error == nil) ||
			refused != nil && refused.Error() != want.Error.Error() {
			t.Errorf("%+v: %v, %v", want, refused, err)
		}
		expected, _ := want.Response.(*raft.AppendEntriesResponse)
		if expected == nil {
			expected = new(raft.AppendEntriesResponse)
		}
		expected.RPCHeader = got.RPCHeader
		if !reflect.DeepEqual(got, *expected) {
			t.Errorf("%+v became %+v", expected, got)
		}
	}
}

// FuzzRequest: whatever a peer sends ends in a request or an error.
func FuzzRequest(f *testing.F) {
	f.Add(appendRequest(nil, randomRequest(rand.New(rand.NewPCG(2, 2)))))
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, err := readRequest(bufio.NewReader(bytes.NewReader(b))); err == nil {
			again, err := readRequest(bufio.NewReader(bytes.NewReader(appendRequest(nil, r))))
			if err != nil || !reflect.DeepEqual(again, r) {
				t.Errorf("%v\n%+v\n%+v", err, again, r)
			}
		}
	})
}

// A peer from which no answer comes is given up when that is due, also if the connection was in use
// just before, and quiet for long before that.
func TestPipelineGivesUp(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		id := raft.ServerID(g.others(l)[0].options.ID)
		p, err := l.transport.AppendEntriesPipeline(id, raft.ServerAddress(id))
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		ask := func() (took time.Duration, err error) {
			began := time.Now()
			req := &raft.AppendEntriesRequest{
				RPCHeader: header(), Term: l.Term(), PrevLogEntry: 1, PrevLogTerm: 1,
			}
			if _, err := p.AppendEntries(req, new(raft.AppendEntriesResponse)); err != nil {
				return 0, err
			}
			f := <-p.Consumer()
			return time.Since(began), f.Error()
		}
		limit := l.Replica.options.rpcLimit()
		for _, pause := range []time.Duration{0, limit / 3, limit, 5 * limit} {
			time.Sleep(pause)
			if took, err := ask(); err != nil || took > limit/2 {
				t.Fatalf("after a pause of %v: %v, %v", pause, took, err)
			}
		}
		g.net.Cut(l.name, g.others(l)[0].name)
		defer g.net.Heal(l.name, g.others(l)[0].name)
		if took, err := ask(); err == nil || took < limit || took > limit+limit/10 {
			t.Errorf("given up after %v: %v", took, err)
		}
	})
}

// sendWithoutReader sends entries in a pipeline to a member that refuses them, and listens to the
// answers as the library does: up to the first that is no success. It returns how many could be
// sent.
func sendWithoutReader(t *testing.T, h hazards) (sent int) {
	const requests = 10
	inBubbleExposed(t, "a b c", h, func(t *testing.T, g *trio) {
		l := g.leader()
		f := g.others(l)[0]
		f.Fail(errors.New("of a test"))
		<-f.Failed()
		id := raft.ServerID(f.options.ID)
		p, err := l.transport.AppendEntriesPipeline(id, raft.ServerAddress(id))
		if err != nil {
			t.Fatal(err)
		}
		sends := make(chan struct{}, requests)
		done := make(chan struct{})
		go func() {
			defer close(done)
			for range requests {
				req := &raft.AppendEntriesRequest{
					RPCHeader: l.header(),
					Term:      l.Term(), PrevLogEntry: 1, PrevLogTerm: 1,
				}
				if _, err := p.AppendEntries(req, new(raft.AppendEntriesResponse)); err != nil {
					return
				}
				sends <- struct{}{}
			}
		}()
		if first := <-p.Consumer(); first.Error() == nil && first.Response().Success {
			t.Fatal("the member takes entries")
		}
		time.Sleep(time.Minute) // virtual time: whoever waits still waits for ever
		sent = len(sends)
		_ = p.Close()
		<-done
	})
	return sent
}

// A sender of a pipeline whose answers nobody takes any more does not wait for ever.
func TestAnswersNobodyTakes(t *testing.T) {
	if sent := sendWithoutReader(t, 0); sent != 10 {
		t.Errorf("%d of 10 requests were sent", sent)
	}
}

func TestDrainingOfPipelinesIsNeeded(t *testing.T) {
	if sent := sendWithoutReader(t, hazardLostAnswers); sent == 10 {
		t.Error("all requests were sent: the test shows nothing")
	}
}
