package replica

import (
	"context"
	"iter"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
)

// A state also changes without a record: retention removes keys, and compaction may remove a deletion
// before anybody has read it. So a round keeps looking at where Kafka's logs begin and end.

const (
	watchEvery = 2 * time.Second
	// lookAsks limits how many offsets a table requests from Kafka at the same time.
	lookAsks = 1000
	// minKeeps is the least time for which Kafka is expected to keep a deletion. No consumer can rely on
	// a shorter one.
	minKeeps = 5 * watchEvery
	// defaultKeeps is Kafka's default of delete.retention.ms.
	defaultKeeps = 24 * time.Hour
	// Marks of deleted keys are kept for markAge, and as long as there are no more than minMarks, or half
	// as many as keys.
	markAge  = 7 * 24 * time.Hour
	minMarks = 100_000
)

// A look has the first and the last stable offset of each partition, as Kafka had them after a time.
type look struct {
	at           time.Time
	starts, ends []port.Offset
}

func (r *round) look(patience time.Duration) (*look, error) {
	l := &look{time.Now(), make([]port.Offset, len(r.parts)), make([]port.Offset, len(r.parts))}
	ctx, cancel := context.WithTimeout(r.ctx, patience)
	defer cancel()
	// The starts come first. So a key that is not in the log up to its end has no newer record either.
	for i, ask := range []func(context.Context, port.TopicPartition) (port.Offset, error){r.b.cfg.Offsets.Earliest, r.b.cfg.Offsets.Latest} {
		var asking errgroup.Group
		asking.SetLimit(lookAsks)
		for k, p := range r.parts {
			asking.Go(func() (err error) {
				[][]port.Offset{l.starts, l.ends}[i][k], err = ask(ctx, p.From)
				return err
			})
		}
		if err := asking.Wait(); err != nil {
			return nil, err
		}
	}
	return l, nil
}

// reached waits until the indexes have all that Kafka had at a look, and reports whether they have.
func (r *round) reached(look *look, patience time.Duration) bool {
	ctx, cancel := context.WithTimeout(r.ctx, patience)
	defer cancel()
	for i, source := range r.parts {
		for _, x := range r.indexes {
			p := x.of(source)
			if p.Wait(ctx, func(l *ledger.Ledger) bool { return l.Started() && l.Next() >= p.Scale.Edge(look.ends[i]) }) != nil {
				return false
			}
		}
	}
	return r.ctx.Err() == nil
}

// watch runs until the round ends.
func (r *round) watch() {
	var last *look // that the ledgers have not reached yet
	for aged := time.Now(); mono.Sleep(r.ctx, watchEvery) == nil; {
		if last == nil {
			last, _ = r.look(ResolveTimeout) // the feed reports what is wrong with Kafka
		}
		if last != nil && r.reached(last, watchEvery) {
			r.followed.Store(&last.at)
			r.expire(last)
			last = nil
		}
		r.heal()
		old := time.Since(aged) >= saveEvery
		if old {
			aged = time.Now()
		}
		for _, x := range r.indexes {
			r.settle(x)
			if counts, _ := x.size(); counts.Marks > max(minMarks, counts.Keys/2) {
				x.trimHalf()
			} else if old && counts.Marks > 0 {
				keys, _ := x.snapshot()
				x.trim(keys, keyindex.Until(time.Now().Add(-markAge).UnixMilli()))
			}
		}
	}
}

// isStale reports whether the table has not followed Kafka for so long that it may have missed a
// deletion.
func (t *table) isStale() bool {
	keeps, followed := time.Duration(t.keeps.Load()), t.followed.Load()
	return keeps > 0 && !followed.IsZero() && time.Since(*followed) > max(keeps, minKeeps)
}

// minStall is the shortest wait for records that counts as a gap. Removed tails and quotas cause shorter ones,
// and the build must not begin again for ever.
const minStall = time.Minute

// noteStall makes a build that has begun with nothing stale, if it has got no records for too long.
func (t *table) noteStall() {
	never, last := t.followed.Load(), t.lastRun.Load()
	if never.IsZero() && last != nil && time.Since(*last) > max(time.Duration(t.keeps.Load()), minStall) {
		t.followed.CompareAndSwap(never, last)
	}
}

// forgetAll ends the round because offsets have no record after a long gap: one may have been a
// deletion. Only what Kafka has now shows which keys are left.
func (r *round) forgetAll() {
	if !r.void.Swap(true) {
		r.log.Warn().Dur("keeps_ms", time.Duration(r.keeps.Load())).
			Msg("the topic was not read for longer than its delete.retention.ms, so deletions may be missing: reading it from Kafka again")
	}
	r.interrupt()
}

// expire removes the keys whose records are before the starts of Kafka's logs.
func (r *round) expire(look *look) {
	moved := false
	for i, start := range look.starts {
		moved = r.starts[i].Swap(int64(start)) < int64(start) || moved
	}
	if !moved {
		return
	}
	for _, x := range r.indexes {
		if r.fresh[x] && r.took.Load() == 0 { // clients may hold keys that it has never seen
			x.distrust()
		}
		scale := x.of(r.parts[0]).Scale
		gone := func(partition int32, at port.Offset) bool { return scale.Kafka(at) < look.starts[partition] }
		keys, _ := x.snapshot()
		r.remove(x, keys.Expired(gone), gone)
	}
}

// remove removes the records of some keys in Kafka that are gone, and tells those who hold them.
func (r *round) remove(x *index, own iter.Seq[[]byte], gone keyindex.Gone) {
	for some := range keyindex.Chunks(own, indexRun) {
		var ended [][]byte
		x.change(func(keys *keyindex.Index) {
			for _, key := range some {
				if ended = append(ended, keys.Expire(key, gone)...); len(ended) > 0 {
					x.doubt.Raise()
				}
			}
		})
		if len(ended) > 0 {
			r.b.states.outdated.Tell(x.name, ended)
		}
	}
}

// trimHalf forgets the older half of the deleted keys.
func (x *index) trimHalf() {
	keys, _ := x.snapshot()
	x.trim(keys, keyindex.Until(keys.MedianMark()))
}

func (x *index) trim(all *keyindex.Snapshot, which keyindex.Marks) {
	for some := range keyindex.Chunks(all.Marked(which), indexRun) {
		x.change(func(keys *keyindex.Index) {
			for _, key := range some {
				keys.Trim(key, which)
			}
		})
	}
}
