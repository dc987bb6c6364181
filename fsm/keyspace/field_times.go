package keyspace

// Fields of a hash expire as keys do, by a time that the caller passes in. The keyspace does not
// hide an expired field: it stays until the caller deletes it.
//
// The times are kept in a separate sorted set of the expiring fields, scored by expiry. So the next
// expiry is quick to find; undo, clones and freezes work as for any sorted set; and a hash without
// expiring fields pays nothing. The dictionary lists the hash under its earliest field expiry
// (expiry.go), once Touch or Put has reported the change.

// MaxFieldExpiry is the latest time (ms) at which a field may expire: scores are floats, which are
// exact up to there. It lies 285,000 years ahead.
const MaxFieldExpiry = 1 << 53

// hashMore holds a hash's field times and its pointer to the undo log, since a second pointer would
// add 16 bytes to every Hash. Hashes without field times all share undoLog.plain.
type hashMore struct {
	undo   *undoLog
	times  *ZSet
	listed int64 // the first field's time as the dictionary knows it, 0: none
}

func (h *Hash) noteIn(log *undoLog) {
	switch {
	case !h.Timed():
		if h.more != &log.plain {
			h.more = &log.plain
		}
	case h.more.undo != log:
		h.more.undo = log
		h.more.times.noteIn(log)
	}
}

func (h *Hash) note(kind changeKind, pos int, size uint64, a, b string) {
	if h.more != nil {
		h.more.undo.note(h, kind, pos, size, a, b)
	}
}

func (m *hashMore) clone() *hashMore {
	return &hashMore{times: m.times.Clone().(*ZSet), listed: m.listed}
}

// Timed reports whether fields may expire. If not, none does.
func (h *Hash) Timed() bool { return h.bytes&timedFlag != 0 }

// timedFields returns how many fields expire.
func (h *Hash) timedFields() int {
	if !h.Timed() {
		return 0
	}
	return h.more.times.Len()
}

// ExpireAt returns when a field expires (ms), 0: never.
func (h *Hash) ExpireAt(field []byte) int64 {
	if !h.Timed() {
		return 0
	}
	at, _ := h.more.times.Score(field)
	return int64(at)
}

// SetExpire sets the expiry of an existing field (ms, 0 never). An expiry makes the hash sticky:
// its encoding is no longer reported as listpack.
func (h *Hash) SetExpire(field []byte, ms int64) {
	switch {
	case ms != 0:
		h.needTimes()
		if !h.Sticky() {
			h.SetSticky()
			pos := h.find(field)
			_, value := h.At(pos)
			h.note(changeReplaced, pos, h.bytes&^largeFlag, "", lend(value))
		}
		h.more.times.Set(field, float64(ms))
	case h.Timed():
		h.more.times.Remove(field)
	}
}

func (h *Hash) needTimes() {
	if h.Timed() {
		return
	}
	more := &hashMore{times: NewZSet()}
	if h.more != nil {
		more.undo = h.more.undo
		more.times.noteIn(more.undo)
	}
	h.more = more
	h.bytes |= timedFlag
}

// NextExpiry returns when the first field expires (ms), 0: none does.
func (h *Hash) NextExpiry() int64 {
	if h.timedFields() == 0 {
		return 0
	}
	_, at := h.more.times.At(0)
	return int64(at)
}

// Expired returns how many fields expired before now, and when the last of them did.
func (h *Hash) Expired(now int64) (n int, last int64) {
	if next := h.NextExpiry(); next == 0 || next >= now {
		return 0, 0
	}
	n = h.more.times.Search(func(_ []byte, at float64) bool { return int64(at) >= now })
	_, at := h.more.times.At(n - 1)
	return n, int64(at)
}

// ExpiryBudget is how much may still be deleted.
type ExpiryBudget struct {
	Deletions int // of keys and fields
	NameBytes int // of fields, which have to be hashed
}

// Spent reports whether nothing more may be deleted.
func (b *ExpiryBudget) Spent() bool { return b.Deletions <= 0 || b.NameBytes <= 0 }

// DeleteExpired deletes the fields that expired before now, the first of them first, until it
// has used up the budget.
func (h *Hash) DeleteExpired(now int64, left *ExpiryBudget) {
	for !left.Spent() {
		if next := h.NextExpiry(); next == 0 || next >= now {
			break
		}
		field, _ := h.more.times.At(0)
		left.Deletions--
		left.NameBytes -= len(field)
		h.Delete(append([]byte(nil), field...))
	}
}
