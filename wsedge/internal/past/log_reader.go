package past

import (
	"context"
	"errors"
	"math"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// A LogReader reads a partition from Kafka for one resume, since or history. It takes the batch that continues its
// position: a recent one, or else from a fetch for its subject (log_own.go) or from a pass (log_pass.go).
// Which batch it gets affects only the cost. What its client gets follows from the reader's own position and subject.
//
// A pass goes through its batch for each waiting reader, so a reader must wait for nothing while it takes records. If its
// client or the CPU is busy, it pauses, and later continues from its position. So that this needs no second fetch, a
// limited number of paused readers keep their batch.
//
// A LogReader belongs to one goroutine, which must call Close. While that waits in a queue, a pass may call take and pause.
type LogReader struct {
	// Set once.
	reads   *sharedReads
	who     rights.User
	request *fetchqueue.Request
	log     *cache.Log
	tp      bridge.TopicPartition
	subject *protocol.Subject
	got     chan error // ends a wait in the queue, with nil if the reader must look for its next batch; one slot
	cpu     *sched.Permit

	epoch   bridge.Epoch    // see HeadEpoch
	at      bridge.Position // the reader has everything up to here
	offset  bridge.Offset   // no record after at has a lower offset
	end     bridge.Offset   // where the cache began at the last seek
	needs   bridge.Offset   // about how many more records it will go through, if it may stop before end
	pace    readerPace
	kept    keptBatch
	ahead   port.Candidates                                // This is what the index of keys has said of the records after at: see log_skip.go.
	fetches int                                            // This counts the fetches whose batches the reader has taken.
	emit    func(bridge.Replayed) (bridge.Position, error) // that of the current call of read

	tombstones *tombstoneInserter // It is nil unless the reader needs tombstones that Kafka lacks.

	own        *subjectReads   // It is nil until the reader has had candidates in its epoch.
	fetch      *ownFetch       // The reader goes through this one's batches, unless it is nil.
	requested  bridge.Position // The reader has read ahead up to here.
	readAhead  int             // It may have so many fetches under way.
	maxGap     float64         // One fetch may have so many bytes between two candidates.
	hasFetched bool            // The reader has chosen its own fetches, and not a pass.

	wait readerWait // guarded by sharedReads.mu
}

// A readerPace says whether a reader keeps up with the fetches.
type readerPace uint8

const (
	paceFast   readerPace = iota // It has finished its last batch without a pause.
	pacePaused                   // It has paused in its current batch.
	paceSlow                     // It has finished its last batch after a pause.
)

// A readerWait says where a reader is in its wait for a pass.
type readerWait uint8

const (
	waitNone    readerWait = iota // It does not wait, or got has its answer.
	waitQueued                    // It is in a readerGroup.
	waitServed                    // A pass has taken it from there, and will answer it or queue it again.
	waitLeaving                   // Its context has ended while it was served, so the pass must answer it.
)

func (r *LogReader) place() groupKey { return groupKey{r.at, r.pace != paceFast} }

var (
	// ErrNotYet means that the caller should resolve its position and try again.
	ErrNotYet = errors.New("the cache does not reach back to the position yet")
	// ErrPaused is for the emit of Read.
	ErrPaused   = errors.New("the reader cannot take more records now")
	errNewEpoch = errors.New("the partition has a new epoch, so the position must be resolved again")
)

// HeadEpoch returns the newest epoch of a log. A caller reads it before it resolves a position, and the resolution holds
// for as long as the epoch stays the same: whatever changes the meaning of offsets, or loses records, opens a new epoch.
func HeadEpoch(log *cache.Log) bridge.Epoch { return log.Bounds().Head.Epoch }

// NewLogReader returns a reader of a subject in one partition. Seek must follow.
func (svc *Service) NewLogReader(who rights.User, request *fetchqueue.Request, log *cache.Log, subject *protocol.Subject) *LogReader {
	return &LogReader{
		reads: svc.reads, who: who, request: request, log: log, subject: subject, got: make(chan error, 1),
		tp:  bridge.TopicPartition{Topic: log.Topic(), Partition: log.Partition()},
		cpu: svc.permit(who, listPriority{}), needs: math.MaxInt32, readAhead: maxReadAhead, maxGap: minFetchBytes,
	}
}

// Seek makes the reader continue after a position, which was resolved in that epoch.
func (r *LogReader) Seek(at bridge.Position, how *bridge.Resolution, epoch bridge.Epoch) {
	if epoch != r.epoch {
		r.Close()
	}
	// After a failover, a client's position is one of the old Kafka, and how.At is its translation.
	at = at.Max(how.At)
	r.ahead, r.fetch, r.requested = port.Candidates{}, nil, bridge.Position{}
	if r.tombstones != nil {
		r.tombstones = &tombstoneInserter{gapTo: r.tombstones.gapTo}
	}
	r.epoch, r.at, r.offset, r.end = epoch, at, how.Offset, r.cacheStart()
	if r.end == 0 && at.Epoch == 0 {
		// No record has come since the cluster's first start, so nothing says how many there are before it.
		r.end = r.offset + math.MaxInt32
	}
	r.expect(r.needs)
}

// expect tells the reader that it will probably stop after so many more records. Only the order of work depends on that.
func (r *LogReader) expect(records bridge.Offset) {
	r.needs = records
	setPriority(r.cpu, priorityOf(int(min(r.end-r.offset, records))))
}

// cacheStart returns about the offset at which the cache begins. Only the order of replays depends on it.
func (r *LogReader) cacheStart() bridge.Offset {
	bounds := r.log.Bounds()
	for _, at := range []bridge.Position{bounds.Base, bounds.Head} {
		offset, ok := r.reads.svc.Backend.OffsetOf(r.tp, at)
		if ok {
			return offset + 1
		}
	}
	return 0
}

// Close releases what the reader keeps, and cancels the fetches that only it has wanted.
func (r *LogReader) Close() {
	r.kept.release()
	r.leaveSubject()
}

// Read calls emit with consecutive batches, which have at least the records of the subject, until emit returns an error.
// For bridge.ErrStop it returns nil. emit must neither wait nor change the records. It may return ErrPaused with the
// position up to which it has taken them, and the next call of read then continues there. Another goroutine may call emit
// while read waits. After InsertTombstones, Read may also return ErrTombstoneGap.
func (r *LogReader) Read(ctx context.Context, emit func(bridge.Replayed) (bridge.Position, error)) error {
	if r.tombstones != nil {
		return r.readWithTombstones(ctx, emit)
	}
	return r.read(ctx, emit)
}

func (r *LogReader) read(ctx context.Context, emit func(bridge.Replayed) (bridge.Position, error)) error {
	defer r.cpu.Release()
	defer func() { r.fetch = nil }() // No limit would account for its memory while the reader waits for its client.
	r.emit = emit
	for {
		var batch *sharedBatch
		err := r.lookAhead(ctx)
		if err == nil {
			batch, err = r.next(ctx)
		}
		if batch != nil {
			part := batch.partFor(r.subject, r.at)
			if len(part.Records) <= fewRecords || r.cpu.TryAcquire() {
				err = r.take(batch, part)
				r.cpu.Release()
			} else {
				r.pause(batch, r.at)
				err = r.cpu.Acquire(ctx)
			}
		}
		if errors.Is(err, bridge.ErrStop) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// take emits the reader's part of a batch, and moves on as far as that was taken.
func (r *LogReader) take(batch *sharedBatch, part bridge.Replayed) error {
	if batch.Fetched > 0 { // Gaps may split one fetch into many batches.
		r.fetches++
	}
	reached, err := r.emit(part)
	switch {
	case err == nil:
		r.advance(batch, batch.At)
	case errors.Is(err, ErrPaused):
		r.pause(batch, reached)
	}
	return err
}

// noWait has ended, so a semaphore grants a permit for it only if one is free.
var noWait = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// next returns the batch that continues the reader's position. If passes serve the reader while it waits, next returns the
// error of emit instead, or nil if the caller must ask again.
func (r *LogReader) next(ctx context.Context) (*sharedBatch, error) {
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if HeadEpoch(r.log) != r.epoch {
		return nil, errNewEpoch
	}
	batch := r.kept.get()
	if batch != nil && batch.continues(r.at) {
		return batch, nil
	}
	batch = r.fetch.batchAfter(r.at)
	if batch == nil && (r.pace == pacePaused || r.isSparse()) {
		batch, r.fetch = r.reads.recentFor(r), nil
	}
	if batch != nil {
		return batch, nil
	}
	if r.pace == pacePaused {
		// The reader has lost its batch. Unless it may keep the next one, it could fetch the same records after each pause.
		r.cpu.Release()
		if err := r.kept.acquire(ctx, r.reads, r.who); err != nil {
			return nil, err
		}
	}
	if r.isSparse() {
		err := r.awaitOwn(ctx, r.request.WillBegin()) // The reader then comes here again, and reads ahead.
		return r.fetch.batchAfter(r.at), err
	}
	batch = r.reads.recentOrEnqueue(r)
	if batch != nil {
		return batch, nil
	}
	r.cpu.Release()
	select {
	case err := <-r.got:
		return nil, err
	case <-ctx.Done():
		if r.reads.dequeue(r) {
			return nil, ctx.Err()
		}
		return nil, <-r.got
	}
}

// advance moves the reader to a position in a batch, or at its end.
func (r *LogReader) advance(batch *sharedBatch, to bridge.Position) {
	if to.After(r.at) {
		r.at, r.offset = to, max(r.offset, batch.offsetAfter(to))
	}
	if batch.continues(r.at) {
		return
	}
	r.kept.release()
	if r.pace == pacePaused {
		r.pace = paceSlow
	} else {
		r.pace = paceFast
	}
}

func (r *LogReader) pause(batch *sharedBatch, at bridge.Position) {
	r.pace, r.fetch = pacePaused, nil
	r.advance(batch, at)
	if r.pace == pacePaused && r.kept.acquire(noWait, r.reads, r.who) == nil {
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
