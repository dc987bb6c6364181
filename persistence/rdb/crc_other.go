//go:build !amd64

package rdb

const canFold = false

func fold(*[foldBytes]byte, *[2]uint64, []byte) { panic("rdb: no folding on this processor") }
