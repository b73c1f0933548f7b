package replica

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/keyoffsets"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/limiter"
	"github.com/tidewire/tidewire/internal/mono"
)

// A backfill adds the ranges to the index of keys that readers had to scan. It reads them from Kafka in turn, a step at
// a time and newest first, because most readers need the newest records. Its fetches have a fixed share of the brokers'
// queues and of the rate. They must not wait for replays, which may never end while they have to scan.
type backfill struct {
	b     *Replica
	wake  chan struct{} // It has one slot.
	bytes atomic.Int64

	logged, announced limiter.LogThrottle

	mu      sync.Mutex
	reading []backfillJob // Each has its turn.
	waiting []backfillJob // The first is next.
	// pauseEnds is when the next fetch may start: see pause.
	pauseEnds time.Time
}

type backfillJob struct {
	p      *Partition
	id     epochID
	series keyoffsets.Series
	keyoffsets.Range
	step port.Offset
}

const (
	// maxBackfillJobs limits the queue. A later reader asks again for what did not fit.
	maxBackfillJobs = 4096
	// A range is read in steps from its end, each forwards. A step doubles while it has fewer bytes than this, because
	// its last fetch brings records of the step before, and because compaction may have left little.
	firstBackfillStep, backfillStepBytes = 1 << 14, 32 << 20
	// backfillReaders is how many partitions are read at once. With one, round trips would keep the backfill far below
	// its share while many partitions are scanned.
	backfillReaders = fetchqueue.MaxWidth / 4
	// backfillRetry is the pause after a failure, so that readers do not make the backfill repeat it without end.
	backfillRetry = 10 * time.Second
	// backfillTimeout limits one fetch, so that a partition which Kafka does not serve cannot hold up the others.
	backfillTimeout = time.Minute
)

var (
	errUnwritable  = errors.New("the index cannot write its files: free the disk")
	errNoRecords   = errors.New("no broker has sent the records within a minute")
	errLacksSchema = errors.New("a schema of the records is not available")
)

func newBackfill(b *Replica) *backfill { return &backfill{b: b, wake: make(chan struct{}, 1)} }

// request widens the waiting job of a series, or queues one. A new job goes before those that have had a turn, because
// a small topic is done after one.
func (f *backfill) request(job backfillJob) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, jobs := range [][]backfillJob{f.reading, f.waiting} {
		if i := slices.IndexFunc(jobs, job.hasSeriesOf); i >= 0 {
			jobs[i].From, jobs[i].To = min(jobs[i].From, job.From), max(jobs[i].To, job.To)
			return
		}
	}
	if len(f.waiting) < maxBackfillJobs {
		at := len(f.waiting)
		for at > 0 && f.waiting[at-1].step > 0 {
			at--
		}
		f.waiting = slices.Insert(f.waiting, at, job)
		f.wakeReader()
	}
}

func (job backfillJob) hasSeriesOf(other backfillJob) bool {
	return other.p == job.p && other.id == job.id
}

func (f *backfill) wakeReader() {
	select {
	case f.wake <- struct{}{}:
	default:
	}
}

func (f *backfill) status() (bytes int64, waiting int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.bytes.Load(), len(f.reading) + len(f.waiting)
}

// next begins the turn of the first job that waits.
func (f *backfill) next() (job backfillJob, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.waiting) == 0 {
		return job, false
	}
	job = f.waiting[0]
	f.waiting = slices.Delete(f.waiting, 0, 1)
	f.reading = append(f.reading, job)
	if len(f.waiting) > 0 {
		f.wakeReader()
	}
	return job, true
}

// requeue ends the turn of a job. What is left of it, or was requested meanwhile, goes to the end of the queue.
func (f *backfill) requeue(job, left backfillJob) {
	f.mu.Lock()
	defer f.mu.Unlock()
	i := slices.IndexFunc(f.reading, job.hasSeriesOf)
	if f.reading[i] != job {
		left.Range = f.reading[i].Range
	}
	f.reading = slices.Delete(f.reading, i, i+1)
	if left.From < left.To {
		f.waiting = append(f.waiting, left)
	}
}

// pause keeps all readers from fetching for a duration that counts from a time, or else from the end of earlier pauses.
func (f *backfill) pause(from time.Time, duration time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.pauseEnds.After(from) {
		from = f.pauseEnds
	}
	// Readers that fail together must not add up their pauses.
	f.pauseEnds = from.Add(min(duration, backfillRetry-time.Until(from)))
}

func (f *backfill) awaitPause(ctx context.Context) error {
	f.mu.Lock()
	ends := f.pauseEnds
	f.mu.Unlock()
	return mono.Sleep(ctx, time.Until(ends))
}

