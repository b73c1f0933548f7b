package rowfile

import (
	"math/bits"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// initialMmapSize is the initial size of bbolt's memory map: 1 GiB on 64-bit systems, else 0. Each time that the
// mapping grows, bbolt stops all readers and copies what it is writing.
const initialMmapSize = bits.UintSize / 64 << 30

// withDescriptor calls f with the descriptor of a file, unless that is closed.
func withDescriptor(file *os.File, f func(fd uintptr)) {
	if raw, err := file.SyscallConn(); err == nil {
		_ = raw.Control(f)
	}
}

// adviseWillNeed lets the disk begin to read a part of a file.
func adviseWillNeed(f *os.File, from, bytes int64) {
	withDescriptor(f, func(fd uintptr) { _ = unix.Fadvise(int(fd), from, bytes, unix.FADV_WILLNEED) })
}

// adviseRandom keeps the kernel from reading more of a file than is asked for. Lists need scattered blocks.
func adviseRandom(f *os.File) {
	withDescriptor(f, func(fd uintptr) { _ = unix.Fadvise(int(fd), 0, 0, unix.FADV_RANDOM) })
}

// readCached fills b from a file, and reports whether that was possible without the disk. It uses Syscall6
// and not RawSyscall6, because Go's scheduler must know of the call: the kernel may still wait, to note the
// time of access or to begin reading ahead, and the next garbage collection would then stop the whole node.
func readCached(f *os.File, b []byte, at int64) (ok bool) {
	withDescriptor(f, func(fd uintptr) {
		v := unix.Iovec{Base: &b[0]}
		v.SetLen(len(b))
		n, _, err := unix.Syscall6(unix.SYS_PREADV2, fd, uintptr(unsafe.Pointer(&v)), 1, uintptr(at), uintptr(at>>32), unix.RWF_NOWAIT)
		ok = err == 0 && int(n) == len(b)
	})
	return ok
}
