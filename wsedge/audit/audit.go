// Package audit writes the audit log: who subscribed, read a history, published or was refused,
// when and from which address. Each line is a JSON object.
//
// Add adds a line to a buffer in memory and does not block. One goroutine writes the buffer to the
// log's sink, and tries again what the sink does not take. While the sink fails, the buffer fills
// up, and then lines are left out. The log says how many, in the place where they are missing.
package audit

import (
	"bytes"
	"context"
	"net/netip"
	"strconv"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/wsedge/limits"
)

// An Action is what a client wanted to do.
type Action string

// Actions as they are written in the log.
const (
	Connect   Action = "connect" // only if it was refused
	Auth      Action = "auth"    // only if it was refused
	Subscribe Action = "subscribe"
	History   Action = "history"
	Publish   Action = "publish"
	Hold      Action = "hold" // with a value
)

// Results of successful actions. Any other result is the code of the error that the client got.
const (
	OK        = "ok"
	Duplicate = "duplicate" // a publish that was already written before
)

// Event is something that a client did or was refused. Empty fields are left out of the line.
type Event struct {
	Action  Action
	Result  string
	User    string // the token's user
	Token   string // the token's claim jti
	Address netip.Addr
	Session uint64
	Subject string // of the records

	// Where a publish was written, if it was.
	Partition int32
	Offset    int64
}

// Sink stores the log. Only one goroutine calls it.
type Sink interface {
	// Write gets whole lines, each with a newline at its end. It returns how many bytes it has
	// stored. The rest is given to it again. It returns when ctx ends.
	Write(ctx context.Context, lines []byte) (int, error)
	Close() error
}

const (
	// maxWaiting limits the lines that wait to be written, in bytes.
	maxWaiting = 4 << 20
	// maxText is the length limit for a user, a token's id and a subject in a line, in bytes.
	maxText = 1 << 10
	// retryPause is the time between a failure and the next attempt.
	retryPause = time.Second
	// warnEvery is how often a failing sink is logged.
	warnEvery = time.Minute
	// keepBuffer is the capacity of the largest buffer that is kept for later lines.
	keepBuffer = 64 << 10
	timeFormat = "2006-01-02T15:04:05.000Z"
)

var newline = []byte{'\n'}

// Log is an audit log. Any goroutine may call Add.
type Log struct {
	node     string
	sink     Sink
	report   zerolog.Logger // for messages about a failing sink
	maxBytes int            // limit for waiting, in bytes
	pause    time.Duration

	wake   chan struct{} // one slot: there are lines to write
	cancel context.CancelFunc
	ctx    context.Context
	done   chan struct{}

	mu      sync.Mutex
	closing bool
	lines   zerolog.Logger // writes to waiting
	waiting bytes.Buffer
	leftOut int64 // lines left out after those in waiting
	written int64 // lines since the start
	missed  int64 // lines left out since the start
}

// New starts the log of a node. Close must follow. It also closes sink.
func New(node string, sink Sink, report zerolog.Logger) *Log {
	l := &Log{node: node, sink: sink, report: report, maxBytes: maxWaiting, pause: retryPause, wake: make(chan struct{}, 1), done: make(chan struct{})}
	l.lines = zerolog.New(&l.waiting)
	l.ctx, l.cancel = context.WithCancel(context.Background())
	go l.run()
	return l
}

// Add adds a line. If too many lines wait, it counts the line as left out. It does not block.
func (l *Log) Add(e Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closing || l.waiting.Len() >= l.maxBytes {
		l.leftOut++
		l.missed++
		return
	}
	now := time.Now()
	l.addLeftOut(now)
	line := l.begin(now, string(e.Action)).Str("result", e.Result)
	for _, f := range [...]struct{ name, text string }{{"user", e.User}, {"token", e.Token}, {"subject", e.Subject}} {
		if f.text != "" {
			line.Str(f.name, limits.Shorten(f.text, maxText))
		}
	}
	if e.Action == Publish && (e.Result == OK || e.Result == Duplicate) {
		line.Int32("partition", e.Partition).Int64("offset", e.Offset)
	}
	if e.Address.IsValid() {
		line.Str("address", e.Address.String())
	}
	if e.Session != 0 {
		line.Str("session", strconv.FormatUint(e.Session, 36))
	}
	line.Send()
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

func (l *Log) begin(now time.Time, action string) *zerolog.Event {
	return l.lines.Log().Str("time", now.UTC().Format(timeFormat)).Str("node", l.node).Str("action", action)
}

// addLeftOut adds the line that says how many lines are missing here. mu is held.
func (l *Log) addLeftOut(now time.Time) {
	if l.leftOut > 0 {
		l.begin(now, "left_out").Int64("lines", l.leftOut).Send()
		l.leftOut = 0
	}
}

// Counts returns how many lines were written and left out since the start. l may be nil.
func (l *Log) Counts() (written, leftOut int64) {
	if l == nil {
		return 0, 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.written, l.missed
}

func (l *Log) run() {
	defer close(l.done)
	var lines bytes.Buffer
	for closing := false; !closing; {
		select {
		case <-l.wake:
		case <-l.ctx.Done():
		}
		lines, closing = l.swap(lines)
		if !l.write(lines.Bytes()) {
			return
		}
	}
}

// swap returns the waiting lines, and puts spare in their place. closing means that no more lines
// will follow.
func (l *Log) swap(spare bytes.Buffer) (lines bytes.Buffer, closing bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closing {
		l.addLeftOut(time.Now())
	}
	if spare.Reset(); spare.Cap() > keepBuffer {
		spare = bytes.Buffer{}
	}
	lines, l.waiting = l.waiting, spare
	return lines, l.closing
}

// write gives lines to the sink until it has stored all. It returns false if Close has stopped
// waiting for that.
func (l *Log) write(lines []byte) bool {
	var throttle limiter.LogThrottle
	warned := false
	for len(lines) > 0 {
		n, err := l.sink.Write(l.ctx, lines)
		l.mu.Lock()
		l.written += int64(bytes.Count(lines[:n], newline))
		l.mu.Unlock()
		if lines = lines[n:]; err == nil {
			continue
		}
		if l.ctx.Err() != nil {
			l.giveUp(lines, err)
			return false
		}
		if throttle.Allow(warnEvery) {
			warned = true
			l.report.Error().Err(err).Msg("cannot write the audit log (TIDEWIRE_AUDIT): trying again; lines that do not fit into memory are left out")
		}
		_ = mono.Sleep(l.ctx, l.pause)
	}
	if warned {
		l.report.Info().Msg("writing the audit log works again")
	}
	return true
}

func (l *Log) giveUp(lines []byte, err error) {
	l.mu.Lock()
	lost := int64(bytes.Count(lines, newline) + bytes.Count(l.waiting.Bytes(), newline))
	l.missed += lost
	l.mu.Unlock()
	l.report.Error().Err(err).Int64("lines", lost).Msg("could not write the last lines of the audit log")
}

// Close writes the waiting lines, at most until ctx ends, and closes the log.
func (l *Log) Close(ctx context.Context) error {
	l.mu.Lock()
	l.closing = true
	l.mu.Unlock()
	select {
	case l.wake <- struct{}{}:
	default:
	}
	defer context.AfterFunc(ctx, l.cancel)()
	<-l.done
	l.cancel()
	return l.sink.Close()
}
