package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/timesearch"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/mono"
)

// A fillJob prepends older records to the log of one partition. Each step reads the range of offsets that precedes the
// log from Kafka, and readers get those records as soon as the step ends. Offsets have the partition's scale.
type fillJob struct {
	// These are set once.
	p         *Partition
	prepender *cache.Prepender
	began     time.Time
	counted   port.Position // This is Partition.counted from before the job.
	waitLimit *time.Timer   // The filler sets it under the partition's lock when it queues the job.

	// The other fields belong to the worker that has the job.
	to        port.Offset // The log has the records from this offset on.
	from      port.Offset // The job ends at this offset, which is known if isPlanned is set.
	isPlanned bool
	endsEarly bool // Records before from may be within the TTL, but cannot be put into the log.
	isDone    bool
	reached   time.Time // The cluster has read the record at the offset to at about this time.
	last      stepSize  // This is the size of the last step, or zero before the first.
	failures  int       // This counts the steps that have failed in a row.
	retryAt   time.Time
	merges    int // This is cacheFill.merges at the start of the current step or copy.

	source  string
	records int
	bytes   int64 // This is about what the records from Kafka take before they are packed.
}

// A fillStep says how a job takes its next step.
type fillStep struct {
	bytes   int64 // The step's records should take about so many bytes before they are packed.
	isPaced bool  // The step pauses between its fetches, and leaves most of the CPU to live records.
}

// A stepSize is what a step has read, and predicts the next one.
type stepSize struct {
	offsets port.Offset // These are offsets in Kafka.
	bytes   int64
	onWire  port.BatchSizes
}

const (
	// firstStepOffsets is the length of a job's first step, which shows how large the records are.
	firstStepOffsets = 64
	// maxStepGrowth limits how much longer a step is than the last one, whose range may have been nearly empty.
	maxStepGrowth = 16
	// frameOverhead is about the size of the JSON around a value, and of the cache's entry.
	frameOverhead = 160
	// A paced step pauses pauseFactor times as long as it has worked, and at most maxFillPause at a time.
	pauseFactor  = 2
	maxFillPause = time.Second
	// pacedFetchBytes limits the work between two pauses, and so how long a live record can wait for that core.
	pacedFetchBytes = 256 << 10
	// fillAsk is the time limit for requests for offsets, so that an unreachable Kafka delays a start only a little.
	fillAsk = 5 * time.Second
	// fillStall is how long a step or a copy may get no records. A slow one is not ended, as its work would be lost.
	fillStall = time.Minute
	// arrivalsPerTTL is the precision with which findFirstArrival searches.
	arrivalsPerTTL = 64
)

var (
	errSuperseded  = errors.New("another fill has started")
	errFillStalled = errors.New("no records have arrived for a minute")
	errRenumbered  = errors.New("old epochs were merged while their records were read")
)

// newFillJob empties a partition's log, and returns the job that fills it. The caller holds the partition's lock.
func newFillJob(p *Partition) *fillJob {
	to, now := p.ledger.Next(), time.Now()
	return &fillJob{
		p: p, prepender: p.Log.ResetForPrepend(p.ledger.Head(), int64(to-p.ledger.Fillable(to))),
		began: now, counted: p.counted, to: to, reached: now, source: "Kafka",
	}
}

// isCurrent reports whether the job was not superseded. The caller holds the partition's lock.
func (j *fillJob) isCurrent() bool { return j.p.fill.job == j }

// view is Partition.View, but returns errSuperseded instead if the ledger is no longer the job's.
func (j *fillJob) view(f func(l *ledger.Ledger)) error {
	j.p.mu.RLock()
	defer j.p.mu.RUnlock()
	if !j.isCurrent() {
		return errSuperseded
	}
	f(&j.p.ledger)
	return nil
}

func (j *fillJob) hasWaitingReaders() (are bool) {
	_ = j.view(func(*ledger.Ledger) { are = j.p.fill.active }) // A superseded job has none.
	return are
}

// untilStalled returns a context that ends if progress is not called for fillStall. The caller must call stop.
func untilStalled(ctx context.Context) (_ context.Context, progress, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(fillStall, func() { cancel(errFillStalled) })
	return ctx, func() { timer.Reset(fillStall) }, func() { timer.Stop(); cancel(nil) }
}

// step prepends the next range of offsets to the log. After an error it may be called again, unless isDone is set.
func (j *fillJob) step(ctx context.Context, b *Replica, how fillStep) error {
	err := j.plan(ctx, b)
	switch {
	case err != nil:
	case j.from >= j.to:
		j.complete()
	default:
		err = j.prependRange(ctx, b, how)
	}
	if err != nil { // Kafka may have deleted the planned start, or the step was too large.
		j.isPlanned, j.last = false, stepSize{}
	}
	return err
}

