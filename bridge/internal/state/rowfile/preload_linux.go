package rowfile

import (
	"math/bits"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// initialMmapSize is the initial size of bbolt's memory map: 1 GiB on 64-bit systems, else 0. It is large because each
// time the map grows, bbolt blocks all readers and copies what it is writing.
const initialMmapSize = bits.UintSize / 64 << 30

// withDescriptor calls f with the descriptor of a file, unless the file is closed.
func withDescriptor(file *os.File, f func(fd uintptr)) {
	if raw, err := file.SyscallConn(); err == nil {
		_ = raw.Control(f)
	}
}

// adviseWillNeed asks the kernel to start reading a range of a file in the background.
func adviseWillNeed(f *os.File, from, bytes int64) {
	withDescriptor(f, func(fd uintptr) { _ = unix.Fadvise(int(fd), from, bytes, unix.FADV_WILLNEED) })
}

// adviseRandom turns off the kernel's read-ahead for a file, because clients' lists read scattered blocks.
func adviseRandom(f *os.File) {
	withDescriptor(f, func(fd uintptr) { _ = unix.Fadvise(int(fd), 0, 0, unix.FADV_RANDOM) })
}

// readCached fills b from the kernel's page cache, and reports whether all the data was there.
//
// It uses Syscall6 and not RawSyscall6, so that the Go scheduler knows of the call. Even with RWF_NOWAIT the kernel may
// block, to update the access time or to start read-ahead, and during a raw call the next garbage collection would
// stall the whole node.
func readCached(f *os.File, b []byte, at int64) (ok bool) {
	withDescriptor(f, func(fd uintptr) {
		v := unix.Iovec{Base: &b[0]}
		v.SetLen(len(b))
		n, _, err := unix.Syscall6(unix.SYS_PREADV2, fd, uintptr(unsafe.Pointer(&v)), 1, uintptr(at), uintptr(at>>32), unix.RWF_NOWAIT)
		ok = err == 0 && int(n) == len(b)
	})
	return ok
}
