package bench

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/lab/rig"
)

// The floor shows the minimum cost of any server. It answers handshakes, and then writes ready-made
// frames that are as large as Tidewire's. One thread calls write(2) once for each client. There are
// no subscriptions, positions, resumes or heartbeats, and no Kafka.
//
// Lines on its standard input say what to write, see [piped]. It ends when its input ends.

// FloorOptions are the flags of the floor program.
type FloorOptions struct {
	Listen string // address on which to listen, as host:port
	Size   int    // size of a value, in bytes
	Keys   int    // 0: all clients get every message; else message i is for the clients at /i%Keys
}

type floor struct {
	o     FloorOptions
	frame []byte // ready-made; only the stamp changes
	at    int    // index of the value in frame
	many  []byte // floodBatch frames
	seq   uint64

	reader *bufio.Reader // reads one handshake after the other

	mu      sync.Mutex // guards joined, to which handshakes add clients
	joined  []floorConn
	clients []floorConn
	byKey   [][]int // file descriptors of the clients
}

type floorConn struct {
	fd  int
	key int
	// rest is how many bytes of many this client still needs during a flood. A frame must be
	// completed before the next one.
	rest int
}

// floodBatch is how many messages a flood writes at once.
const floodBatch = 32

// Floor runs the floor program until its input or ctx ends. It prints its address on a line when it
// listens.
func Floor(ctx context.Context, o FloorOptions, in io.Reader, out io.Writer) error {
	if o.Size < MinSize {
		return fmt.Errorf("a value has at least %d bytes", MinSize)
	}
	f := &floor{o: o, byKey: make([][]int, max(1, o.Keys)), reader: bufio.NewReader(nil)}
	f.frame, f.at = floorFrame(o.Size)
	for range floodBatch {
		f.many = append(f.many, f.frame...)
	}
	ln, err := net.Listen("tcp", o.Listen)
	if err != nil {
		return err
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	defer func() { _ = ln.Close() }()
	stop := context.AfterFunc(ctx, func() { _ = ln.Close() })
	defer stop()
	wg.Go(func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			// One handshake at a time is fast enough, because each is small and its client sends it
			// at once.
			if err := f.shake(c); err != nil {
				fmt.Fprintln(os.Stderr, "floor: handshake:", err)
			}
		}
	})
	if _, err := fmt.Fprintln(out, ln.Addr()); err != nil {
		return err
	}
	defer f.close()
	return f.obey(ctx, in)
}

// floorFrame returns a frame like those of Tidewire, and the index of its value.
func floorFrame(size int) ([]byte, int) {
	payload := append([]byte(`{"op":"msg","subject":"/bench/k0000","pos":[0,1,1000000],"prev":[1,999999],"ts":1700000000000,"data":`), appendValue(nil, 0, 0, size)...)
	frame := rig.AppendServerFrame(nil, rig.OpText, append(payload, '}'))
	return frame, bytes.Index(frame, stampBytes)
}

// shake answers a handshake. Then it takes over the socket from package net, whose poller would
// wake up for each event.
func (f *floor) shake(c net.Conn) error {
	defer func() { _ = c.Close() }()
	_ = c.SetDeadline(time.Now().Add(5 * time.Second))
	f.reader.Reset(c)
	req, err := http.ReadRequest(f.reader)
	if err != nil {
		return err
	}
	key, err := strconv.Atoi(strings.TrimPrefix(req.URL.Path, "/"))
	if err != nil || key < 0 || f.o.Keys > 0 && key >= f.o.Keys {
		return fmt.Errorf("no key %q", req.URL.Path)
	}
	raw, err := c.(*net.TCPConn).SyscallConn()
	if err != nil {
		return err
	}
	var fd int
	var dupErr error
	if err := raw.Control(func(s uintptr) { fd, dupErr = unix.FcntlInt(s, unix.F_DUPFD_CLOEXEC, 0) }); err != nil || dupErr != nil {
		return errors.Join(err, dupErr)
	}
	// Add the client before it gets the answer, because from then on it expects every message.
	f.mu.Lock()
	f.joined = append(f.joined, floorConn{fd: fd, key: key})
	f.mu.Unlock()
	_, err = fmt.Fprintf(c, "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: %s\r\n\r\n", handshakeAnswer)
	return err
}

func (f *floor) join() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range f.joined {
		f.clients = append(f.clients, c)
		f.byKey[c.key%len(f.byKey)] = append(f.byKey[c.key%len(f.byKey)], c.fd)
	}
	f.joined = f.joined[:0]
}

func (f *floor) close() {
	f.join()
	for _, c := range f.clients {
		_ = unix.Close(c.fd)
	}
}

// obey follows the commands in its input.
func (f *floor) obey(ctx context.Context, in io.Reader) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	lines := bufio.NewScanner(in)
	for lines.Scan() {
		f.join()
		word, arg, _ := strings.Cut(lines.Text(), " ")
		n, err := strconv.Atoi(arg)
		if err != nil {
			return fmt.Errorf("line %q: %w", lines.Text(), err)
		}
		switch word {
		case "send":
			f.send(n)
		case "flood":
			f.flood(ctx, time.Duration(n)*time.Millisecond)
		default:
			return fmt.Errorf("line %q: want send or flood", lines.Text())
		}
	}
	return lines.Err()
}

// send sends the next n messages.
func (f *floor) send(n int) {
	now := time.Now().UnixNano()
	for range n {
		count, to := f.seq, f.byKey[0]
		if f.o.Keys > 0 {
			count, to = f.seq/uint64(f.o.Keys), f.byKey[f.seq%uint64(f.o.Keys)]
		}
		f.seq++
		setStamp(f.frame, f.at, now, count)
		for _, fd := range to {
			// If the socket is full, the message is lost. The load counts it as missing.
			_, _ = writeNow(fd, f.frame)
		}
	}
}

// flood writes as much as the sockets accept for some time, floodBatch messages at once.
func (f *floor) flood(ctx context.Context, long time.Duration) {
	end := time.Now().Add(long)
	for time.Now().Before(end) && ctx.Err() == nil {
		now := time.Now().UnixNano()
		for i := range floodBatch {
			setStamp(f.many, i*len(f.frame)+f.at, now, 0)
		}
		wrote := false
		for i := range f.clients {
			c := &f.clients[i]
			b := f.many[len(f.many)-c.rest:]
			if c.rest == 0 {
				b = f.many
			}
			n, errno := writeNow(c.fd, b)
			if errno != 0 {
				continue
			}
			c.rest = len(b) - n
			wrote = true
		}
		if !wrote { // all sockets are full: let the clients read
			time.Sleep(50 * time.Microsecond)
		}
	}
	// Complete the frames that were started.
	for i := range f.clients {
		for c := &f.clients[i]; c.rest > 0 && ctx.Err() == nil; {
			n, errno := writeNow(c.fd, f.many[len(f.many)-c.rest:])
			if errno == unix.EAGAIN {
				time.Sleep(50 * time.Microsecond)
				continue
			} else if errno != 0 {
				break
			}
			c.rest -= n
		}
	}
}

// writeNow writes to a non-blocking socket, with the shortcut of readNow.
func writeNow(fd int, b []byte) (int, unix.Errno) {
	n, _, errno := unix.RawSyscall(unix.SYS_WRITE, uintptr(fd), uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)))
	return int(n), errno
}