// plan finds the offset at which the job ends: that of the oldest record within the TTL that the log can hold.
func (j *fillJob) plan(ctx context.Context, b *Replica) error {
	p := j.p
	ctx, cancel := context.WithTimeout(ctx, fillAsk)
	defer cancel()
	select {
	case <-b.known:
	case <-ctx.Done():
		return fmt.Errorf("the topics in Kafka are not known: %w", ctx.Err())
	}
	// Positions in a log must rise, and across a break between epochs offsets need not rise with them.
	var first, fillable port.Offset
	if err := j.view(func(l *ledger.Ledger) { first, fillable = l.First(), l.Fillable(j.to) }); err != nil {
		return err
	}
	if m, ok := b.TopicMeta(p.TP.Topic); !ok || !m.Exposed || fillable >= j.to {
		j.from, j.endsEarly = j.to, !m.Exposed || fillable != first
		return nil
	}
	if j.isPlanned {
		return nil
	}
	query := timesearch.Query{TP: p.From, Time: time.Now().Add(-b.cfg.CacheTTL).UnixMilli(), IsBestEffort: true}
	found, err := timesearch.In(b.cfg.Offsets, b.cfg.Replayer).Find(ctx, query)
	if err != nil {
		return err
	}
	earliest, err := b.cfg.Offsets.Earliest(ctx, p.From)
	if err != nil {
		return err
	}
	j.from, j.isPlanned = max(p.Scale.Edge(found.Offset), p.Scale.Edge(earliest), fillable), true
	j.endsEarly = j.from == fillable && fillable != first
	return nil
}

// complete ends a job whose log can take no more records.
func (j *fillJob) complete() {
	j.isDone = true
	j.p.mu.Lock()
	defer j.p.mu.Unlock()
	if j.isCurrent() && !j.endsEarly {
		j.p.fill.missesBefore = time.Time{}
	}
}

// next returns how many offsets have about so many bytes. fetchBytes is how much Kafka should send at a time, or 0 if
// that is unknown.
func (s stepSize) next(bytes int64) (offsets port.Offset, fetchBytes int) {
	if s.offsets == 0 {
		return firstStepOffsets, 0
	}
	offsets = min(s.offsets*maxStepGrowth, max(1, port.Offset(float64(s.offsets)*float64(bytes)/float64(max(s.bytes, 1)))))
	if w := s.onWire; w.Offsets > 0 { // The range begins and ends within a batch.
		fetchBytes = int(min(float64(offsets)*w.Bytes/w.Offsets+2*w.Bytes/max(w.Batches, 1), maxStepBytes))
	}
	return offsets, fetchBytes
}

// A stagedRange has the records of a step or a copy until they are prepended.
type stagedRange struct {
	log *cache.Log
	// first and newest are the arrivals of its first and its last record, in unix milliseconds.
	first, newest int64
	size          stepSize
	omitted       []stagedOmission // These count only once the records are in the partition's log.
	unreadable    error            // If this is set, the log starts after records that Kafka cannot deliver.
}

// prependRange reads the offsets before the log's start, and prepends their records.
func (j *fillJob) prependRange(ctx context.Context, b *Replica, how fillStep) error {
	p := j.p
	offsets, fetchBytes := j.last.next(how.bytes)
	from := max(j.from, j.to-p.Scale.Edge(offsets))
	wanted := p.ReplayRange(from, j.to)
	wanted.Bytes, wanted.Impatient = fetchBytes, true
	if how.isPaced {
		wanted.Bytes = min(cmp.Or(fetchBytes, pacedFetchBytes), pacedFetchBytes)
	}
	var base port.Position
	if err := j.view(func(l *ledger.Ledger) { base, j.merges = l.Before(from), p.fill.merges }); err != nil {
		return err
	}
	staged := &stagedRange{log: j.prepender.Stage(base), size: stepSize{offsets: p.Scale.Kafka(j.to - from)}}

	ctx, progress, stop := untilStalled(ctx)
	defer stop()
	var worked time.Duration
	pause := func(ctx context.Context) error {
		if !how.isPaced || worked == 0 {
			return nil
		}
		d := min(pauseFactor*worked, maxFillPause)
		worked = 0
		return mono.Sleep(ctx, d)
	}
	wanted.Before = pause
	reached := from
	err := b.ReplayRange(ctx, p, wanted, func(part port.Fetched) error {
		progress()
		reached = min(part.Next, j.to)
		if err := j.findFirstArrival(ctx, b, staged, part.Records); err != nil {
			return err
		}
		began := time.Now()
		err := j.stage(ctx, b, staged, wanted.Topic, part)
		worked += time.Since(began)
		if err == nil && reached == j.to {
			return port.ErrStop
		}
		return err
	})
	if err == nil && reached != j.to {
		err = fmt.Errorf("no records could be read from offset %d to %d", reached, j.to)
	}
	if err != nil {
		j.prepender.Discard(staged.log)
		return cmp.Or(context.Cause(ctx), err)
	}

	began := time.Now()
	takesMore := j.prepend(staged)
	worked += time.Since(began)
	j.to, j.last = from, staged.size
	j.bytes += staged.size.bytes
	switch {
	case staged.unreadable != nil:
		j.isDone = true
		return staged.unreadable
	case !takesMore || from == j.from:
		j.complete()
		return nil
	}
	return pause(ctx)
}

