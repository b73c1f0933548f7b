package bench

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	// readSize limits how many bytes one read returns.
	readSize = 256 << 10
	// maxEvents limits how many sockets one epoll_wait reports.
	maxEvents = 512
	// maxConnecting limits how many connections a thread opens at the same time. If a server's
	// backlog is full, a connection is delayed by a second.
	maxConnecting = 200
	// retryAfter is the pause before a client connects again.
	retryAfter = 20 * time.Millisecond
)

// thread is an OS thread with an epoll instance and its connections.
type thread struct {
	id        int
	published published
	failed    atomic.Pointer[error]

	mu    sync.Mutex // guards tasks and ended
	tasks []func()
	ended bool

	// Only run uses the following fields.
	epoll, wake int
	conns       []*conn
	waiting     []*conn // connections that will be opened next, in this order
	connecting  int
	retries     []*conn // connections that wait for retryAfter
	retryAt     time.Time
	buf         []byte
	plain       []byte         // decrypted data
	agreed      string         // version and algorithms of the first TLS handshake
	shaking     sync.WaitGroup // goroutines of TLS handshakes
	out         []byte
	now         int64 // time of the last read, in unix nanoseconds
	cur         *conn // connection of the last read
	onFrame     func(op byte, payload []byte) error
	latency     [maxGroups]histogram
	got         [maxGroups]int64 // messages for each group
	count       counters
	listed      int // lists that are complete
	cpuTaken    time.Duration
	waitTaken   time.Duration
	roaming     bool
	ending      bool

	// For decompressing messages.
	inflater io.Reader
	inflated bytes.Buffer
}

func newThread(id int) (*thread, error) {
	t := &thread{id: id, buf: make([]byte, readSize), plain: make([]byte, plainSize)}
	t.onFrame = t.frame // only once, because each method value is allocated
	var err error
	if t.epoll, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		return nil, fmt.Errorf("epoll_create1: %w", err)
	}
	if t.wake, err = unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK); err == nil {
		err = unix.EpollCtl(t.epoll, unix.EPOLL_CTL_ADD, t.wake, &unix.EpollEvent{Events: unix.EPOLLIN, Fd: -1})
	}
	if err != nil {
		_ = unix.Close(t.epoll)
		return nil, fmt.Errorf("eventfd: %w", err)
	}
	return t, nil
}

// do runs f on the thread between two turns, and waits until f has returned.
func (t *thread) do(f func()) {
	done := make(chan struct{})
	if t.post(func() { f(); close(done) }) {
		<-done
	}
}

// post is like do, but does not wait. It returns false without running f if the thread has ended.
func (t *thread) post(f func()) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ended {
		return false
	}
	t.tasks = append(t.tasks, f)
	one := [8]byte{1}
	// This only fails if the counter is full, and then the thread wakes up anyway.
	_, _ = unix.Write(t.wake, one[:])
	return true
}

func (t *thread) runTasks() {
	t.mu.Lock()
	tasks := t.tasks
	t.tasks = nil
	t.mu.Unlock()
	for _, f := range tasks {
		f()
	}
}

func (t *thread) run() {
	// The thread stays locked, so it ends with this goroutine. Then its CPU time has only
	// what the load has used.
	runtime.LockOSThread()
	events := make([]unix.EpollEvent, maxEvents)
	for !t.ending {
		timeout := -1
		if len(t.retries) > 0 {
			timeout = int(max(1, time.Until(t.retryAt).Milliseconds()))
		}
		n, err := unix.EpollWait(t.epoll, events, timeout)
		if err != nil && !errors.Is(err, unix.EINTR) {
			t.fail(fmt.Errorf("epoll_wait: %w", err))
			break
		}
		for i := range max(0, n) {
			if events[i].Fd < 0 {
				var drain [8]byte
				_, _ = unix.Read(t.wake, drain[:])
				t.runTasks()
				continue
			}
			t.ready(t.conns[events[i].Fd], events[i].Events)
		}
		t.connectMore()
		t.published.store(&t.count)
	}
	t.mu.Lock()
	t.ended = true
	tasks := t.tasks
	t.tasks = nil
	t.mu.Unlock()
	for _, f := range tasks {
		f()
	}
	for _, c := range t.conns {
		if c.fd >= 0 {
			if c.wire != nil {
				c.wire.close()
			}
			_ = unix.Close(c.fd)
		}
	}
	t.shaking.Wait()
	_, _ = unix.Close(t.epoll), unix.Close(t.wake)
	t.count.open, t.count.ready = 0, 0
	t.published.store(&t.count)
}

