package keyspace

import (
	"cmp"
	"slices"
	"strings"
)

// StreamGroup is a consumer group of a stream: how far it has read, its consumers, and the entries
// that were delivered to one of them and not acknowledged yet. Such a pending entry stands in two
// lists, the group's, which says all about it, and its consumer's, which has the id only.
//
// Consumers are named by numbers in the lists, so that copies of a group can share them.
type StreamGroup struct {
	Name string

	stream    *Stream
	last      StreamID
	read      int64
	pending   idList[Pending]
	consumers []*StreamConsumer // by name
	numbered  []*StreamConsumer // the consumers, sorted by number
	nameBytes int               // of all consumers
}

// StreamConsumer is a consumer of a group.
type StreamConsumer struct {
	Name string

	seen    int64 // ms since 1970
	active  int64 // likewise, or NeverActive
	number  uint64
	pending idList[StreamID]
}

// Pending is an entry that was delivered to a consumer and not acknowledged yet. It may have been
// deleted from the stream since.
type Pending struct {
	ID        StreamID
	Delivered int64  // ms since 1970
	Count     uint64 // deliveries
	consumer  uint64
}

func (p Pending) id() StreamID { return p.ID }

// ReadUnknown is what Read returns when the count is unknown.
const ReadUnknown = -1

// Groups returns the consumer groups by name. Only Stream's methods change the slice.
func (s *Stream) Groups() []*StreamGroup { return s.groups }

// Group returns the consumer group with a name, nil if there is none.
func (s *Stream) Group(name []byte) *StreamGroup {
	if i, ok := s.findGroup(name); ok {
		return s.groups[i]
	}
	return nil
}

func (s *Stream) findGroup(name []byte) (int, bool) {
	return slices.BinarySearchFunc(s.groups, name, func(g *StreamGroup, name []byte) int {
		return strings.Compare(g.Name, lend(name))
	})
}

// AddGroup makes a consumer group; false if there is one with this name.
func (s *Stream) AddGroup(name []byte, last StreamID, read int64) bool {
	i, exists := s.findGroup(name)
	if !exists {
		g := &StreamGroup{Name: string(name), stream: s, last: last, read: max(read, ReadUnknown)}
		s.insertGroup(i, g)
		s.undo.step(s, func() { s.deleteGroup(i) })
	}
	return !exists
}

func (s *Stream) insertGroup(i int, g *StreamGroup) {
	s.groups = slices.Insert(s.groups, i, g)
	s.groupsSize += g.size()
}

func (s *Stream) deleteGroup(i int) {
	s.groupsSize -= s.groups[i].size()
	s.groups = slices.Delete(s.groups, i, i+1)
}

// RemoveGroup removes a consumer group and reports whether there was one.
func (s *Stream) RemoveGroup(name []byte) bool {
	i, exists := s.findGroup(name)
	if exists {
		g := s.groups[i]
		s.deleteGroup(i)
		s.undo.step(s, func() { s.insertGroup(i, g) })
	}
	return exists
}

// Needed reports whether a group has yet to read the entry with an id, or to acknowledge it.
func (s *Stream) Needed(id StreamID) bool {
	return slices.ContainsFunc(s.groups, func(g *StreamGroup) bool {
		return id.Compare(g.last) > 0 || g.pending.get(id) != nil
	})
}

// readByAll returns the id up to which all groups have read.
func (s *Stream) readByAll() (id StreamID) {
	id = LastStreamID()
	for _, g := range s.groups {
		if g.last.Compare(id) < 0 {
			id = g.last
		}
	}
	return id
}

// Forget removes the pending entries of an id from all groups and reports whether there was one.
func (s *Stream) Forget(id StreamID) (found bool) {
	for _, g := range s.groups {
		found = g.Acknowledge(id) || found
	}
	return found
}

// Last returns the id up to which the group has read.
func (g *StreamGroup) Last() StreamID { return g.last }

