package slotmap

import "bytes"

// SlotCount is the number of hash slots, as in Redis Cluster.
const SlotCount = 16384

// crcPoly is the polynomial of CRC16/XMODEM, the checksum that Redis Cluster hashes keys with.
const crcPoly = 0x1021

// crcTables[n] is the CRC16/XMODEM remainder of each byte that has n zero bytes after it, so that
// four bytes are taken in one step. It is never written after it is made.
var crcTables = makeCRCTables()

func makeCRCTables() (tables [4][256]uint16) {
	for i := range 256 {
		crc := uint16(i) << 8
		for n := range tables {
			for range 8 {
				carry := crc&0x8000 != 0
				crc <<= 1
				if carry {
					crc ^= crcPoly
				}
			}
			tables[n][i] = crc
		}
	}
	return tables
}

// KeySlot returns the slot of a key. Only the hash tag counts, if there is one: the bytes between
// the first '{' and the first '}' after it, unless there are none.
func KeySlot(key []byte) uint16 {
	var crc uint16
	t, rest := &crcTables, hashed(key)
	for ; len(rest) >= 4; rest = rest[4:] {
		crc = t[3][byte(crc>>8)^rest[0]] ^ t[2][byte(crc)^rest[1]] ^ t[1][rest[2]] ^ t[0][rest[3]]
	}
	for _, b := range rest {
		crc = crc<<8 ^ t[0][byte(crc>>8)^b]
	}
	return crc % SlotCount
}

// hashed returns the part of a key that is hashed.
func hashed(key []byte) []byte {
	if open := bytes.IndexByte(key, '{'); open >= 0 {
		tag := key[open+1:]
		if end := bytes.IndexByte(tag, '}'); end > 0 {
			return tag[:end]
		}
	}
	return key
}