func (f *backfill) run(ctx context.Context) {
	var readers sync.WaitGroup
	for range backfillReaders {
		readers.Go(func() { f.runReader(ctx) })
	}
	readers.Wait()
}

func (f *backfill) runReader(ctx context.Context) {
	for f.awaitPause(ctx) == nil && ctx.Err() == nil {
		job, ok := f.next()
		if !ok {
			select {
			case <-f.wake:
			case <-ctx.Done():
			}
			continue
		}
		left, err := f.coverStep(ctx, job)
		if err != nil {
			left.To = left.From
		}
		if _, isDeleted := errors.AsType[*port.OffsetOutOfRangeError](err); err != nil && !isDeleted && ctx.Err() == nil {
			if f.logged.Allow(time.Hour) {
				f.b.log.Warn().Err(err).Str("topic", job.p.TP.Topic).Int32("partition", job.p.TP.Partition).
					Msg("cannot backfill the key index: clients that catch up on these records read the whole partition, and last and before do not reach them")
			}
			f.pause(time.Now(), backfillRetry)
		}
		f.requeue(job, left)
	}
}

// coverStep reads the newest records that the index lacks of a job's range, and returns the rest of the job.
func (f *backfill) coverStep(ctx context.Context, job backfillJob) (left backfillJob, err error) {
	uncovered, err := f.b.keyIndex.Uncovered(ctx, job.series, job.Range)
	if len(uncovered) > 0 && !f.b.keyIndex.IsWritable() {
		return job, errUnwritable
	}
	if len(uncovered) == 0 || !f.b.keyIndex.WouldKeep(job.series, uncovered[len(uncovered)-1].To) {
		job.To = job.From
		return job, err
	}
	if f.announced.Allow(time.Minute) {
		_, waiting := f.status()
		f.b.log.Info().Str("topic", job.p.TP.Topic).Int32("partition", job.p.TP.Partition).
			Int64("from", int64(uncovered[0].From)).Int64("to", int64(uncovered[len(uncovered)-1].To)).Int("ranges", waiting).
			Msg("backfilling the key index from Kafka, because a client has asked for these records")
	}
	r := uncovered[len(uncovered)-1]
	job.step = max(job.step, firstBackfillStep)
	job.To = max(r.From, r.To-job.step)
	bytes, err := f.read(ctx, job, job.To, r.To)
	if bytes < backfillStepBytes && r.To-job.To == job.step {
		job.step *= 2
	}
	return job, err
}

// read adds a range fetch by fetch, with the checks of a replay. It returns how many bytes Kafka has sent.
func (f *backfill) read(ctx context.Context, job backfillJob, from, to port.Offset) (bytes int, err error) {
	p := job.p
	r := port.ReplayRange{Topic: job.id.topic, From: p.Scale.Edge(from), To: p.Scale.Edge(to), Impatient: true, IsBackfill: true}
	r.Before = f.beforeFetch
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	deadline := time.AfterFunc(backfillTimeout, func() { cancel(errNoRecords) })
	defer deadline.Stop()
	err = f.b.ReplayRange(ctx, p, r, func(fetched port.Fetched) error {
		began := time.Now()
		f.bytes.Add(int64(fetched.Bytes))
		bytes += fetched.Bytes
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
		if lacksSchema && p.rekeys() && (f.b.schemas.isUnreachable() || f.b.schemas.hasRefusals()) {
			return errLacksSchema
		}
		k := p.keyBatchOf(job.series, covers, records)
		k.addDecoded(records)
		if job.id.epoch == 0 {
			k.addUndated(records, f.b.unreadBound().newest)
		}
		if fetched.Unreadable != nil {
			k.addAnyKey(p.Scale.Edge(covers.To - 1)) // A reader may start anywhere in the range, so its end is the gap.
		}
		p.keyIndex.Backfill(k.series, k.Batch)
		f.pause(began, 2*time.Since(began)) // All readers together take at most half of a core.
		deadline.Reset(backfillTimeout)
		return ctx.Err()
	})
	return bytes, cmp.Or(context.Cause(ctx), err)
}

func (f *backfill) beforeFetch(ctx context.Context) error {
	err := f.awaitPause(ctx)
	if err == nil && !f.b.keyIndex.IsWritable() {
		return errUnwritable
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

// addUndated makes everybody fetch the records from before the first start whose age is unknown. A replay reports
// them as gaps, which all readers of the partition get.
func (k *keyBatch) addUndated(records []port.Record, newest int64) {
	for i := range records {
		if records[i].Timestamp < minTimestamp || records[i].Timestamp > newest {
			k.addAnyKey(records[i].Offset)
		}
	}
}
