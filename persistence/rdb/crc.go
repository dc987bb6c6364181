package rdb

import "encoding/binary"

// The format's checksum is CRC-64 with Jones' polynomial, reflected, without initial or final
// inversion. hash/crc64 is not used: it inverts at both ends, and for a custom polynomial it
// rebuilds its tables for every large input.

const jones = 0x95ac9329ac4bc9b5

// crcTables are the lookup tables for slicing-by-8. They are read-only.
var crcTables = makeCRCTables()

func makeCRCTables() *[8][256]uint64 {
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
	if canFold && len(b) >= 2*foldBytes {
		return foldedCRC(crc, b)
	}
	return tableCRC(crc, b)
}

const (
	foldBytes  = 64
	foldAtOnce = 256 << 10 // the scheduler cannot interrupt assembly
)

// foldFactors move the two halves of 16 bytes foldBytes on. A product of reflected numbers has one
// more factor x.
var foldFactors = [2]uint64{powerOfX(8*foldBytes + 64 - 1), powerOfX(8*foldBytes - 1)}

// powerOfX returns x to the n, modulo the polynomial, reflected.
func powerOfX(n int) uint64 {
	p := uint64(1 << 63)
	for range n {
		p = p>>1 ^ p&1*jones
	}
	return p
}

// foldedCRC uses multiplication without carry. fold adds each whole block of b to a state, which
// then has the same checksum as the state before it and the block together.
func foldedCRC(crc uint64, b []byte) uint64 {
	state := [foldBytes]byte(b)
	binary.LittleEndian.PutUint64(state[:], binary.LittleEndian.Uint64(b)^crc)
	for b = b[foldBytes:]; len(b) >= foldBytes; {
		n := min(len(b)&^(foldBytes-1), foldAtOnce)
		fold(&state, &foldFactors, b[:n])
		b = b[n:]
	}
	return tableCRC(tableCRC(0, state[:]), b)
}

func tableCRC(crc uint64, b []byte) uint64 {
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
