package rdb

import (
	"encoding/binary"
	"io"
)

// Function writes a library of functions, before the keys.
func (w *Writer) Function(code []byte) {
	w.op(opFunction2)
	w.string(code)
}

// FunctionAdder copies a dump file to a writer and inserts function libraries after its header, so
// that the code that writes the keys need not know about functions.
type FunctionAdder struct {
	w         io.Writer
	functions []byte // the encoded libraries; nil once they are inserted
	crc       uint64
	held      []byte // not passed on yet: the end may be the file's checksum
}

// checksumBytes is the length of the checksum at a file's end.
const checksumBytes = 8

// NewFunctionAdder returns a FunctionAdder that writes to w.
func NewFunctionAdder(w io.Writer, codes []string) *FunctionAdder {
	a := &FunctionAdder{w: w, functions: []byte{}}
	for _, code := range codes {
		a.functions = appendLength(append(a.functions, opFunction2), uint64(len(code)))
		a.functions = append(a.functions, code...)
	}
	return a
}

// Write takes the next bytes of the file.
func (a *FunctionAdder) Write(b []byte) (int, error) {
	a.held = append(a.held, b...)
	if a.functions != nil && len(a.held) >= headerBytes+checksumBytes {
		err := a.pass(headerBytes)
		if err == nil {
			a.held = append(a.functions, a.held...)
		}
		if a.functions = nil; err != nil {
			return 0, err
		}
	}
	if a.functions == nil && len(a.held) > checksumBytes {
		if err := a.pass(len(a.held) - checksumBytes); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}

// pass passes on the first n bytes of what is held.
func (a *FunctionAdder) pass(n int) error {
	_, err := a.w.Write(a.held[:n])
	a.crc = updateCRC(a.crc, a.held[:n])
	a.held = append(a.held[:0], a.held[n:]...)
	return err
}

// Close writes the new checksum in place of the original one.
func (a *FunctionAdder) Close() error {
	_, err := a.w.Write(binary.LittleEndian.AppendUint64(nil, a.crc))
	return err
}
