package replica

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/bridge/internal/diskcopy"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/mapping"
	"github.com/tidewire/tidewire/bridge/internal/schemaids"
	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fairsem"
	"github.com/tidewire/tidewire/internal/mono"
)

// A table is the state of a topic in Kafka on this node: its indexes, and on a voter the copy of its
// records. It works in rounds. A round loads what there is, reads the rest from Kafka, and then follows
// the ledgers. It ends when a ledger jumps or the topic grows, and the next one keeps what still holds.
type table struct {
	// Set once.
	b     *Replica
	topic string
	log   zerolog.Logger
	// indexes has the topic's own keys first, even if clients can only read its mappings: they say
	// which records the copy must keep.
	indexes []*index
	copy    *diskcopy.Copy
	stop    func()
	done    chan struct{} // closed when run has returned
	pulls   chan struct{} // a slot for each answer of Kafka that is being fetched or handled

	round    atomic.Pointer[round]
	strays   atomic.Bool   // see port.TopicView.Strays
	keeps    atomic.Int64  // how long Kafka keeps deletions, a time.Duration; 0: it compacts nothing
	policy   atomic.Uint64 // the last policy that Kafka has told
	schemas  schemaids.Used
	followed atomic.Pointer[time.Time] // when the ledgers last had all that Kafka had; zero: never
	lastRun  atomic.Pointer[time.Time] // when the indexes last got records that they had missed; nil: not yet
	// void: the indexes and the copy may have keys that are gone. The next round starts with nothing.
	void atomic.Bool
	// intact: the indexes have followed the ledgers without a break. Then the next round only adds
	// partitions, and readers notice nothing.
	intact atomic.Bool
	// thinned: marks were removed during a build, whether it needs them or not.
	thinned atomic.Bool

	loaded atomic.Int64 // since when the doubts have what was saved, in unix milliseconds; 0: not yet

	healed time.Time // see heal; owned by run
	noted  policy    // the one on the disk; owned by load, then by write

	// Until a round has caught up, which may take several.
	fresh map[*index]bool // those that have started with nothing; owned by run
	holes sync.Map        // has the partitions of which an index has not got all records that the cluster has read
}

// A round is a table's work while its partitions and their logs stay the same.
type round struct {
	// Set once.
	*table
	ctx    context.Context
	cancel func()
	number uint64       // no other round on this node has it
	parts  []*Partition // in Kafka, by number
	begun  time.Time
	grown  bool // it continues the round before, with more partitions

	// While it catches up.
	stale    atomic.Bool    // what the indexes have is so old that Kafka may have forgotten deletions since
	firsts   []atomic.Int64 // by partition: where Kafka's log began, if it was asked
	progress progress

	starts []atomic.Int64 // by partition: the indexes have no record before this offset

	took atomic.Int64 // the time.Duration until clients could get the state; 0: they cannot yet
}

func newTable(b *Replica, topic string, w *wantedTable) *table {
	t := &table{b: b, topic: topic, log: b.log.With().Str("topic", topic).Logger(), done: make(chan struct{}), fresh: make(map[*index]bool), pulls: make(chan struct{}, 2)}
	for _, m := range append([]*mapping.Mapping{nil}, w.mappings...) {
		x := &index{t: t, name: topic, mapping: m, settings: b.cfg.settingsOf(topic, m), keys: keyindex.New(m != nil)}
		if m != nil {
			x.name = m.Name
		}
		t.indexes = append(t.indexes, x)
	}
	t.keeps.Store(int64(w.keeps))
	t.policy.Store(uint64(w.policy))
	t.followed.Store(new(time.Time))
	t.copy = diskcopy.New(b.states.dir, topic, t.log, t)
	return t
}

// index returns the index with a name, or nil.
func (t *table) index(name string) *index {
	if i := slices.IndexFunc(t.indexes, func(x *index) bool { return x.name == name }); i >= 0 {
		return t.indexes[i]
	}
	return nil
}

// serving returns the round, if clients can get the state.
func (t *table) serving() *round {
	if r := t.round.Load(); r != nil && r.took.Load() != 0 && r.ctx.Err() == nil {
		return r
	}
	return nil
}

