package apps

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// goRedis is a service written with go-redis: it stores documents, hands tasks from one worker to
// another by a list and by a stream, counts in optimistic transactions, and publishes news.
//
// The library sends a command again when a connection breaks, so each command may run twice. The
// accounts allow for that: nothing that was acknowledged may be missing.
func goRedis(nodes []string, w *work) {
	s := &goRedisService{w: w, db: redis.NewClusterClient(&redis.ClusterOptions{
		Addrs: nodes,
		// As docs/operations.md advises. After as many failed dials as its pool has connections, a
		// dead node no longer makes the library ask for the map. By default it asks a minute later.
		ClusterStateReloadInterval: time.Second,
	})}
	defer s.db.Close()
	var parts sync.WaitGroup
	for _, part := range []func(context.Context){
		s.documents, s.documents, s.tasks, s.entries, s.transactions, s.news,
	} {
		parts.Go(func() { part(context.Background()) })
	}
	parts.Wait()
}

type goRedisService struct {
	w      *work
	db     *redis.ClusterClient
	number atomic.Int64 // of the last thing that was named
}

// name is a new one.
func (s *goRedisService) name() string { return strconv.FormatInt(s.number.Add(1), 10) }

// documents are stored, read at once, and all of them in the end.
func (s *goRedisService) documents(ctx context.Context) {
	var stored []string
	for !s.w.over() {
		key := "document:" + s.name()
		if !s.w.ok("documents", s.db.Set(ctx, key, key, 0).Err()) {
			continue
		}
		stored = append(stored, key)
		if v, err := s.db.Get(ctx, key).Result(); errors.Is(err, redis.Nil) || err == nil && v != key {
			s.w.complain("%s was stored and is %q, %v", key, v, err)
		}
	}
	for _, key := range stored {
		if v := last(s.w, "GET "+key, s.db.Get(ctx, key).Result); v != key {
			s.w.complain("%s was stored and is %q", key, v)
		}
	}
}

// tasks go through a list to a worker, who moves each to a list of its own while working at it.
func (s *goRedisService) tasks(ctx context.Context) {
	const open, taken, done = "{tasks}:open", "{tasks}:taken", "{tasks}:done"
	var given []string
	finished := make(chan struct{})
	go func() {
		defer close(finished)
		for empty := false; !empty || !s.w.over(); {
			task, err := s.db.BLMove(ctx, open, taken, "LEFT", "RIGHT", time.Second).Result()
			empty = errors.Is(err, redis.Nil)
			if empty || !s.w.ok("worker", err) {
				continue
			}
			_, err = s.db.TxPipelined(ctx, func(p redis.Pipeliner) error {
				p.SAdd(ctx, done, task)
				p.LRem(ctx, taken, 1, task)
				return nil
			})
			s.w.ok("worker", err)
		}
	}()
	for !s.w.over() {
		task := s.name()
		if s.w.ok("tasks", s.db.RPush(ctx, open, task).Err()) {
			given = append(given, task)
		}
	}
	<-finished
	there := map[string]bool{}
	left := last(s.w, "LRANGE", s.db.LRange(ctx, taken, 0, -1).Result)
	for _, task := range append(left, last(s.w, "SMEMBERS", s.db.SMembers(ctx, done).Result)...) {
		there[task] = true
	}
	for _, task := range given {
		if !there[task] {
			s.w.complain("task %s was acknowledged, and nobody has it", task)
		}
	}
	s.w.say("%d tasks, %d of them not finished", len(given), len(left))
}

// entries of a stream are read by a group.
func (s *goRedisService) entries(ctx context.Context) {
	const stream, group = "entries", "readers"
	last(s.w, "XGROUP", func() (string, error) {
		v, err := s.db.XGroupCreateMkStream(ctx, stream, group, "0").Result()
		if err != nil && strings.HasPrefix(err.Error(), "BUSYGROUP") {
			err = nil
		}
		return v, err
	})
	seen := map[string]bool{}
	finished := make(chan struct{})
	go func() {
		defer close(finished)
		for empty := false; !empty || !s.w.over(); {
			got, err := s.db.XReadGroup(ctx, &redis.XReadGroupArgs{
				Group: group, Consumer: "one", Streams: []string{stream, ">"}, Count: 10, Block: time.Second,
			}).Result()
			empty = errors.Is(err, redis.Nil)
			if empty || !s.w.ok("reader", err) {
				continue
			}
			for _, m := range got[0].Messages {
				seen[m.ID] = true
				s.w.ok("reader", s.db.XAck(ctx, stream, group, m.ID).Err())
			}
		}
	}()
	var added []string
	for !s.w.over() {
		entry := &redis.XAddArgs{Stream: stream, Values: []string{"name", s.name()}}
		id, err := s.db.XAdd(ctx, entry).Result()
		if s.w.ok("entries", err) {
			added = append(added, id)
		}
	}
	<-finished
	// What was given to a connection that broke is still pending.
	pending := last(s.w, "XREADGROUP", func() ([]redis.XStream, error) {
		return s.db.XReadGroup(ctx, &redis.XReadGroupArgs{
			Group: group, Consumer: "one", Streams: []string{stream, "0"},
		}).Result()
	})
	for _, p := range pending {
		for _, m := range p.Messages {
			seen[m.ID] = true
		}
	}
	for _, id := range added {
		if !seen[id] {
			s.w.complain("entry %s was acknowledged, and nobody has read it", id)
		}
	}
}

// transactions of two clients count with WATCH: no two of them may come to the same number.
func (s *goRedisService) transactions(ctx context.Context) {
	const key = "{transactions}:count"
	var mu sync.Mutex
	reached := map[int]bool{}
	highest := 0
	var clients sync.WaitGroup
	for range 2 {
		clients.Go(func() {
			for !s.w.over() {
				n := 0
				err := s.db.Watch(ctx, func(tx *redis.Tx) error {
					v, err := tx.Get(ctx, key).Int()
					if err != nil && !errors.Is(err, redis.Nil) {
						return err
					}
					n = v + 1
					_, err = tx.TxPipelined(ctx, func(p redis.Pipeliner) error {
						return p.Set(ctx, key, n, 0).Err()
					})
					return err
				}, key)
				if errors.Is(err, redis.TxFailedErr) || !s.w.ok("transactions", err) {
					continue
				}
				mu.Lock()
				if reached[n] {
					s.w.complain("two transactions have counted to %d", n)
				}
				reached[n], highest = true, max(highest, n)
				mu.Unlock()
			}
		})
	}
	clients.Wait()
	if v := last(s.w, "GET", s.db.Get(ctx, key).Int); v < highest {
		s.w.complain("the count is %d, and was %d", v, highest)
	}
}

// news may be lost while a master dies, but the subscriber hears of later ones.
func (s *goRedisService) news(ctx context.Context) {
	sub := s.db.Subscribe(ctx, "news")
	defer sub.Close()
	heard := sub.Channel()
	for n := 0; !s.w.over(); n++ {
		text := fmt.Sprint("news ", n)
		if err := s.db.Publish(ctx, "news", text).Err(); err != nil {
			s.w.ok("news", err)
			continue
		}
		select {
		case <-heard:
			s.w.step("news")
		case <-time.After(100 * time.Millisecond):
		}
	}
	for end := time.Now().Add(patience / 2); time.Now().Before(end); {
		s.w.ok("news", s.db.Publish(ctx, "news", "the last").Err())
		select {
		case m := <-heard:
			if m.Payload == "the last" {
				return
			}
		case <-time.After(100 * time.Millisecond):
		}
	}
	s.w.complain("the subscriber hears nothing any more")
}
