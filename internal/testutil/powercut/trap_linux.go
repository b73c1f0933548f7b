//go:build amd64 || arm64

package powercut

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/internal/child"
)

// A seccomp filter stops each thread that is about to change a file, and hands its call to a goroutine,
// which makes the call in its place. See seccomp_unotify(2). That needs Linux 5.19, and no privileges.

// childVariable is set in the process that Run starts.
const childVariable = "POWERCUT_CHILD"

// trapping says whether this process has the filter.
var trapping bool

// Run runs the body of a top-level test, which may call Watch. It does so in a process of its own,
// because a filter cannot be taken off again. Its subtests run one at a time.
func Run(t *testing.T, body func()) {
	t.Helper()
	if os.Getenv(childVariable) != "" {
		if err := trap(); err != nil {
			unavailable(t, fmt.Sprint("this kernel does not let a process watch its system calls: ", err))
		}
		body()
		return
	}
	// Go's test cache knows only the variables that this process reads, so it reads those of the child.
	for _, name := range []string{"TIDEWIRE_TEST_POWERCUT", "TIDEWIRE_TEST_STORM", "TIDEWIRE_TEST_EMBEDDED"} {
		_ = os.Getenv(name)
	}
	cmd := exec.Command(os.Args[0], "-test.v", "-test.parallel=1", "-test.run=^"+t.Name()+"$")
	if deadline, ok := t.Deadline(); ok { // a child that hangs prints its stacks before this process ends
		cmd.Args = append(cmd.Args, fmt.Sprint("-test.timeout=", time.Until(deadline)/10*9))
	}
	cmd.Env = append(os.Environ(), childVariable+"=1")
	var printed strings.Builder
	cmd.Stdout, cmd.Stderr = &printed, &printed
	if err := child.Begin(cmd); err != nil {
		t.Fatal(err)
	}
	err := cmd.Wait()
	out := strings.ReplaceAll("\n"+printed.String(), "\n", "\n| ") // or tools would take its results for ours
	switch {
	case err == nil && strings.Contains(out, "--- SKIP: "+t.Name()+" "):
		t.Skip(out)
	case err != nil || !strings.Contains(out, "--- PASS: "+t.Name()+" "):
		t.Fatalf("the test's process has not passed (%v): %s", err, out)
	}
}

// A call is the kernel's struct seccomp_notif.
type call struct {
	id     uint64
	_      [2]uint32
	number int32
	_      [3]uint32
	args   [6]uintptr
}

// An answer is the kernel's struct seccomp_notif_resp.
type answer struct {
	id     uint64
	result uintptr
	errno  int32 // negative
	_      uint32
}

// pass lets a call through the filter if it is the sixth argument, which none of these calls uses.
const pass = 0x70617373

func (c *call) isSync() bool { return c.number == unix.SYS_FSYNC || c.number == unix.SYS_FDATASYNC }

// execute makes the call. Its pointers stay valid, because its goroutine waits in the kernel.
func (c *call) execute() (uintptr, syscall.Errno) {
	if c.isSync() { // the real disk need not keep anything
		return 0, 0
	}
	result, _, errno := unix.Syscall6(uintptr(c.number), c.args[0], c.args[1], c.args[2], c.args[3], c.args[4], pass)
	return result, errno
}

// filter returns the program that picks the calls. write(2) is not among them: Go's scheduler uses it,
// and cannot wait for a goroutine.
func filter() (program []unix.SockFilter) {
	const number, thirdArgument, sixthArgument = 0, 32, 56 // offsets in struct seccomp_data
	load := func(offset uint32) {
		program = append(program, unix.SockFilter{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: offset})
	}
	end := func(action uint32) {
		program = append(program, unix.SockFilter{Code: unix.BPF_RET, K: action})
	}
	endIf := func(test uint16, value, action uint32) {
		program = append(program, unix.SockFilter{Code: unix.BPF_JMP | test, K: value, Jf: 1})
		end(action)
	}
	endUnless := func(test uint16, value, action uint32) {
		program = append(program, unix.SockFilter{Code: unix.BPF_JMP | test, K: value, Jt: 1})
		end(action)
	}
	load(sixthArgument)
	endIf(unix.BPF_JEQ, pass, unix.SECCOMP_RET_ALLOW)
	load(number)
	for _, changing := range []uint32{
		unix.SYS_FSYNC, unix.SYS_FDATASYNC, unix.SYS_PWRITE64, unix.SYS_TRUNCATE, unix.SYS_FTRUNCATE, unix.SYS_FALLOCATE,
		unix.SYS_MKDIRAT, unix.SYS_UNLINKAT, unix.SYS_RENAMEAT, unix.SYS_RENAMEAT2,
	} {
		endIf(unix.BPF_JEQ, changing, unix.SECCOMP_RET_USER_NOTIF)
	}
	endUnless(unix.BPF_JEQ, unix.SYS_OPENAT, unix.SECCOMP_RET_ALLOW)
	load(thirdArgument)
	endIf(unix.BPF_JSET, unix.O_CREAT|unix.O_TRUNC, unix.SECCOMP_RET_USER_NOTIF)
	end(unix.SECCOMP_RET_ALLOW)
	return program
}

// trap puts the filter on all threads, and serves their calls until the process ends.
func trap() error {
	// A thread that waits in the kernel keeps its processor for a while, and serve needs one at once.
	runtime.GOMAXPROCS(max(4, runtime.GOMAXPROCS(0)))
	runtime.LockOSThread() // both calls must come from one thread
	defer runtime.UnlockOSThread()
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER |
		unix.SECCOMP_FILTER_FLAG_TSYNC | unix.SECCOMP_FILTER_FLAG_TSYNC_ESRCH |
		unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV // or a signal could make a call happen twice
	code := filter()
	program := unix.SockFprog{Len: uint16(len(code)), Filter: &code[0]}
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return errno
	}
	// This only makes the handover faster, and older kernels refuse it.
	_ = unix.IoctlSetInt(int(listener), unix.SECCOMP_IOCTL_NOTIF_SET_FLAGS, unix.SECCOMP_USER_NOTIF_FD_SYNC_WAKE_UP)
	trapping = true
	go serve(listener)
	return nil
}

func serve(listener uintptr) {
	for {
		var c call
		if ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&c)) {
			result, errno := handle(&c)
			ioctl(listener, unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&answer{id: c.id, result: result, errno: -int32(errno)}))
		}
	}
}

// ioctl returns false if a signal has taken the call back.
func ioctl(listener, request uintptr, argument unsafe.Pointer) bool {
	for {
		switch _, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, request, uintptr(argument)); errno {
		case 0:
			return true
		case unix.ENOENT:
			return false
		case unix.EINTR:
		default:
			panic(fmt.Sprintf("request %#x to the seccomp filter: %v", request, errno))
		}
	}
}