// Read returns how many entries of the stream stand up to Last, deleted ones included, or
// ReadUnknown.
func (g *StreamGroup) Read() int64 { return g.read }

// SetLast says how far the group has read. A number of entries that has become too large for an
// int64 is unknown.
func (g *StreamGroup) SetLast(last StreamID, read int64) {
	g.saveLast()
	g.last, g.read = last, max(read, ReadUnknown)
}

// saveLast notes in the undo log how far the group has read now.
func (g *StreamGroup) saveLast() {
	last, read := g.last, g.read
	g.stream.undo.step(g.stream, func() { g.last, g.read = last, read })
}

// Consumers returns the consumers by name. Only the group's methods change the slice.
func (g *StreamGroup) Consumers() []*StreamConsumer { return g.consumers }

// Consumer returns the consumer with a name, nil if there is none.
func (g *StreamGroup) Consumer(name []byte) *StreamConsumer {
	if i, ok := g.findConsumer(name); ok {
		return g.consumers[i]
	}
	return nil
}

func (g *StreamGroup) findConsumer(name []byte) (int, bool) {
	return slices.BinarySearchFunc(g.consumers, name, func(c *StreamConsumer, name []byte) int {
		return strings.Compare(c.Name, lend(name))
	})
}

// findNumber returns the place in numbered where a number stands, or would stand.
func (g *StreamGroup) findNumber(number uint64) int {
	if number < uint64(len(g.numbered)) && g.numbered[number].number == number {
		return int(number) // no consumer before it was removed
	}
	i, _ := slices.BinarySearchFunc(g.numbered, number, func(c *StreamConsumer, n uint64) int {
		return cmp.Compare(c.number, n)
	})
	return i
}

// AddConsumer makes a consumer that was active when seen; nil if there is one with this name.
func (g *StreamGroup) AddConsumer(name []byte, seen int64) *StreamConsumer {
	i, exists := g.findConsumer(name)
	if exists {
		return nil
	}
	c := &StreamConsumer{Name: string(name), seen: seen, active: seen}
	if n := len(g.numbered); n > 0 {
		c.number = g.numbered[n-1].number + 1
	}
	g.insertConsumer(i, c)
	g.stream.undo.step(g.stream, func() { g.deleteConsumer(i) })
	return c
}

// RemoveConsumer removes a consumer and what is pending for it.
func (g *StreamGroup) RemoveConsumer(c *StreamConsumer) {
	const few = 16 // up to 1/few of the group's entries go faster one by one
	if c.pending.n > max(idChunkLen, g.pending.n/few) {
		g.acknowledgeAll(c)
	}
	for c.pending.n > 0 {
		g.Acknowledge(*c.pending.at(c.pending.last()))
	}
	i, _ := g.findConsumer([]byte(c.Name))
	g.deleteConsumer(i)
	g.stream.undo.step(g.stream, func() { g.insertConsumer(i, c) })
}

// acknowledgeAll removes a consumer's pending entries in one pass over those of the group.
func (g *StreamGroup) acknowledgeAll(c *StreamConsumer) {
	s := g.stream
	all, own, size := g.pending, c.pending, s.groupsSize
	g.pending = all.without(func(p *Pending) bool { return p.consumer == c.number })
	c.pending = idList[StreamID]{}
	s.groupsSize -= int64(own.n) * pendingBytes
	s.undo.step(s, func() { g.pending, c.pending, s.groupsSize = all, own, size })
}

// insertConsumer puts a consumer whose number is free at a place in the order of names.
func (g *StreamGroup) insertConsumer(i int, c *StreamConsumer) {
	g.nameBytes += len(c.Name)
	g.stream.groupsSize += consumerBytes + int64(len(c.Name))
	g.numbered = slices.Insert(g.numbered, g.findNumber(c.number), c)
	g.consumers = slices.Insert(g.consumers, i, c)
}

