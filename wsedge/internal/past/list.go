package past

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/waitctx"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// A List is what Locate has found of a list's rows in one partition. The zero value stands for the changes after any position.
type List struct {
	// HasHidden is set once a page or a query of Continue has left out a record because of a conflicting one.
	HasHidden bool

	result       *bridge.State   // the query result to send first; if nil, Continue queries the state
	page         *firstPage      // the page to send first; nil for the whole state
	SnapshotHead bridge.Position // see bridge.StateQuery.Whole
	priority     listPriority
}

// IsShort reports whether the list is known to have few rows in all its partitions.
func (l *List) IsShort() bool { return l.priority.isShort }

// maxListWait is how long a replay keeps a long query result while it waits for a slow client. The result pins
// an old version of the index, which costs more memory with every change.
const maxListWait = 30 * time.Second

// KeepDuring calls wait, and forgets a long query result if that takes longer than maxListWait.
func (l *List) KeepDuring(wait func()) {
	var result atomic.Pointer[bridge.State]
	result.Store(l.result)
	l.result = nil
	if !l.IsShort() {
		defer time.AfterFunc(maxListWait, func() { result.Store(nil) }).Stop()
	}
	wait()
	l.result = result.Load()
}

// NewListReader returns a reader for a list, which may go on to the list's other partitions. Unless onWait is nil, it is
// called whenever the reader gives up its CPU permit to wait, or loses it.
func (svc *Service) NewListReader(who rights.User, l *List, onWait func()) *ListReader {
	r := svc.newListReader(who, l.priority)
	r.onWait = onWait
	r.cpu.OnExpiry(onWait)
	return r
}

// Continue emits the rows that a client lacks who has a list up to a position. After an error it may be called again,
// unless IsStateLost is true for that.
func (r *ListReader) Continue(ctx context.Context, l *List, subject *protocol.Subject, within bridge.KeyRange, after protocol.PartitionPosition, emit func(bridge.Replayed) error) (err error) {
	list := l.result
	l.result = nil // A list that has been read can take megabytes while the client is slow.
	if list == nil {
		q := stateQuery(subject, after.Partition, after.Position)
		q.Whole, q.Again, q.Borrow, q.Within = l.SnapshotHead, true, true, within
		if list, err = l.next(waitctx.OnWait(ctx, r.Release), r.svc.Backend, q); err != nil {
			return err
		}
		l.HasHidden = l.HasHidden || list.Hidden != bridge.Position{}
	}
	if list.Len() > largeList {
		return r.readLarge(ctx, list, emit)
	}
	return r.read(ctx, list, emit)
}

// next returns what the replay must send next: the rest of the first page, or else the result of the query
// q.
func (l *List) next(ctx context.Context, backend Backend, q bridge.StateQuery) (*bridge.State, error) {
	page := l.page
	if page == nil || !page.head.After(q.After) {
		l.page = nil
		return backend.State(ctx, q)
	}
	current, err := backend.StateOfKeys(ctx, q.TP, page.keys)
	if err != nil {
		return nil, err
	}
	return page.listOf(q.TP, current), nil
}

var errYielded = errors.New("others wait while the client reads a large list slowly")

// readLarge reads a large list under one of the maxLargeLists permits. If the client is slow and other lists
// are waiting, it stops with errYielded, and the next attempt queues again for the remainder. A per-user quota
// alone would not help, because there may be more slow users than permits.
func (r *ListReader) readLarge(ctx context.Context, list *bridge.State, emit func(bridge.Replayed) error) error {
	svc := r.svc
	r.Release()
	end, err := svc.large.Acquire(ctx, r.who, func() { svc.Limits.Reached(limits.Replays) })
	if err != nil {
		return err
	}
	defer end()
	// waited counts only the time spent on the client, not on the queue. So on a busy node lists finish one
	// after the other instead of preempting each other.
	var waited time.Duration
	return r.read(ctx, list, func(batch bridge.Replayed) error {
		begun := time.Now()
		if err := emit(batch); err != nil || batch.At == list.Head {
			return err
		}
		if waited += time.Since(begun); waited >= yieldAfter && svc.large.HasWaiters(r.who) {
			return errYielded
		}
		return nil
	})
}
