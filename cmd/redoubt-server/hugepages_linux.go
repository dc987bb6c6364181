package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The collector visits all keys, which lie all over the heap. With pages of 4 KiB most of its time
// goes into translating their addresses, above all in a virtual machine. So a node with a large
// heap asks the kernel to join its pages to huge ones (docs/adr/0057).
//
// It asks only for ranges that are resident as a whole, so the process takes no more memory than
// before; and what Go gives back to the system is given back as ever. Joining copies a range, and
// may hold up the node meanwhile, so there are pauses in between.
const (
	hugePageBytes = 2 << 20
	// joinPauseFactor is how many times as long as a join the pause behind it is.
	joinPauseFactor = 4
	// noJoin is a time in which no range can have been copied: it was a huge page already.
	noJoin = 50 * time.Microsecond
)

// hasHugePages reports whether the kernel has huge pages of our size, and may give them to us.
func hasHugePages() bool {
	const dir = "/sys/kernel/mm/transparent_hugepage/"
	mode, _ := os.ReadFile(dir + "enabled")
	size, _ := os.ReadFile(dir + "hpage_pmd_size")
	return string(size) == fmt.Sprintln(hugePageBytes) && !strings.Contains(string(mode), "[never]")
}

// joinPages goes through the memory of the process once, or until stop. Errors do not matter: what
// the kernel cannot join, as none before Linux 6.1 can, stays as it is.
func joinPages(stop <-chan struct{}) {
	maps, _ := os.ReadFile("/proc/self/maps")
	pages := make([]byte, hugePageBytes/os.Getpagesize())
	for _, at := range anonymousRanges(string(maps)) {
		if !isResident(at, pages) {
			continue
		}
		began := time.Now()
		_, _, _ = unix.Syscall(unix.SYS_MADVISE, at, hugePageBytes, unix.MADV_COLLAPSE)
		if took := time.Since(began); took > noJoin {
			select {
			case <-time.After(joinPauseFactor * took):
			case <-stop:
				return
			}
		}
	}
}

// anonymousRanges returns where a huge page could begin in the writable memory that is no file,
// by the text of /proc/self/maps.
func anonymousRanges(maps string) (starts []uintptr) {
	for line := range strings.Lines(maps) {
		var from, to, offset, inode uintptr
		var access, device string
		_, err := fmt.Sscanf(line, "%x-%x %s %x %s %d", &from, &to, &access, &offset, &device, &inode)
		if err != nil || access != "rw-p" || inode != 0 {
			continue
		}
		from = (from + hugePageBytes - 1) &^ (hugePageBytes - 1)
		for ; from+hugePageBytes <= to; from += hugePageBytes {
			starts = append(starts, from)
		}
	}
	return starts
}

// isResident reports whether all pages of a range are in memory. pages has a byte for each.
func isResident(at uintptr, pages []byte) bool {
	_, _, errno := unix.Syscall(unix.SYS_MINCORE, at, hugePageBytes,
		uintptr(unsafe.Pointer(unsafe.SliceData(pages))))
	return errno == 0 && !slices.ContainsFunc(pages, func(page byte) bool { return page&1 == 0 })
}