// stage appends fetched records to the staging log.
func (j *fillJob) stage(ctx context.Context, b *Replica, staged *stagedRange, topic port.TopicID, part port.Fetched) error {
	p, next := j.p, min(part.Next, j.to)
	part.Records = b.schemas.Decode(ctx, p, topic, part.Records)
	var s ledger.Stamped
	var isSameLog, isRenumbered bool
	base := staged.log.Bounds().Base
	err := j.view(func(l *ledger.Ledger) {
		isRenumbered = j.isRenumbered(base)
		isSameLog, s = l.Leaders().Matches(part, next), l.StampOld(part.Records, next)
	})
	switch {
	case err != nil:
		return err
	case isRenumbered:
		return errRenumbered
	case part.Unreadable != nil:
		// The cluster could read it once. A replay reports it to the clients that need it.
		staged.log.Reset(s.Head)
		staged.first, staged.unreadable = 0, part.Unreadable
		return nil
	case !isSameLog:
		return fmt.Errorf("offset %d: %w", part.From, ErrLogChanged)
	}
	// Kafka does not know when the cluster read a record, so its timestamp stands for that. A backdated record must not
	// end the time of those before it.
	if n := len(s.Records); n > 0 {
		staged.newest = max(staged.newest, staged.first, s.Records[n-1].Timestamp)
	}
	staged.size.bytes += int64(BytesOf(s.Records) + frameOverhead*len(s.Records))
	if part.Sizes.Offsets > 0 {
		staged.size.onWire = part.Sizes
	}
	p.append(s, arrival{at: time.UnixMilli(staged.newest), staged: staged}, nil)
	staged.log.Pack()
	return nil
}

// findFirstArrival sets the arrival of a step's first record, if that is among the records. It is the largest timestamp
// up to that record. A step has not seen the earlier ones, so it asks Kafka whether its record is backdated, and if so
// searches for about that timestamp.
func (j *fillJob) findFirstArrival(ctx context.Context, b *Replica, staged *stagedRange, records []port.Record) error {
	if staged.first != 0 || len(records) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, fillAsk)
	defer cancel()
	first := records[0]
	now, ttl := time.Now().UnixMilli(), b.cfg.CacheTTL.Milliseconds()
	precision := max(ttl/arrivalsPerTTL, 1)
	newest := first.Timestamp
	low, high := max(newest, now-ttl), now
	for probe := low + precision; first.Offset > j.from && high-low > precision; probe = (low + high + 1) / 2 {
		o, timestamp, err := b.cfg.Offsets.RecordAtTime(ctx, j.p.From, time.UnixMilli(probe))
		if err != nil {
			return err
		}
		// A record from the future is Kafka's answer for all times, and must not prolong the time of the others.
		if at := j.p.Scale.Record(o); o >= 0 && at >= j.from && at < first.Offset && timestamp <= now {
			newest, low = timestamp, max(timestamp, probe)
		} else {
			high = probe
		}
	}
	staged.first = newest
	return nil
}

// prepend moves staged records into the partition's log, and reports whether that can take older ones.
func (j *fillJob) prepend(staged *stagedRange) (takesMore bool) {
	p, bounds := j.p, staged.log.Bounds()
	base, takesMore := j.prepender.Prepend(staged.log)
	if base == bounds.Base { // Otherwise the cache has not kept them all.
		j.records += int(bounds.End - bounds.Start)
	}
	if first := time.UnixMilli(staged.first); staged.first > 0 && first.Before(j.reached) {
		j.reached = first
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case !j.isCurrent():
	case j.isRenumbered(base): // The merge came too early for evictMerged to see these records.
		p.Log.Reset(p.ledger.Head())
		p.fill.missesBefore, j.endsEarly, takesMore = time.Now(), true, false
	default:
		p.fill.missesBefore = j.reached
		p.countStaged(staged.omitted, j.counted)
	}
	return takesMore
}
