package rdb

import "encoding/binary"

// The format's checksum is CRC-64 with Jones' polynomial, reflected, without initial or final
// inversion. hash/crc64 is not used: it inverts at both ends, and for a custom polynomial it
// rebuilds its tables for every large input.

// crcTables are the lookup tables for slicing-by-8. They are read-only.
var crcTables = makeCRCTables()

func makeCRCTables() *[8][256]uint64 {
	const jones = 0x95ac9329ac4bc9b5
	var t [8][256]uint64
	for i := range t[0] {
		crc := uint64(i)
		for range 8 {
			if crc&1 == 1 {
				crc = crc>>1 ^ jones
			} else {
				crc >>= 1
			}
		}
		t[0][i] = crc
	}
	for distance := 1; distance < len(t); distance++ {
		for i := range t[distance] {
			before := t[distance-1][i]
			t[distance][i] = t[0][byte(before)] ^ before>>8
		}
	}
	return &t
}

// updateCRC continues a checksum.
func updateCRC(crc uint64, b []byte) uint64 {
	t := crcTables
	for ; len(b) >= 8; b = b[8:] {
		crc ^= binary.LittleEndian.Uint64(b)
		crc = t[7][byte(crc)] ^ t[6][byte(crc>>8)] ^ t[5][byte(crc>>16)] ^ t[4][byte(crc>>24)] ^
			t[3][byte(crc>>32)] ^ t[2][byte(crc>>40)] ^ t[1][byte(crc>>48)] ^ t[0][crc>>56]
	}
	for _, c := range b {
		crc = t[0][byte(crc)^c] ^ crc>>8
	}
	return crc
}
