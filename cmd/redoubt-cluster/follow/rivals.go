package follow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// A master does not know that it has been replaced until somebody tells it: Sentinel some ten
// seconds later, an operator perhaps never. Meanwhile it is quiet and all its stream is applied,
// while clients write to its rival. So the end also asks who else may be the master.
//
// The peers of a standalone master are all servers that were seen as its replicas, or as masters
// before it. One that the master does not hear from is asked. If it is a master, or has another
// master's stream, it is a rival until it is seen as a replica again. If a replica cannot be asked
// it may be one, unless its port is closed and was open before. Rivals are reported and not
// followed: a replica that was promoted looks the same as one that was detached for a test.
//
// In Redis Cluster the claim with the highest epoch wins. The master's replicas and all other
// masters are asked for a higher one. Silent replicas do not count there, since the masters would
// have learnt of their election.

// rivalInterval is how often peers are asked before the end.
const rivalInterval = time.Second

// peer is what is known of one.
type peer struct {
	replica  bool // it was last seen running, and as a replica
	asked    bool
	answered bool // at some time
	rival    bool
}

// peers are those of a standalone master, by their addresses.
type peers struct {
	mu sync.Mutex // guards of
	of map[string]peer
}

func (p *peers) change(addr string, f func(*peer)) peer {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.of == nil {
		p.of = map[string]peer{}
	}
	one := p.of[addr]
	f(&one)
	p.of[addr] = one
	return one
}

func (p *peers) all() map[string]peer {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.of)
}

// note keeps the servers that the master has named.
func (p *peers) note(master *view) {
	p.change(master.addr, func(one *peer) { *one = peer{asked: true, answered: true} })
	for _, addr := range master.replicas {
		p.change(addr, func(one *peer) {
			one.replica, one.rival = true, one.rival && !slices.Contains(master.heard, addr)
		})
	}
}

// judge takes the answer of the peer at addr, and returns an error if it may be a rival.
func (p *peers) judge(master *view, addr string, v *view, failed error) error {
	one := p.change(addr, func(one *peer) {
		if one.asked = true; failed == nil {
			one.answered, one.replica = true, !v.master
			one.rival = v.id != master.id && (v.master || v.linked)
		} else if one.answered && errors.Is(failed, syscall.ECONNREFUSED) {
			one.replica = false // it was stopped
		}
	})
	switch {
	case one.rival:
		return twoMasters(addr, master)
	case failed == nil, !one.replica, slices.Contains(master.heard, addr):
		return nil
	}
	return fmt.Errorf("%s does not hear from its replica %s, which may have been promoted and "+
		"cannot be asked: %w", master.addr, addr, inSourceTerms(failed))
}

func twoMasters(rival string, master *view) error {
	return fmt.Errorf("the source has two masters: writes may have gone to %s, and not to %s",
		rival, master.addr)
}

// findRival returns an error if another server may have the writes of the shard. Before the end it
// spares the replicas that the master hears from, once it has tried their addresses.
func (s *shard) findRival(ctx context.Context, end bool) error {
	master := s.seen.Load()
	if master.nodes != nil {
		return s.findRivalInCluster(ctx, master)
	}
	var addrs []string
	for addr, one := range s.peers.all() {
		spared := slices.Contains(master.heard, addr) && one.asked && !(end && one.answered)
		if addr != master.addr && !spared {
			addrs = append(addrs, addr)
		}
	}
	slices.Sort(addrs)
	return s.askAll(ctx, addrs, func(addr string, v *view, failed error) error {
		return s.peers.judge(master, addr, v, failed)
	})
}

func (s *shard) findRivalInCluster(ctx context.Context, master *view) error {
	own := master.nodes[0]
	judge := func(_ string, v *view, failed error) error {
		if failed != nil {
			return nil
		}
		for _, n := range v.nodes {
			if n.id != own.id && n.epoch > own.epoch && slotmap.Contains(n.slots, s.slots[0].Start) {
				return twoMasters(n.addr, master)
			}
		}
		return nil
	}
	for _, other := range s.shards {
		if err := judge("", other.seen.Load(), nil); err != nil {
			return err
		}
	}
	var replicas []string
	for _, n := range master.nodes {
		if n.masterID == own.id {
			replicas = append(replicas, n.addr)
		}
	}
	return s.askAll(ctx, replicas, judge)
}

// askAll asks some servers at the same time, and returns the first error that judge has for them.
func (s *shard) askAll(ctx context.Context, addrs []string,
	judge func(addr string, v *view, failed error) error,
) error {
	errs := make([]error, len(addrs))
	var asking sync.WaitGroup
	for i, addr := range addrs {
		asking.Go(func() {
			v, conn, err := s.look(ctx, addr, nil)
			if err == nil {
				conn.Close()
			}
			errs[i] = judge(addr, v, err)
		})
	}
	asking.Wait()
	return cmp.Or(ctx.Err(), cmp.Or(errs...))
}

// watchPeers tells the user of a standalone master's rivals before the writers are paused. A
// cluster tells its old master by itself, or that one stops serving.
func (s *shard) watchPeers(ctx context.Context) error {
	for said := ""; pause(ctx, rivalInterval); {
		before := s.seen.Load()
		switch err := s.findRival(ctx, false); {
		case err == nil && said != "":
			said = ""
			s.say("%s is the only master now", before.addr)
		case err != nil && err.Error() != said:
			if now, failed := s.probe(ctx); failed == nil && now.id == before.id { // no failover
				said = err.Error()
				s.say("Do not switch now: %s. All servers but the master must be its replicas", said)
			}
		}
	}
	return nil
}
