package replica

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/keyoffsets"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/mono"
)

// A backfill adds the ranges to the index of keys that readers had to scan. It reads one at a time from Kafka, newest
// first, because most readers need the newest records.
type backfill struct {
	b       *Replica
	wake    chan struct{} // It has one slot.
	bytes   atomic.Int64
	replays atomic.Int32 // So many replays are running, which go first.
	logged  limiter.LogThrottle

	mu      sync.Mutex
	waiting []backfillJob // The first is being read.
}

type backfillJob struct {
	p      *Partition
	id     epochID
	series keyoffsets.Series
	keyoffsets.Range
}

const (
	// maxBackfillJobs limits the queue. A later reader asks again for what did not fit.
	maxBackfillJobs = 4096
	// A range is read in steps from its end, each forwards. A step doubles while it has fewer bytes than this, because
	// its last fetch brings records of the step before, and because compaction may have left little.
	firstBackfillStep, backfillStepBytes = 1 << 14, 32 << 20
	// maxBackfillYield is how long one fetch waits for replays. They may never end while they have to scan.
	maxBackfillYield, backfillYieldStep = time.Second, 20 * time.Millisecond
	// backfillRetry is the pause after a failure, so that readers do not make the backfill repeat it without end.
	backfillRetry = 10 * time.Second
)

var (
	errNoRoom      = errors.New("the index has no room: raise TIDEWIRE_KEY_INDEX_BYTES, or free the disk")
	errLacksSchema = errors.New("a schema of the records is not available")
)

func newBackfill(b *Replica) *backfill { return &backfill{b: b, wake: make(chan struct{}, 1)} }

// request queues a job, or widens the waiting one of its series.
func (f *backfill) request(job backfillJob) {
	f.mu.Lock()
	defer f.mu.Unlock()
	i := slices.IndexFunc(f.waiting, func(other backfillJob) bool { return other.p == job.p && other.id == job.id })
	if i >= 0 {
		f.waiting[i].From, f.waiting[i].To = min(f.waiting[i].From, job.From), max(f.waiting[i].To, job.To)
	} else if len(f.waiting) < maxBackfillJobs {
		f.waiting = append(f.waiting, job)
	}
	select {
	case f.wake <- struct{}{}:
	default:
	}
}

func (f *backfill) status() (bytes int64, waiting int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.bytes.Load(), len(f.waiting)
}

// next removes a job that is done, unless it was widened meanwhile, and returns the one to do.
func (f *backfill) next(done backfillJob) (job backfillJob, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if done.p != nil {
		first := f.waiting[0]
		f.waiting = slices.Delete(f.waiting, 0, 1)
		if first != done {
			f.waiting = append(f.waiting, first)
		}
	}
	if len(f.waiting) == 0 {
		return job, false
	}
	return f.waiting[0], true
}

func (f *backfill) run(ctx context.Context) {
	for {
		select {
		case <-f.wake:
		case <-ctx.Done():
			return
		}
		for job, ok := f.next(backfillJob{}); ok && ctx.Err() == nil; job, ok = f.next(job) {
			err := f.cover(ctx, job)
			if _, isDeleted := errors.AsType[*port.OffsetOutOfRangeError](err); err == nil || isDeleted || ctx.Err() != nil {
				continue
			}
			if f.logged.Allow(time.Hour) {
				f.b.log.Warn().Err(err).Str("topic", job.p.TP.Topic).Int32("partition", job.p.TP.Partition).
					Msg("cannot backfill the key index: clients that catch up on these records read the whole partition")
			}
			_ = mono.Sleep(ctx, backfillRetry)
		}
	}
}

// cover reads what the index lacks of a job's range.
func (f *backfill) cover(ctx context.Context, job backfillJob) error {
	uncovered, err := f.b.keyIndex.Uncovered(ctx, job.series, job.Range)
	step := port.Offset(firstBackfillStep)
	for _, r := range slices.Backward(uncovered) {
		if !f.b.keyIndex.HasRoom() {
			return errNoRoom
		}
		f.b.log.Info().Str("topic", job.p.TP.Topic).Int32("partition", job.p.TP.Partition).Int64("from", int64(r.From)).Int64("to", int64(r.To)).
			Msg("backfilling the key index from Kafka, because a client has asked for these records")
		for to := r.To; to > r.From; {
			from, before := max(r.From, to-step), f.bytes.Load()
			if err := f.read(ctx, job, from, to); err != nil {
				return err
			}
			to = from
			if f.bytes.Load()-before < backfillStepBytes {
				step = min(2*step, r.To)
			}
		}
	}
	return err
}

// read adds a range fetch by fetch, with the checks of a replay.
func (f *backfill) read(ctx context.Context, job backfillJob, from, to port.Offset) error {
	p := job.p
	var pause time.Duration
	r := port.ReplayRange{Topic: job.id.topic, From: p.Scale.Edge(from), To: p.Scale.Edge(to), Impatient: true}
	r.Before = func(ctx context.Context) error { return f.yield(ctx, pause) }
	return f.b.ReplayRange(ctx, p, r, func(fetched port.Fetched) error {
		began := time.Now()
		f.bytes.Add(int64(fetched.Bytes))
		covers := keyoffsets.Range{From: p.Scale.Kafka(fetched.From), To: p.Scale.Kafka(fetched.Next)}
		isSame := false
		p.View(func(l *ledger.Ledger) {
			span, isRead := p.spanAt(l, covers.From)
			isSame = isRead && span.epochID == job.id && covers.To <= span.To && l.Leaders().Matches(fetched, fetched.Next)
		})
		if !isSame {
			return ErrLogChanged
		}
		records, lacksSchema := f.b.schemas.decode(ctx, p, job.id.topic, fetched.Records)
		// Everybody fetches a record whose key stays unknown. During an outage of the registry, that would be all records.
		if lacksSchema && p.rekeys() && f.b.schemas.isUnreachable() {
			return errLacksSchema
		}
		k := p.keyBatchOf(job.series, covers, records)
		k.addDecoded(records)
		if fetched.Unreadable != nil {
			k.addAnyKey(p.Scale.Edge(covers.To - 1)) // A reader may start anywhere in the range, so its end is the gap.
		}
		k.finish()
		// The backfill takes at most half of a core, and half of the rate that replays may have.
		pause = time.Since(began)
		if rate := f.b.cfg.ReplayBytes; rate > 0 {
			pause = max(pause, 2*time.Duration(fetched.Bytes)*time.Second/time.Duration(rate))
		}
		return ctx.Err()
	})
}

// yield waits before a fetch: for its pause, and then for the replays.
func (f *backfill) yield(ctx context.Context, pause time.Duration) error {
	err := mono.Sleep(ctx, pause)
	for waited := time.Duration(0); err == nil && f.replays.Load() > 0 && waited < maxBackfillYield; waited += backfillYieldStep {
		err = mono.Sleep(ctx, backfillYieldStep)
	}
	if err == nil && !f.b.keyIndex.HasRoom() {
		return errNoRoom
	}
	return err
}

// addDecoded adds records as a replay has them before Rekey.
func (k *keyBatch) addDecoded(records []port.Record) {
	if !k.p.rekeys() {
		k.add(records)
		return
	}
	positions := make([]port.Position, len(records)) // The index needs only the offsets.
	for len(records) > 0 {
		to := k.p.Rekey(records, positions)
		k.addRekeyed(to)
		records, positions = records[to.Used:], positions[to.Used:]
	}
}
