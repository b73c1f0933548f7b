package delivery

import (
	"context"
	"errors"
	"math"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// A sharedReader reads a partition from Kafka for one resume, since or history. It fetches nothing by itself: it takes
// the batch that continues its position, from those that were fetched recently or else from a pass (replay_pass.go).
// Which batch it gets affects only the cost. What its client gets follows from the reader's own position and subject.
//
// A pass waits until its readers have gone through a batch, so a reader must wait for nothing while it has one. If its
// client or the CPU is busy, it pauses: it gives the batch back, and later continues from its position. So that this
// needs no second fetch, a limited number of paused readers keep their batch.
//
// A sharedReader belongs to one goroutine, which must call close. While that waits in a queue, a pass may call serve.
type sharedReader struct {
	// Set once.
	reads   *sharedReads
	who     rights.User
	log     *cache.Log
	tp      bridge.TopicPartition
	subject *protocol.Subject
	got     chan handout // what a pass has for the waiting reader; one slot

	epoch  bridge.Epoch    // see headEpoch
	at     bridge.Position // the reader has everything up to here
	offset bridge.Offset   // no record after at has a lower offset
	end    bridge.Offset   // where the cache began at the last seek
	// isPaused is set from a pause until the reader has finished that batch, and isSlow until it has finished one without
	// a pause.
	isPaused, isSlow bool
	handedBy         *sync.WaitGroup // the pass that waits for this reader, or nil
	cpu              listReader
	kept             keptBatch
	emit             func(bridge.Replayed) (bridge.Position, error) // that of the current call of read

	// Guarded by sharedReads.mu.
	isServed  bool // a pass has taken the reader from its queue, and is yet to give it a handout or to queue it again
	isLeaving bool // its context has ended meanwhile
}

var (
	errPaused   = errors.New("the reader cannot take more records now")
	errNewEpoch = errors.New("the partition has a new epoch, so the position must be resolved again")
)

// headEpoch returns the newest epoch of a log. A caller reads it before it resolves a position, and the resolution holds
// for as long as the epoch stays the same: whatever changes the meaning of offsets, or loses records, opens a new epoch.
func headEpoch(log *cache.Log) bridge.Epoch { return log.Bounds().Head.Epoch }

func (svc *Service) newSharedReader(who rights.User, log *cache.Log, subject *protocol.Subject) *sharedReader {
	return &sharedReader{
		reads: svc.reads, who: who, log: log, subject: subject, got: make(chan handout, 1),
		tp:  bridge.TopicPartition{Topic: log.Topic(), Partition: log.Partition()},
		cpu: listReader{svc: svc, who: who},
	}
}

// seek makes the reader continue after a position, which was resolved in that epoch.
func (r *sharedReader) seek(at bridge.Position, how *bridge.Resolution, epoch bridge.Epoch) {
	if epoch != r.epoch {
		r.kept.release()
	}
	// After a failover, a client's position is one of the old Kafka, and how.At is its translation.
	if how.At.After(at) {
		at = how.At
	}
	r.epoch, r.at, r.offset, r.end = epoch, at, how.Offset, r.cacheStart()
	if r.end == 0 && at.Epoch == 0 {
		// No record has come since the cluster's first start, so nothing says how many there are before it.
		r.end = r.offset + math.MaxInt32
	}
	r.cpu.priority = listPriority(int(min(r.end-r.offset, math.MaxInt32)))
}

// cacheStart returns about the offset at which the cache begins. Only the order of replays depends on it.
func (r *sharedReader) cacheStart() bridge.Offset {
	bounds := r.log.Bounds()
	for _, at := range []bridge.Position{bounds.Base, bounds.Head} {
		offset, ok := r.reads.svc.Backend.OffsetOf(r.tp, at)
		if ok {
			return offset + 1
		}
	}
	return 0
}

func (r *sharedReader) close() { r.kept.release() }

// read calls emit with consecutive batches, which have at least the records of the subject, until emit returns an error.
// For bridge.ErrStop it returns nil. emit must neither wait nor change the records. It may return errPaused with the
// position up to which it has taken them, and the next call of read then continues there. Another goroutine may call emit
// while read waits.
func (r *sharedReader) read(ctx context.Context, emit func(bridge.Replayed) (bridge.Position, error)) error {
	defer r.giveBack()
	defer r.cpu.release()
	r.emit = emit
	hadTurn := false // A reader that has queued for the CPU does not queue again before it has made progress.
	for {
		batch, err := r.next(ctx)
		if err != nil {
			return unlessStop(err)
		}
		if batch == nil {
			continue
		}
		part := batch.partFor(r.subject, r.at)
		if len(part.Records) > fewRecords && !hadTurn && r.cpu.acquire(noWait) != nil {
			r.pause(batch, r.at)
			r.giveBack()
			if err := r.cpu.acquire(ctx); err != nil {
				return err
			}
			hadTurn = true
			continue
		}
		err = r.take(batch, part)
		r.cpu.release()
		hadTurn = false
		if err != nil {
			return unlessStop(err)
		}
	}
}

func unlessStop(err error) error {
	if errors.Is(err, bridge.ErrStop) {
		return nil
	}
	return err
}

// take emits the reader's part of a batch, and moves on as far as that was taken.
func (r *sharedReader) take(batch *sharedBatch, part bridge.Replayed) error {
	reached, err := r.emit(part)
	switch {
	case err == nil:
		r.advance(batch, batch.At)
	case errors.Is(err, errPaused):
		r.pause(batch, reached)
	}
	return err
}

// serve goes through a batch for a waiting reader. If the reader has many records in it, serve leaves that to the reader's
// own goroutine, and adds that to woken.
func (r *sharedReader) serve(batch *sharedBatch, woken *sync.WaitGroup) handout {
	part := batch.partFor(r.subject, r.at)
	if len(part.Records) > fewRecords {
		woken.Add(1)
		return handout{batch: batch, readers: woken}
	}
	return handout{err: r.take(batch, part)}
}

// noWait has ended, so a semaphore grants a permit for it only if one is free.
var noWait = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// next returns the batch that continues the reader's position. If passes serve the reader while it waits, next returns the
// error of emit instead, or nil if the caller must ask again.
func (r *sharedReader) next(ctx context.Context) (*sharedBatch, error) {
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if headEpoch(r.log) != r.epoch {
		return nil, errNewEpoch
	}
	batch := r.kept.get()
	if batch != nil && batch.continues(r.at) {
		return batch, nil
	}
	if r.isPaused {
		batch = r.reads.recentFor(r)
		if batch != nil {
			return batch, nil
		}
		// The reader has lost its batch. Unless it may keep the next one, it could fetch the same records after each pause.
		r.cpu.release()
		if err := r.kept.acquire(ctx, r.reads, r.who); err != nil {
			return nil, err
		}
	}
	batch = r.reads.recentOrEnqueue(r)
	// The pass goes on only now, when it can see that this reader wants more.
	r.giveBack()
	if batch != nil {
		return batch, nil
	}
	r.cpu.release()
	var got handout
	select {
	case got = <-r.got:
	case <-ctx.Done():
		if r.reads.dequeue(r) {
			return nil, ctx.Err()
		}
		got = <-r.got
	}
	r.handedBy = got.readers
	return got.batch, got.err
}

// giveBack lets the pass go on that has handed the reader its batch.
func (r *sharedReader) giveBack() {
	if r.handedBy != nil {
		r.handedBy.Done()
		r.handedBy = nil
	}
}

// advance moves the reader to a position in a batch, or at its end.
func (r *sharedReader) advance(batch *sharedBatch, to bridge.Position) {
	if to.After(r.at) {
		r.at, r.offset = to, max(r.offset, batch.offsetAfter(to))
	}
	if !batch.continues(r.at) {
		r.isSlow, r.isPaused = r.isPaused, false
		r.kept.release()
	}
}

func (r *sharedReader) pause(batch *sharedBatch, at bridge.Position) {
	r.isPaused, r.isSlow = true, true
	r.advance(batch, at)
	if r.isPaused && r.kept.acquire(noWait, r.reads, r.who) == nil {
		r.kept.set(batch)
	}
}

// keepTime is how long a reader may keep a batch while other readers wait for a permit to keep theirs.
const keepTime = 500 * time.Millisecond

// A keptBatch is the batch in which a reader has paused, with the permit for its memory.
type keptBatch struct {
	mu    sync.Mutex
	batch *sharedBatch
	end   func() // releases the permit; nil without one
	timer *time.Timer
}

// acquire waits for a permit, unless it has one.
func (k *keptBatch) acquire(ctx context.Context, reads *sharedReads, who rights.User) error {
	k.mu.Lock()
	hasPermit := k.end != nil
	k.mu.Unlock()
	if hasPermit {
		return nil
	}
	end, err := reads.keptBatches.Acquire(ctx, who, nil)
	if err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.end = end
	k.timer = time.AfterFunc(keepTime, func() {
		if reads.keptBatches.HasWaiters(who) {
			k.release()
		}
		k.mu.Lock()
		defer k.mu.Unlock()
		if k.end != nil {
			k.timer.Reset(keepTime)
		}
	})
	return nil
}

// set keeps a batch, unless the permit was taken back meanwhile.
func (k *keptBatch) set(batch *sharedBatch) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.end != nil {
		k.batch = batch
	}
}

func (k *keptBatch) get() *sharedBatch {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.batch
}

func (k *keptBatch) release() {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.end != nil {
		k.timer.Stop()
		k.end()
		k.batch, k.end = nil, nil
	}
}
