package workload

import (
	"context"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/resp/client"
)

const (
	listenLimit = 3 * time.Second        // over one connection; the next one goes to another node
	listenPause = 100 * time.Millisecond // between two connections
)

// listener listens at one node after the other, until ctx ends. Every other one listens to a
// channel of a shard, and the rest to all channels of the workload. Half of each use the standalone
// ports, if there are any. The history has an operation for each channel and connection.
func (h *History) listener(ctx context.Context, id int) {
	r := rand.New(rand.NewPCG(h.Seed, uint64(id)))
	dial, addrs := h.Dial, h.Addrs
	if h.Standalone != nil && id%4 >= 2 {
		dial, addrs = h.Standalone.Dial, h.Standalone.Addrs
	}
	for ctx.Err() == nil {
		node, channels := addrs[r.IntN(len(addrs))], h.Workload.channels()
		subscribe := []string{"PSUBSCRIBE", h.Workload.prefix + h.Workload.Name + ":*"}
		if id%2 == 1 {
			channels = channels[r.IntN(len(channels)):][:1]
			subscribe = []string{"SSUBSCRIBE", channels[0]}
		}
		if addr, moved := client.Moved(h.listen(ctx, id, dial, node, subscribe, channels)); moved {
			h.listen(ctx, id, dial, addr, subscribe, channels)
		}
		select {
		case <-ctx.Done():
		case <-time.After(listenPause):
		}
	}
}

// channels returns the names of the keys that are in use.
func (w *Workload) channels() (names []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, keys := range w.keys {
		names = append(names, keys[0].name)
	}
	return names
}

// listen notes what comes over one connection, and returns the answer to its subscription.
func (h *History) listen(ctx context.Context, id int, dial client.Dial, node string,
	subscribe, channels []string) client.Reply {
	conn, err := client.Open(ctx, dial, node, h.Timeout)
	if err != nil {
		return client.Reply{Outcome: client.Failed, Err: err}
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, conn.Close)()
	r := conn.Do(subscribe...)
	if r.Outcome != client.Done {
		return r
	}
	began := time.Since(h.Began)
	heard, whole := h.hear(conn)
	for _, channel := range channels {
		s := check.Step{Do: check.Hear, Key: channel, Values: heard[channel],
			Sharded: subscribe[0] == "SSUBSCRIBE"}
		if whole {
			s.Millis = int(listenLimit.Milliseconds())
		}
		h.note(check.Op{Client: id, Node: node, Began: began, Ended: time.Since(h.Began),
			Steps: []check.Step{s}}, nil)
	}
	return r
}

// hear reads messages, and sends PING after listenLimit. What the node had by then comes before the
// answer. whole reports whether the answer came, and also that to a second PING, which shows that
// the subscription had not just ended.
func (h *History) hear(conn *client.Conn) (heard map[string][]int, whole bool) {
	heard = make(map[string][]int)
	defer time.AfterFunc(listenLimit, conn.SendPing).Stop()
	for answered := false; ; {
		switch words := conn.Next(listenLimit + h.Timeout).Value.Array(); {
		case len(words) < 2 || words[0].String() == "sunsubscribe": // broken, or the slot has left
			return heard, false
		case words[0].String() != "pong":
			channel := words[len(words)-2].String()
			n, _ := strconv.Atoi(words[len(words)-1].String()) // 0 is sent by nobody
			heard[channel] = append(heard[channel], n)
		case answered:
			return heard, true
		default:
			answered = true
			conn.SendPing()
		}
	}
}
