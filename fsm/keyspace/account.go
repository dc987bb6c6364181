package keyspace

// Memory accounting estimates the bytes that the keys take, for maxmemory. It is updated with each
// change of a key: a deleted key is subtracted at once, without waiting for the garbage collector.
//
// A record is counted when it enters a dictionary, and again whenever it is touched, since its
// value may have changed size. A box stores the size that was last counted for it, which is
// subtracted when the record is removed. The sum can differ slightly between members: see WeightOf.
const (
	BaseBytes   = 3 << 20 // what a keyspace without keys takes
	recordBytes = 24      // of a record
	indexBytes  = 8       // of a key in the index
	boxBytes    = 32      // of a box
	expiryBytes = 80      // of a deadline

	// unitBytes is the unit in which sizes are counted. It matches the allocator's granularity, and
	// lets a dictionary's sum fit into a uint32.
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

// counted returns the bytes that are currently accounted to the record.
func (r *record) counted() int64 {
	if r.expire != 0 {
		return r.size() + expiryBytes
	}
	return r.size()
}

// size is like counted, but without expiryBytes.
func (r *record) size() int64 {
	if !r.packed() {
		return int64((*box)(r.ref).units) * unitBytes
	}
	s := (*String)(r.ref)
	return recordBytes + indexBytes + inUnits(int64(headSize)+int64(s.room&roomMask)+int64(s.length))
}

// recount updates the accounting after a record's value or expiry has changed. before is its
// previous count.
func (d *Dict) recount(r *record, before int64) {
	if !r.packed() {
		b := (*box)(r.ref)
		size := recordBytes + indexBytes + boxBytes + inUnits(int64(b.nameLen)+b.val.Size())
		b.units = uint32(size / unitBytes)
	}
	d.grow(r.counted() - before)
}

// UpdateSize counts a key anew whose value was edited without Touch.
func (d *Dict) UpdateSize(key []byte) {
	if pos := d.findAgain(key); pos >= 0 {
		r := d.writable(pos)
		d.recount(r, r.counted())
		d.all.undo.noteDict(d, changeReplaced, pos, *r) // so an undo counts it once more
	}
}

// grow adds bytes, a multiple of unitBytes that may be negative, to the dictionary's size.
func (d *Dict) grow(bytes int64) {
	d.db.bytes += bytes
	d.units += uint32(bytes / unitBytes)
}

// WeightOf is Size without a hash's field times. Their size can differ between members, since
// loading a snapshot may change their representation.
//
// Whether a command lacks room when its entry is applied depends on weights, so changing one needs
// a new level.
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
