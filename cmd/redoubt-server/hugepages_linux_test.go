package main

import (
	"slices"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

func TestAnonymousRanges(t *testing.T) {
	got := anonymousRanges(`00400000-00c00000 rw-p 00000000 fd:00 4711 /bin/redoubt-server
10100000-10700000 rw-p 00000000 00:00 0 [anon: Go: heap]
10700000-20000000 ---p 00000000 00:00 0
20000000-20200000 rw-p 00000000 00:00 0
20300000-20500000 rw-p 00000000 00:00 0
`)
	if want := []uintptr{0x10200000, 0x10400000, 0x20000000}; !slices.Equal(got, want) {
		t.Errorf("got %x, want %x", got, want)
	}
}

// A range with a hole is left alone: joining it would fill the hole.
func TestJoiningTakesNoMemory(t *testing.T) {
	b, err := unix.Mmap(-1, 0, 3*hugePageBytes, unix.PROT_READ|unix.PROT_WRITE,
		unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Munmap(b) }()
	for i := range b {
		b[i] = 1
	}
	at := uintptr(unsafe.Pointer(&b[0]))
	skip := -at % hugePageBytes
	whole, holed := at+skip, at+skip+hugePageBytes
	hole := b[skip+hugePageBytes:][:unix.Getpagesize()]
	if err := unix.Madvise(hole, unix.MADV_DONTNEED); err != nil {
		t.Fatal(err)
	}
	joinPages(nil)
	pages := make([]byte, hugePageBytes/unix.Getpagesize())
	if !isResident(whole, pages) || isResident(holed, pages) {
		t.Errorf("resident: the whole range %v, that with a hole %v", isResident(whole, pages),
			isResident(holed, pages))
	}
}
