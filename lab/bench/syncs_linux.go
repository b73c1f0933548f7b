package bench

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A syncWatch counts the syncs of processes, and delays each. It works with any build, because a seccomp filter
// stops their calls: see seccomp_unotify(2). That needs Linux 5.19, and no privileges.
type syncWatch struct {
	delay time.Duration
	count atomic.Int64
}

// syncFilter selects fsync, fdatasync, and the writes of whole blocks, which is how the journal writes to its file
// with O_DSYNC. Other writes to the page cache pass without a stop.
func syncFilter() []unix.SockFilter {
	const number, length, offset = 0, 32, 40 // places in struct seccomp_data
	const load, equals, hasBits = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ, unix.BPF_JMP | unix.BPF_JSET
	return []unix.SockFilter{
		{Code: load, K: number},
		{Code: equals, K: unix.SYS_FSYNC, Jt: 6},
		{Code: equals, K: unix.SYS_FDATASYNC, Jt: 5},
		{Code: equals, K: unix.SYS_PWRITE64, Jf: 5},
		{Code: load, K: length},
		{Code: hasBits, K: 4095, Jt: 3},
		{Code: load, K: offset},
		{Code: hasBits, K: 4095, Jt: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
	}
}

// attach watches the calling thread and the processes that it starts. The thread must be locked, and end with its
// goroutine. The watch ends when all of them have ended.
func (w *syncWatch) attach() error {
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("watch the nodes' syncs: %w", err)
	}
	// Without the second flag, a signal would start a call's delay again.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	code := syncFilter()
	program := unix.SockFprog{Len: uint16(len(code)), Filter: &code[0]}
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return fmt.Errorf("%w: %w", errNoSeccomp, errno)
	}
	go w.serve(listener)
	return nil
}

var errNoSeccomp = errors.New("to watch the nodes' syncs needs Linux 5.19 and the right to use seccomp")

// A stoppedCall is the kernel's struct seccomp_notif.
type stoppedCall struct {
	id        uint64
	thread, _ uint32
	number    int32
	_         [3]uint32
	args      [6]uint64
}

// A callAnswer is the kernel's struct seccomp_notif_resp.
type callAnswer struct {
	id, _    uint64
	_, flags uint32
}

func (w *syncWatch) serve(listener uintptr) {
	var calls sync.WaitGroup
	defer func() {
		calls.Wait()
		_ = unix.Close(int(listener))
	}()
	for {
		ready := []unix.PollFd{{Fd: int32(listener), Events: unix.POLLIN}}
		if _, err := unix.Poll(ready, -1); errors.Is(err, unix.EINTR) {
			continue
		}
		if ready[0].Revents&unix.POLLIN == 0 {
			return
		}
		call := new(stoppedCall)
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(call))); errno == 0 {
			calls.Go(func() { w.release(listener, call) })
		}
	}
}

// release lets a call go on, after the delay if it is a sync.
func (w *syncWatch) release(listener uintptr, call *stoppedCall) {
	if call.number != unix.SYS_PWRITE64 || isSyncing(call.thread, call.args[0]) {
		w.count.Add(1)
		// Go's timers are up to a millisecond late.
		for left := unix.NsecToTimespec(int64(w.delay)); errors.Is(unix.Nanosleep(&left, &left), unix.EINTR); {
		}
	}
	answer := &callAnswer{id: call.id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
	for errno := unix.EINTR; errno == unix.EINTR; { // any other error means that the process has ended
		_, _, errno = unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(answer)))
	}
}

// isSyncing reports whether a thread's file was opened with O_DSYNC.
func isSyncing(thread uint32, fd uint64) bool {
	info, _ := os.ReadFile(fmt.Sprintf("/proc/%d/fdinfo/%d", thread, fd))
	_, rest, _ := strings.Cut(string(info), "flags:\t")
	octal, _, _ := strings.Cut(rest, "\n")
	flags, _ := strconv.ParseUint(octal, 8, 64)
	return flags&unix.O_DSYNC != 0
}