// run keeps the state until ctx ends.
func (t *table) run(ctx context.Context) {
	defer t.copy.Close()
	for t.b.awaitEntries(ctx) == nil && ctx.Err() == nil {
		if !t.intact.Load() {
			t.detach()
		}
		parts := t.b.allStarted(t.topic)
		if parts == nil {
			_ = mono.Sleep(ctx, startedRetry)
			continue
		}
		r := &round{table: t, number: t.b.states.rounds.Add(1), parts: parts, begun: time.Now()}
		r.firsts, r.starts = make([]atomic.Int64, len(parts)), make([]atomic.Int64, len(parts))
		r.ctx, r.cancel = context.WithCancel(ctx)
		r.join()
		if err := r.run(); ctx.Err() != nil {
			r.saveLast()
		} else if err != nil {
			t.log.Warn().Err(err).Msg("cannot index the topic's keys yet, will try again")
			_ = mono.Sleep(ctx, time.Second)
		}
	}
	t.detach()
	for _, x := range t.indexes {
		x.replace(nil, nil)
	}
}

// allStarted returns the partitions of a topic in Kafka if the cluster reads all of them, else nil.
func (b *Replica) allStarted(topic string) (parts []*Partition) {
	m, _ := b.TopicMeta(topic)
	for i := range m.Partitions {
		p := b.StartedPartition(port.TopicPartition{Topic: topic, Partition: i})
		if p == nil {
			return nil
		}
		parts = append(parts, p)
	}
	return parts
}

// each calls f with each partition that has one of the table's indexes, with its lock held.
func (r *round) each(f func(*Partition)) {
	for _, source := range r.parts {
		for _, x := range r.indexes {
			p := x.of(source)
			p.mu.Lock()
			f(p)
			p.mu.Unlock()
		}
	}
}

// detach keeps the indexes from following the ledgers. Their readers must subscribe again.
func (t *table) detach() {
	if r := t.round.Swap(nil); r != nil {
		r.each(func(p *Partition) {
			if p.round, p.index = nil, nil; p.mappedWithState && !p.filling && p.ledger.Started() {
				p.beginFill() // no reader may get past a record whose deletions are unknown
			}
		})
		for _, x := range t.indexes {
			t.b.states.outdated.Add(x.name, nil)
		}
	}
}

// join makes the round that of its partitions.
func (r *round) join() {
	if r.grown = r.round.Load() != nil; !r.grown {
		r.intact.Store(true)
	}
	r.round.Store(r)
	r.each(func(p *Partition) {
		if p.round = r; !p.ledger.Started() {
			r.interrupt()
		}
		p.recent.Keep(p.source == p)
	})
	if r.grown && !r.intact.Load() { // a ledger has jumped between the rounds
		r.cancel()
	}
	r.b.states.check() // the topic may have grown meanwhile
}

// interrupt ends the round so that the next one checks everything.
func (r *round) interrupt() {
	r.intact.Store(false)
	r.cancel()
}

// run returns nil when the round was ended, else why it cannot go on.
func (r *round) run() (err error) {
	var writer sync.WaitGroup
	defer writer.Wait()
	defer r.cancel()
	if r.grown {
		r.strays.Store(true)
	} else {
		err = r.load()
	}
	if err == nil {
		writer.Go(r.write)
		writer.Go(func() { r.copy.Commit(r.ctx) })
		err = r.build()
	}
	if err == nil {
		r.watch()
	} else {
		r.intact.Store(false)
	}
	if r.ctx.Err() != nil {
		return nil
	}
	return err
}

// build brings the indexes up to the ledgers, and then lets clients use them.
func (r *round) build() error {
	if err := r.eachPart(r.catchUp); err != nil {
		return err
	}
	look, err := r.look(ResolveTimeout)
	for ; err != nil; look, err = r.look(ResolveTimeout) {
		r.retry(err)
		if err := mono.Sleep(r.ctx, time.Second); err != nil {
			return err
		}
	}
	patience := watchEvery
	for i, p := range r.parts {
		if _, holes := r.holes.Load(int32(i)); holes {
			// Kafka may have compacted away a record for a newer one that the ledger has yet to get. Until
			// then the index lacks its key, and it never learns which subject that key has left.
			patience = entriesWait
			for _, x := range r.indexes {
				if r.fresh[x] || x.mapping != nil { // else it has all deletions, or it would be stale
					x.change(func(keys *keyindex.Index) { keys.Begin(int32(i), x.of(p).Scale.Edge(look.ends[i])) })
				}
			}
		}
	}
	if r.followed.Load().IsZero() { // all that it has was in Kafka when it got its last records
		r.followed.Store(cmp.Or(r.lastRun.Load(), &look.at))
	}
	if r.reached(look, patience) { // else an old state is better than none: a group may have no leader
		r.followed.Store(&look.at)
		r.expire(look)
	}
	r.checkThinned()
	r.b.states.compareSettings(r.ctx)
	if err := r.ctx.Err(); err != nil {
		return err
	}
	r.holes.Clear()
	clear(r.fresh)
	r.b.states.ready(r)
	r.thinned.Store(false) // makeRoom may have set it again, though the indexes had everything
	return nil
}

