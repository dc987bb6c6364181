package rdb

import "encoding/binary"

// Dumped writes a key whose value is a payload of DUMP, without decoding it. An expireMs of 0 means
// never. The first key of a Writer begins the file, with the version of its payload, so all
// payloads must be from one server. It returns ErrPayload for one that is damaged.
func (w *Writer) Dumped(db int, name []byte, expireMs int64, payload []byte) error {
	footer := len(payload) - payloadFooterBytes
	if footer < 1 ||
		binary.LittleEndian.Uint64(payload[footer+2:]) != updateCRC(0, payload[:footer+2]) {
		return ErrPayload
	}
	if w.IsEmpty() {
		w.Header(int(binary.LittleEndian.Uint16(payload[footer:])))
	}
	w.SelectDB(db)
	if expireMs != 0 {
		w.Expire(expireMs)
	}
	w.op(payload[0])
	w.string(name)
	w.bytes(payload[1:footer])
	return nil
}

// IsEmpty reports whether nothing has been written, not even the header.
func (w *Writer) IsEmpty() bool { return w.n == 0 && len(w.buf) == 0 }