// fail stores the first error for Load.err.
func (t *thread) fail(err error) { t.failed.CompareAndSwap(nil, &err) }

// ready handles an event of a connection.
func (t *thread) ready(c *conn, events uint32) {
	if c.fd < 0 {
		return // it was closed earlier in this turn
	}
	if c.state == stateConnecting {
		t.connected(c)
		return
	}
	if events&(unix.EPOLLIN|unix.EPOLLHUP|unix.EPOLLERR) == 0 {
		return
	}
	n, errno := readNow(c.fd, t.buf)
	switch {
	case errno == unix.EAGAIN || errno == unix.EINTR:
		return
	case errno != 0:
		t.over(c, fmt.Errorf("read: %w", errno))
		return
	case n == 0:
		t.over(c, errServerClosed)
		return
	}
	t.count.reads++
	t.count.bytes += int64(n)
	t.now = time.Now().UnixNano()
	t.cur = c
	if c.sealed != nil {
		t.sealedBytes(c, t.buf[:n])
		return
	}
	t.receive(c, t.buf[:n])
}

// receive handles data from a server, after decryption.
func (t *thread) receive(c *conn, b []byte) {
	if c.state == stateHandshake {
		var err error
		if b, err = t.handshake(c, b); err != nil {
			t.lost(c, err)
			return
		}
	}
	if err := c.in.Feed(b, t.onFrame); err != nil {
		t.lost(c, err)
	}
}

// readNow reads from a non-blocking socket. It does not inform Go's scheduler, because the call
// cannot block. That saves about a tenth of the cost of a small read.
func readNow(fd int, b []byte) (int, syscall.Errno) {
	n, _, errno := unix.RawSyscall(unix.SYS_READ, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)))
	return int(n), errno
}

func (t *thread) add(clients []client) {
	for _, cl := range clients {
		c := &conn{client: cl, fd: -1, slot: int32(len(t.conns)), to: cl.addr}
		t.conns = append(t.conns, c)
		if c.backsOff {
			t.backOff(c)
		} else {
			t.waiting = append(t.waiting, c)
		}
	}
}

func (t *thread) connectMore() {
	if len(t.retries) > 0 && !time.Now().Before(t.retryAt) {
		t.waiting = append(t.waiting, t.retries...)
		t.retries = t.retries[:0]
	}
	for len(t.waiting) > 0 && t.connecting < maxConnecting && t.failed.Load() == nil {
		c := t.waiting[0]
		if t.waiting = t.waiting[1:]; len(t.waiting) == 0 {
			t.waiting = nil
		}
		if err := t.connect(c); err != nil {
			t.gone(c, false, err)
		}
	}
}

func (t *thread) retry(c *conn) {
	if len(t.retries) == 0 {
		t.retryAt = time.Now().Add(retryAfter)
	}
	t.retries = append(t.retries, c)
}

func (t *thread) deaden(group uint8) {
	for _, c := range t.conns {
		if c.fd >= 0 && c.group == group {
			// epoll still reports errors and the end of the connection.
			_ = unix.EpollCtl(t.epoll, unix.EPOLL_CTL_MOD, c.fd, &unix.EpollEvent{Fd: c.slot})
		}
	}
}

func (t *thread) cut() {
	for _, c := range t.conns {
		if c.fd >= 0 {
			t.lost(c, errCut)
		}
	}
}

// threadWait returns how long the calling thread has waited for a core, or 0 if the kernel
// does not measure that.
func threadWait() time.Duration {
	text, err := os.ReadFile("/proc/thread-self/schedstat")
	if err != nil {
		return 0
	}
	var ran, waited int64 // in nanoseconds
	if _, err := fmt.Sscan(string(text), &ran, &waited); err != nil {
		return 0
	}
	return time.Duration(waited)
}

// threadCPU returns the CPU time of the calling thread.
func threadCPU() time.Duration {
	var ru unix.Rusage
	if unix.Getrusage(unix.RUSAGE_THREAD, &ru) != nil {
		return 0
	}
	return time.Duration(ru.Utime.Nano() + ru.Stime.Nano())
}