// eachPart calls f for all partitions at the same time. The first error ends the round.
func (r *round) eachPart(f func(ctx context.Context, p *Partition) error) error {
	all, ctx := errgroup.WithContext(r.ctx)
	for _, p := range r.parts {
		all.Go(func() error { return f(ctx, p) })
	}
	return all.Wait()
}

// retry logs an error of Kafka, if none was logged lately.
func (r *round) retry(err error) {
	if r.ctx.Err() == nil && due(&r.progress.warned) {
		r.log.Warn().Err(err).Msg("cannot index the topic's keys yet, will try again")
	}
}

// next returns the first offset of a partition that any index lacks.
func (r *round) next(p *Partition) port.Offset {
	next := r.indexes[0].next(p)
	for _, x := range r.indexes[1:] {
		next = min(next, x.next(p))
	}
	return next
}

// catchUp gives the indexes the records of a partition that they lack, in order, until they can follow
// its ledger.
func (r *round) catchUp(ctx context.Context, p *Partition) error {
	for ctx.Err() == nil && !r.attach(p) {
		next := r.next(p)
		runs, from := p.since(next)
		if next < from {
			if err := r.pull(ctx, p, next, from, func(run rowfile.Run) { r.missed(ctx, p, &run, true) }); err != nil {
				r.retry(err)
				_ = mono.Sleep(ctx, time.Second)
			}
			continue
		}
		for i := range runs {
			r.missed(ctx, p, &runs[i], false)
		}
		if len(runs) == 0 { // a mapped partition is about to apply what its source has applied
			_ = mono.Sleep(ctx, time.Millisecond)
		}
	}
	return ctx.Err()
}

// missed gives the indexes records that they have missed.
func (r *round) missed(ctx context.Context, p *Partition, run *rowfile.Run, fromKafka bool) {
	if r.noteStall(); r.isStale() {
		r.stale.Store(true)
	}
	r.lastRun.Store(new(time.Now()))
	if hasHoles(run) && r.stale.Load() {
		r.forgetAll()
	}
	if hasHoles(run) && fromKafka {
		r.holes.Store(run.Partition, true)
	}
	if ctx.Err() == nil {
		r.learn(ctx, p, run, run.To.Next)
	}
}

// learn gives the indexes the records of a run, which are all that there are before next.
func (r *round) learn(ctx context.Context, p *Partition, run *rowfile.Run, next port.Offset) {
	r.findStrays(p, run.Records)
	find, cancel := r.b.schemas.findOrAsk(ctx, p.Group, r.topic)
	defer cancel()
	// Before they are decoded: a schema that is known now is known then.
	r.noteSchemas(run.Records, find)
	var decoded []port.Record
	for _, x := range r.indexes {
		if x.next(p) >= next {
			continue
		}
		v := x.of(p)
		if x.expect(run.Partition, run.To); x.mapping == nil {
			own := run.Records
			if r.b.cfg.format(r.topic).Convert != nil { // it says which records are deletions
				decoded = r.b.schemas.decode(ctx, p, own)
				own = decoded
			}
			x.add(run.Partition, own, r.b.schemas.oldKeys(ctx, p, own))
		} else {
			if decoded == nil {
				decoded = r.b.schemas.decode(ctx, p, run.Records)
			}
			x.learn(v, v.Scale.Records(decoded))
		}
		x.advance(v, next)
	}
	r.b.states.makeRoom()
	r.report()
}

