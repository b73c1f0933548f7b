package bench

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// maxDelayedReads limits the reads that are in a delay line. Beyond it the sender has to wait, as for a TCP window.
const maxDelayedReads = 256

// A delayLine is a connection whose incoming bytes can be read one round trip after they have come. The delays of
// several requests overlap, as on a network. Responses are not delayed, so that the kernel can copy them.
type delayLine struct {
	net.Conn
	sleep   func(time.Duration) error
	pending chan delayedBytes
	rest    []byte // These bytes are due, but did not fit into the last Read.
}

type delayedBytes struct {
	data []byte
	due  time.Time
}

func newDelayLine(conn net.Conn, sleep func(time.Duration) error) *delayLine {
	return &delayLine{Conn: conn, sleep: sleep, pending: make(chan delayedBytes, maxDelayedReads)}
}

// receive fills the line until its connection or the context ends. The first bytes wait for one more round trip, which
// TCP's handshake would have taken.
func (l *delayLine) receive(ctx context.Context, roundTrip time.Duration) {
	defer close(l.pending)
	connected, buffer := time.Now().Add(roundTrip), make([]byte, 16<<10)
	for n, err := l.Conn.Read(buffer); err == nil; n, err = l.Conn.Read(buffer) {
		due := time.Now().Add(max(time.Until(connected), 0) + roundTrip)
		select {
		case l.pending <- delayedBytes{bytes.Clone(buffer[:n]), due}:
		case <-ctx.Done():
			return
		}
	}
}

func (l *delayLine) Read(to []byte) (int, error) {
	if len(l.rest) == 0 {
		next, isOpen := <-l.pending
		if !isOpen {
			return 0, io.EOF
		}
		err := l.sleep(time.Until(next.due))
		if err != nil {
			return 0, err
		}
		l.rest = next.data
	}
	n := copy(to, l.rest)
	l.rest = l.rest[n:]
	return n, nil
}

// A preciseTimer sleeps on a timerfd, because Go's timers can be a millisecond late, which is half of a round trip.
type preciseTimer struct{ *os.File }

func newPreciseTimer() (preciseTimer, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return preciseTimer{}, os.NewSyscallError("timerfd_create", err)
	}
	return preciseTimer{os.NewFile(uintptr(fd), "timerfd")}, nil
}

// sleep returns an error if the timer is closed before the time is over.
func (t preciseTimer) sleep(d time.Duration) error {
	if d <= 0 { // Zero would disarm the timer.
		return nil
	}
	raw, err := t.SyscallConn()
	if err != nil {
		return err
	}
	var errSet error
	err = raw.Control(func(fd uintptr) {
		errSet = unix.TimerfdSettime(int(fd), 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}, nil)
	})
	if err = cmp.Or(err, errSet); err == nil {
		_, err = t.Read(make([]byte, 8))
	}
	return err
}
