package keyspace

// The account says about how many bytes the keys take, for maxmemory. It is kept with each change
// of a key, and does not wait for the collector: what is deleted is gone from it at once.
//
// A record is counted when it enters a dictionary, and again whenever it is touched, since its
// value may have another size by then. What was counted last for a value in a box stands there, and
// is taken off when the record goes. The sum follows from the state alone, so all members have the
// same.
const (
	BaseBytes   = 3 << 20 // what a keyspace without keys takes
	recordBytes = 24      // of a record
	indexBytes  = 8       // of a key in the index
	boxBytes    = 32      // of a box
	expiryBytes = 80      // of a deadline

	// unitBytes is what a key is counted in: memory is given out in blocks of whole units, and so
	// a dictionary's sum fits beside its slot's number.
	unitBytes = 16
)

func inUnits(bytes int64) int64 { return (bytes + unitBytes - 1) &^ (unitBytes - 1) }

// Bytes returns about how many bytes all keys take, with all that belongs to them.
func (all *Keyspace) Bytes() (n int64) {
	n = BaseBytes
	for _, db := range all.dbs {
		n += db.bytes
	}
	return n
}

// counted returns what the record was counted as.
func (r *record) counted() int64 {
	if r.expire != 0 {
		return r.size() + expiryBytes
	}
	return r.size()
}

// size is counted without the deadline.
func (r *record) size() int64 {
	if !r.packed() {
		return int64((*box)(r.ref).units) * unitBytes
	}
	s := (*String)(r.ref)
	return recordBytes + indexBytes + inUnits(int64(headSize)+int64(s.room&roomMask)+int64(s.length))
}

// recount counts a record that may have another value or expiry now, and was counted as before.
func (d *Dict) recount(r *record, before int64) {
	if !r.packed() {
		b := (*box)(r.ref)
		size := recordBytes + indexBytes + boxBytes + inUnits(int64(b.nameLen)+b.val.Size())
		b.units = uint32(size / unitBytes)
	}
	d.grow(r.counted() - before)
}

// grow counts bytes, a multiple of unitBytes, that the dictionary takes more, or less.
func (d *Dict) grow(bytes int64) {
	d.db.bytes += bytes
	d.units += uint32(bytes / unitBytes)
}

// WeightOf is Size without what differs between members: the times of fields may stand in another
// form once a snapshot was loaded.
func WeightOf(v Value) int64 {
	if h, ok := v.(*Hash); ok {
		return h.sizeOfFields()
	}
	return v.Size()
}

// bytes is what all keys of the dictionary take.
func (d *Dict) bytes() int64 { return int64(d.units) * unitBytes }

// Bytes returns about how many bytes the slot's keys take, in all databases.
func (s *Slot) Bytes() (n int64) {
	for d := range s.Dicts() {
		n += d.bytes()
	}
	return n
}

// Bytes is Keyspace.Bytes for keys that are staged.
func (s *Staged) Bytes() (n int64) {
	for _, db := range s.dbs {
		n += db.bytes
	}
	return n
}
