package rdb

import "golang.org/x/sys/cpu"

var canFold = cpu.X86.HasPCLMULQDQ

// fold is described at foldedCRC.
//
//go:noescape
func fold(state *[foldBytes]byte, factors *[2]uint64, b []byte)