func (g *StreamGroup) deleteConsumer(i int) {
	c := g.consumers[i]
	g.nameBytes -= len(c.Name)
	g.stream.groupsSize -= consumerBytes + int64(len(c.Name))
	at := g.findNumber(c.number)
	g.numbered = slices.Delete(g.numbered, at, at+1)
	g.consumers = slices.Delete(g.consumers, i, i+1)
}

// Seen returns when the consumer last asked for something, in ms since 1970.
func (c *StreamConsumer) Seen() int64 { return c.seen }

// NeverActive is the active time of a consumer that has never got an entry to acknowledge.
const NeverActive = -1

// Active returns when an entry last became pending for the consumer, or NeverActive.
func (c *StreamConsumer) Active() int64 { return c.active }

// SetTimes says when the consumer was seen, and when it was active.
func (g *StreamGroup) SetTimes(c *StreamConsumer, seen, active int64) {
	wasSeen, wasActive := c.seen, c.active
	if seen == wasSeen && active == wasActive {
		return
	}
	c.seen, c.active = seen, active
	g.stream.undo.step(g.stream, func() { c.seen, c.active = wasSeen, wasActive })
}

// Len returns how many entries are pending for the consumer.
func (c *StreamConsumer) Len() int { return c.pending.n }

// Len returns how many entries are pending.
func (g *StreamGroup) Len() int { return g.pending.n }

// Pending returns what is pending with an id.
func (g *StreamGroup) Pending(id StreamID) (p Pending, ok bool) {
	if at := g.pending.get(id); at != nil {
		return *at, true
	}
	return p, false
}

// PendingFrom returns the first pending entry with an id or a higher one.
func (g *StreamGroup) PendingFrom(id StreamID) (p Pending, ok bool) {
	place, _ := g.pending.seek(id)
	if at := g.pending.at(place); at != nil {
		return *at, true
	}
	return p, false
}

// PendingOf is PendingFrom among the entries of a consumer.
func (g *StreamGroup) PendingOf(c *StreamConsumer, id StreamID) (p Pending, ok bool) {
	place, _ := c.pending.seek(id)
	if at := c.pending.at(place); at != nil {
		return g.Pending(*at)
	}
	return p, false
}

// LastPending returns the highest id that is pending, 0-0 if nothing is.
func (g *StreamGroup) LastPending() (id StreamID) {
	if at := g.pending.at(g.pending.last()); at != nil {
		id = at.ID
	}
	return id
}

// Owner returns the consumer that an entry is pending for.
func (g *StreamGroup) Owner(p Pending) *StreamConsumer {
	return g.numbered[g.findNumber(p.consumer)]
}

// Deliver makes an entry pending for a consumer, and takes it from any previous owner.
func (g *StreamGroup) Deliver(c *StreamConsumer, p Pending) {
	p.consumer = c.number
	old, had := g.putPending(p)
	if !had || old.consumer != p.consumer {
		if had {
			g.Owner(old).pending.remove(p.ID)
		}
		c.pending.put(p.ID)
	}
	g.stream.undo.step(g.stream, func() {
		if had {
			g.Deliver(g.Owner(old), old)
		} else {
			g.Acknowledge(p.ID)
		}
	})
}

// putPending adds an entry to the group's list, or replaces one and returns it.
func (g *StreamGroup) putPending(p Pending) (old Pending, had bool) {
	if old, had = g.pending.put(p); !had {
		g.stream.groupsSize += pendingBytes
	}
	return old, had
}

// Acknowledge removes a pending entry and reports whether there was one.
func (g *StreamGroup) Acknowledge(id StreamID) bool {
	p, had := g.pending.remove(id)
	if had {
		g.Owner(p).pending.remove(id)
		g.stream.groupsSize -= pendingBytes
		g.stream.undo.step(g.stream, func() { g.Deliver(g.Owner(p), p) })
	}
	return had
}