// attach lets the indexes follow the ledgers of a partition, if they have all that these have read.
func (r *round) attach(source *Partition) bool {
	for _, x := range r.indexes {
		p := x.of(source)
		p.mu.Lock()
		defer p.mu.Unlock()
		if r.ctx.Err() != nil || p.index == nil && p.Scale.Kafka(p.ledger.Next()) != x.next(source) {
			return false
		}
	}
	for _, x := range r.indexes {
		p := x.of(source)
		if p.mappedWithState && p.index == nil {
			if p.openLog(); r.grown && p.ledger.Next() > 0 { // the log lacks the first records
				r.b.states.outdated.Add(x.name, nil)
			}
		}
		p.index = x
	}
	source.recent.Keep(r.copy.Rows() != nil)
	r.progress.attached.Add(1)
	return true
}

// arrived is called with new records of a partition in Kafka, with its lock held.
func (t *table) arrived(p *Partition, run *rowfile.Run) {
	if hasHoles(run) {
		if t.noteStall(); t.isStale() {
			p.round.forgetAll()
		}
	}
	t.noteSchemas(run.Records, t.b.schemas.inGroup(p.Group, t.topic))
	p.dropWritten(t.copy.Rows())
	if t.copy.WakeIfDue(p.recent.Bytes() * int64(len(p.round.parts))); p.recent.IsFilling() { // as by many topics together
		t.copy.WakeUp()
	}
}

// findStrays notes if a record is not in the partition that murmur2 selects for its key. The
// coordinator only checks the records that it reads, and the topic is older than the cluster.
func (r *round) findStrays(p *Partition, records []port.Record) {
	stray := func(rec port.Record) bool {
		return rec.Key != nil && port.PartitionFor(rec.Key, int32(len(r.parts))) != p.TP.Partition
	}
	if len(r.parts) > 1 && !r.strays.Load() && slices.ContainsFunc(records, stray) {
		r.strays.Store(true)
	}
}

// pull reads the records [from, to) of a partition from Kafka, and gives them to the copy and then to
// emit. Tables fetch in turn, so that a large topic does not delay small ones.
func (r *round) pull(ctx context.Context, p *Partition, from, to port.Offset, emit func(rowfile.Run)) error {
	take := func(f port.Fetched) (err error) {
		run := rowfile.Run{Partition: p.TP.Partition, From: from, Records: r.b.PrependSchemas(r.topic, f.Records)}
		p.View(func(l *ledger.Ledger) {
			if err = r.ctx.Err(); err == nil && !l.Leaders().Matches(f, f.Next) {
				err = errLogChanged
			}
			if err == nil {
				run.To = placeAt(l, 1, f.Next)
			}
		})
		if err != nil {
			return err
		}
		from = f.Next
		r.copy.Append(r.ctx, []rowfile.Run{run}, hasHoles(&run))
		emit(run)
		return ctx.Err()
	}
	first, err := r.b.cfg.Offsets.Earliest(ctx, p.From)
	if r.firsts[p.TP.Partition].Store(int64(first)); err == nil && first > from {
		// Other nodes may have given clients keys that retention has removed since. The doubt comes first, so
		// that the file has it when it passes their records.
		for _, x := range r.indexes {
			if x.next(p) < min(first, to) {
				x.distrust()
			}
		}
		err = take(port.Fetched{From: from, Next: min(first, to), Leader: port.NoLeaderEpoch})
	}
	if err != nil || from >= to {
		return err
	}
	own, shared, idle := fairsem.Slot{Of: r.pulls}, fairsem.Slot{Of: r.b.states.reads}, fairsem.Slot{Of: r.b.states.dryReads}
	rest, dry := p.ReplayRange(from, to), false
	rest.Dry = func() { dry = true; own.End(); shared.End(); idle.End() }
	defer rest.Dry()
	rest.Impatient, rest.Before = true, func(ctx context.Context) error {
		if dry {
			return idle.Next(ctx)
		}
		idle.End()
		shared.End()
		if err := own.Next(ctx); err != nil {
			return err
		}
		return shared.Next(ctx)
	}
	err = r.b.ReplayRange(ctx, p, rest, func(f port.Fetched) error {
		shared.End() // other topics do not wait for this one's file
		dry = false
		return take(f)
	})
	if gone := new(*port.OffsetOutOfRangeError); errors.As(err, gone) && (*gone).At < (*gone).LogStart {
		return nil // retention was faster: the caller goes on from Kafka's new start
	}
	return err
}
