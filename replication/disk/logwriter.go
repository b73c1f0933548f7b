package disk

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/internal/mono"
)

// ErrWriteTimeout: the disk did not finish a write of the Raft log in time.
var ErrWriteTimeout = errors.New("write to the Raft log hangs")

// logWriter writes to a log on disk. One goroutine does all writes, and may hang with the disk. The
// callers of do wait for it, but not always to the end.
//
// The library can only handle a failed write in one place: when a leader adds new entries.
// Elsewhere it continues as if the write had succeeded, or as if the old data were still there. For
// example, it still counts on entries that were deleted when their replacements could not be
// written, or on a log that a snapshot was about to replace. Such a follower would accept no more
// entries, and would confirm entries that it does not have. So there are two rules:
//
//   - If a leader's new entries are not written within LogConfig.Timeout, the write has failed. The
//     library's heartbeats do not use the disk, so otherwise a leader whose disk hangs would stay
//     leader for ever and commit nothing. If the entries are written later after all, they are
//     deleted before any other write, because the library will use the same indexes again.
//   - Every other write is awaited, however long it takes, and repeated if it fails, until the node
//     shuts down. If the library must then get a wrong answer, the group is first cut off from the
//     other nodes (LogConfig.Halt).
type logWriter struct {
	LogConfig
	disk logWrites

	// started: the library uses the log. Before that, the caller of a write can handle any error.
	started atomic.Bool

	// requests is unbuffered, so that a write which has not begun can simply be dropped.
	requests chan *write
	done     chan struct{}
	wg       sync.WaitGroup

	hanging  atomic.Int32 // how many writes take longer than Timeout
	lastHang atomic.Int64 // when a write was last found to hang, by mono.Now; 0: never
}

// logWrites are the methods of a raft.LogStore that write.
type logWrites interface {
	StoreLogs(logs []*raft.Log) error
	DeleteRange(min, max uint64) error
}

// write is a write to the log: entries to store, or a range to delete.
type write struct {
	logs     []*raft.Log
	min, max uint64

	answer chan error // holds one
	late   bool       // counted in hanging; only the waiting goroutine uses it

	mu      sync.Mutex
	givenUp bool // nobody waits for the answer
}

// writeSteps is the number of steps in which the time of a write is counted. If this process itself
// stood still (stopped, or on a paused machine), that says nothing about the disk, and counts as
// one step however long it was.
const writeSteps = 10

func newLogWriter(disk logWrites, cfg LogConfig) *logWriter {
	w := &logWriter{LogConfig: cfg, disk: disk, requests: make(chan *write), done: make(chan struct{})}
	w.wg.Go(w.run)
	return w
}

// close ends the goroutine. It waits for a write that hangs, but at most for Timeout. Then it
// returns false, and the log on disk cannot be closed.
func (w *logWriter) close() bool {
	close(w.done)
	ended := make(chan struct{})
	go func() { w.wg.Wait(); close(ended) }()
	select {
	case <-ended:
		return true
	case <-time.After(w.Timeout):
		return false
	}
}

func (w *logWriter) run() {
	for {
		select {
		case r := <-w.requests:
			err := w.execute(r)
			if !r.respond(err) {
				if err == nil {
					err = w.disk.DeleteRange(r.logs[0].Index, r.logs[len(r.logs)-1].Index)
				}
				w.hanging.Add(-1)
			}
			if err != nil {
				w.Failed(err)
			}
		case <-w.done:
			return
		}
	}
}

func (w *logWriter) execute(r *write) error {
	if r.logs != nil {
		return w.disk.StoreLogs(r.logs)
	}
	return w.disk.DeleteRange(r.min, r.max)
}

// respond gives the result to the waiting goroutine. It returns false if r was given up.
func (r *write) respond(err error) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.givenUp {
		r.answer <- err
	}
	return !r.givenUp
}

// giveUp ends the wait for a write that has begun. It returns false if the result is there already.
func (r *write) giveUp() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.givenUp = len(r.answer) == 0
	return r.givenUp
}

// do returns when r is written, or when r has failed and the library can handle that.
func (w *logWriter) do(r *write) error {
	if w.hangs() && w.mayFail(r) {
		return w.timeout(r)
	}
	r.answer = make(chan error, 1)
	t := time.NewTicker(w.Timeout / writeSteps)
	defer t.Stop()
	begun := false
	requests := w.requests // nil: r has begun
	for steps := 0; ; {
		select {
		case requests <- r:
			requests, begun = nil, true
		case err := <-r.answer:
			if err == nil || w.mayFail(r) {
				w.notLate(r)
				return err
			}
			begun = false // it is repeated at the next step
		case <-t.C:
			if !begun {
				requests = w.requests
			}
			if steps++; steps < writeSteps {
				continue
			}
			if err := w.overdue(r, begun); err != nil {
				return err
			}
		case <-w.done:
			w.notLate(r)
			return raft.ErrRaftShutdown
		}
	}
}

// mayFail reports whether the library can handle a failure of r.
func (w *logWriter) mayFail(r *write) bool {
	return !w.started.Load() || r.logs != nil && w.Leads()
}

// overdue returns an error if the wait for r ends, or nil if it continues.
func (w *logWriter) overdue(r *write, begun bool) error {
	if len(r.answer) > 0 {
		return nil // just in time
	}
	if !r.late {
		r.late = true
		w.hanging.Add(1)
	}
	w.lastHang.Store(mono.Now())
	switch {
	case w.mayFail(r) && !begun:
		w.notLate(r)
		return w.timeout(r)
	case w.mayFail(r):
		if !r.giveUp() {
			return nil
		}
		return w.timeout(r) // run counts it as hanging until it ends
	}
	select {
	case <-w.Stopping:
		w.Halt()
		w.notLate(r)
		return raft.ErrRaftShutdown
	default:
		return nil
	}
}

func (w *logWriter) timeout(r *write) error {
	if w.started.Load() {
		w.GaveUp(r.logs)
	}
	return fmt.Errorf("%w: over %v", ErrWriteTimeout, w.Timeout)
}

// notLate stops counting r as hanging.
func (w *logWriter) notLate(r *write) {
	if r.late {
		r.late = false
		w.hanging.Add(-1)
	}
}

func (w *logWriter) hangs() bool { return w.hanging.Load() > 0 }

// watch runs a write to another store on the same disk. The Raft library must wait for the result,
// so a write that exceeds the timeout does not fail: it is only counted as hanging.
func (w *logWriter) watch(write func() error) error {
	t := time.AfterFunc(w.Timeout, func() {
		w.lastHang.Store(mono.Now())
		w.hanging.Add(1)
	})
	err := write()
	if !t.Stop() {
		w.hanging.Add(-1)
	}
	return err
}