// clone returns a copy for a copy of the stream. Lists are shared until one of the two writes.
func (g *StreamGroup) clone(s *Stream) *StreamGroup {
	c := &StreamGroup{Name: g.Name, stream: s, last: g.last, read: g.read, nameBytes: g.nameBytes}
	c.pending = g.pending.clone()
	c.numbered = make([]*StreamConsumer, len(g.numbered))
	for _, from := range g.consumers {
		to := &StreamConsumer{from.Name, from.seen, from.active, from.number, from.pending.clone()}
		c.numbered[g.findNumber(to.number)] = to
		c.consumers = append(c.consumers, to)
	}
	return c
}

// About how much memory the parts of a group take, without their names.
const (
	groupBytes    = 160
	consumerBytes = 96 + 8
	pendingBytes  = 40 + 16
)

func (g *StreamGroup) size() int64 {
	names := int64(len(g.Name) + g.nameBytes)
	return groupBytes + names + int64(g.pending.n)*pendingBytes + int64(len(g.consumers))*consumerBytes
}

// A group counts how many entries it has read, so that one can tell how far it is behind without a
// look at the entries. That works as long as no entry ahead of it was deleted or trimmed. What
// follows decides when the count is known, as Redis 8 does.

// deletedFrom reports whether an entry with an id or a higher one was deleted, as far as the stream
// knows.
func (s *Stream) deletedFrom(id StreamID) bool {
	return s.n > 0 && s.maxDeleted != (StreamID{}) && id.Compare(s.maxDeleted) <= 0
}

// position returns how many entries were ever added up to an id, or ReadUnknown.
func (s *Stream) position(id StreamID) int64 {
	behindLast := id.Compare(s.last)
	switch {
	case s.added == 0:
		return 0
	case behindLast == 0 || s.n == 0 && behindLast < 0:
		return int64(s.added)
	case behindLast > 0:
		return ReadUnknown
	case s.maxDeleted != (StreamID{}) && s.maxDeleted.Compare(s.first) >= 0:
		return ReadUnknown
	}
	switch id.Compare(s.first) {
	case -1:
		return int64(s.added) - int64(s.n)
	case 0:
		return int64(s.added) - int64(s.n) + 1
	}
	return ReadUnknown
}

// Consume is Stream.Range up to the end, and notes that the group has read each entry that fn gets.
// With asRedis7 it misses entries that were removed ahead of it, as entries below level 3 do.
func (g *StreamGroup) Consume(
	from StreamID, asRedis7 bool, fn func(e *StreamEntry) bool,
) (walked int) {
	g.saveLast()
	return g.stream.Range(from, LastStreamID(), func(e *StreamEntry) bool {
		g.advance(e.ID, asRedis7)
		return fn(e)
	})
}

// advance moves the group past an entry, unless it has read that before.
func (g *StreamGroup) advance(id StreamID, asRedis7 bool) {
	if id.Compare(g.last) <= 0 {
		return
	}
	s, read := g.stream, g.read
	isNext := g.last.Compare(s.first) >= 0 && !s.deletedFrom(g.last)
	if asRedis7 {
		isNext = !s.deletedFrom(id) || s.first.Compare(s.maxDeleted) > 0
	}
	switch {
	case read != ReadUnknown && isNext:
		read++
	case s.added > 0:
		read = s.position(id)
	}
	g.last, g.read = id, max(read, ReadUnknown)
}

// Lag returns how many entries the group has not read yet; false if that is not known.
func (g *StreamGroup) Lag() (lag int64, ok bool) {
	s := g.stream
	if s.n == 0 || g.last.Compare(s.first) < 0 && s.maxDeleted.Compare(s.first) < 0 {
		return int64(s.n), true
	}
	read := g.read
	if read == ReadUnknown || s.deletedFrom(g.last) {
		read = s.position(g.last)
	}
	return int64(s.added) - read, read != ReadUnknown
}
