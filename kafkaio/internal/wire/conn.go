package wire

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/segmentio/kafka-go/protocol"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/kafkaio/internal/login"
)

const (
	// MaxFrame is the size of the largest answer that is read, in bytes. A fetch asks for at most
	// FetchMaxBytes, but a broker sends the first batch complete, however large it is.
	MaxFrame = 128 << 20
	// frameStep is how much of an answer is allocated first. After that the buffer grows with the
	// bytes that arrive. So a wrong length costs at most twice the memory of the bytes that really
	// arrive.
	frameStep = 8 << 20
	// frameHead is how much is read of a larger answer: enough to see which batch makes it too
	// large.
	frameHead = 1 << 20
	// requestTimeout is how long a broker may take to answer, in addition to the wait that the
	// request allows.
	requestTimeout = 10 * time.Second
	// maxThrottle limits the wait after a throttled read. A quota that is far too low gives a throttle of hours, which
	// would outlast its correction. If the quota still holds, the next fetch gets no records either.
	maxThrottle = time.Minute
)

// errBadAnswer: an answer ends before its last field, or has an invalid length.
var errBadAnswer = errors.New("malformed answer")

// Conn is a connection to a broker with one request at a time. It is not safe for concurrent use,
// except for Close.
type Conn struct {
	conn     *protocol.Conn
	addr     string                    // the address that was dialled
	versions map[protocol.ApiKey]int16 // agreed on with the broker
	clientID string
	corr     int32
	buf      []byte  // the request, reused
	head     [8]byte // of the answer

	// throttle is how long the last answer asked us to wait, and muted is when that wait ends. If
	// we exceed a quota, the broker answers at once (a fetch without any partition), and then reads
	// nothing from the connection for that time (KIP-219).
	throttle  time.Duration
	muted     time.Time
	throttled func(time.Duration) // called with each throttle, for the metrics

	// bound is the context that closes the connection, see Bind.
	bound  context.Context
	unbind func() bool

	cut bool // only the start of the last answer was read, and the connection is closed
}

// Open connects to the broker at addr.
func (c *Client) Open(ctx context.Context, addr string) (*Conn, error) {
	c.mu.Lock()
	closed := c.closed
	c.mu.Unlock()
	if closed {
		return nil, login.ErrClosed
	}
	raw, versions, err := c.open(ctx, "tcp", addr)
	if err == nil || IsRefused(err) {
		c.failures.Record(OpLogin, addr, err)
	}
	if err != nil {
		return nil, fmt.Errorf("dial Kafka broker %s: %w", addr, err)
	}
	conn := protocol.NewConn(raw, c.cfg.ClientID)
	conn.SetVersions(versions)
	return &Conn{conn: conn, addr: addr, versions: versions, clientID: c.cfg.ClientID, throttled: c.cfg.Throttled}, nil
}

// Close closes the connection, which ends a request that is under way.
func (w *Conn) Close() {
	if w.unbind != nil {
		w.unbind()
	}
	_ = w.conn.Close()
}

// Bind closes the connection when ctx ends. Requests with this context then need not watch it each
// for itself. Call it once, before any other goroutine has the connection.
func (w *Conn) Bind(ctx context.Context) {
	w.bound, w.unbind = ctx, context.AfterFunc(ctx, func() { _ = w.conn.Close() })
}

// Addr returns the address that was dialled.
func (w *Conn) Addr() string { return w.addr }

// Throttle returns how long the last answer asked us to wait, because of a quota.
func (w *Conn) Throttle() time.Duration { return w.throttle }

// Cut reports whether the last answer was too large. Only its start was read, and the connection is
// closed.
func (w *Conn) Cut() bool { return w.cut }

// ReportsTruncation reports whether the broker tells readers when a log was truncated or its topic
// was created again.
func (w *Conn) ReportsTruncation() bool {
	return w.versions[protocol.Fetch] >= fetchFlexible && w.versions[protocol.Metadata] >= metadataIDs
}

// do sends a request and returns the body of the answer, in a buffer that the caller may keep.
// encode appends the body of the request. do waits first if a quota has muted the connection. It
// returns when ctx ends. wait is added to requestTimeout. After an error the connection cannot be
// used any more.
func (w *Conn) do(ctx context.Context, key protocol.ApiKey, version int16, flexible bool, wait time.Duration, encode func(*writer)) ([]byte, error) {
	if muted := time.Until(w.muted); muted > 0 {
		if err := mono.Sleep(ctx, muted); err != nil {
			return nil, err
		}
	}
	w.corr++
	e := writer{b: append(w.buf[:0], 0, 0, 0, 0)}
	e.i16(int16(key))
	e.i16(version)
	e.i32(w.corr)
	e.str(w.clientID)
	if flexible {
		e.tags()
	}
	encode(&e)
	w.buf = e.b
	binary.BigEndian.PutUint32(w.buf, uint32(len(w.buf)-4))

	deadline := time.Now().Add(wait + requestTimeout)
	if d, ok := ctx.Deadline(); ok && d.Before(deadline) {
		deadline = d
	}
	if err := w.conn.SetDeadline(deadline); err != nil {
		return nil, cmp.Or(ctx.Err(), err)
	}
	if ctx != w.bound {
		// A deadline in the past ends the read below. The connection is not used again.
		defer context.AfterFunc(ctx, func() { _ = w.conn.SetDeadline(time.Unix(1, 0)) })()
	}
	body, err := w.exchange()
	if err != nil && ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if err != nil {
		return nil, err
	}
	r := reader{b: body}
	if flexible {
		r.tags()
	}
	if r.err == nil && key != protocol.ApiVersions {
		// All answers but this one start with the throttle time in our versions.
		throttle := reader{b: r.rest()}
		w.mute(min(time.Duration(throttle.i32())*time.Millisecond, maxThrottle))
	}
	return r.rest(), r.err
}

func (w *Conn) mute(d time.Duration) {
	w.throttle = d
	if d <= 0 {
		return
	}
	w.muted = time.Now().Add(d)
	if w.throttled != nil {
		w.throttled(d)
	}
}

func (w *Conn) exchange() ([]byte, error) {
	if _, err := w.conn.Write(w.buf); err != nil {
		return nil, err
	}
	head := &w.head
	if _, err := io.ReadFull(w.conn, head[:]); err != nil {
		return nil, err
	}
	size := int64(int32(binary.BigEndian.Uint32(head[:]))) - 4
	if size < 0 {
		return nil, fmt.Errorf("%w: a frame of %d bytes", errBadAnswer, size+4)
	}
	if got := int32(binary.BigEndian.Uint32(head[4:])); got != w.corr {
		return nil, fmt.Errorf("%w: it is for request %d, not %d", errBadAnswer, got, w.corr)
	}
	if w.cut = size > MaxFrame; w.cut {
		defer w.Close()
		size = frameHead
	}
	return readSized(w.conn, int(size))
}

// readSized reads size bytes. Its memory grows with the bytes that have arrived, not with the
// claimed size.
func readSized(r io.Reader, size int) ([]byte, error) {
	b := make([]byte, min(size, frameStep))
	for n := 0; ; {
		if _, err := io.ReadFull(r, b[n:]); err != nil {
			return nil, err
		}
		if n = len(b); n == size {
			return b, nil
		}
		b = append(b, make([]byte, min(size-n, n))...)
	}
}
