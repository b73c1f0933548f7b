package bridge

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/dedup"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
)

const (
	// midScanBefore is how many offsets before the last commit of an earlier cluster are searched
	// for message ids. A window has fewer ids, but records of other producers lie between them, and
	// clients repeat publishes from several seconds before the end.
	midScanBefore = 8 * ledger.MidWindowSize
	// midScanAfter is how many offsets after that commit are searched. The earlier cluster wrote for
	// about a second after it, but other producers may have written for hours, and nothing is
	// delivered before all of it is read.
	midScanAfter = 1 << 17
	// midScanAttemptTimeout is the time limit of one attempt. The next one continues where it ended.
	midScanAttemptTimeout = 30 * time.Second
	// midScanRetryTimeout is how long reading is tried again if Kafka refuses it.
	midScanRetryTimeout = time.Minute
)

// A midScan reads the message ids of records that an earlier cluster, which lost all its disks, read
// or wrote. Clients may repeat those publishes to this cluster, and an adopted ledger starts after
// them.
//
// The ids go into the entry that starts the ledger. A node serves older records from then on, and
// only the ids show which of them are repeats.
//
// Older builds start the ledger first, and may die before they add the ids. So a coordinator that
// finds an adopted ledger without ids searches for them once, before it reads on and before it
// accepts a publish with an id.
//
// A partition without a commit has no scan: it is unknown whether an earlier cluster has read it.
type midScan struct {
	c *coordinator
	p *replica.Partition
	// before returns the operations that start or move the ledger. It is nil if they are committed already.
	before func() []ledger.Op
	// applied is called when the ledger has accepted these operations. It may be nil.
	applied func()
	// wasRefused means that the ledger had changed when the operations were applied.
	wasRefused bool

	at    Offset // all ids before it are in seen
	until Offset // the scan ends here at the latest
	seen  ledger.MidCollector
	stuck time.Time

	relabeler dedup.Relabeler
}

func newMidScan(c *coordinator, p *replica.Partition) *midScan {
	r := &midScan{c: c, p: p}
	p.View(func(led *ledger.Ledger) {
		commit, adopted := led.AdoptedAt()
		if !adopted {
			commit = led.Next()
		}
		r.at, r.until = max(commit-midScanBefore, 0), commit+midScanAfter
	})
	return r
}

// scanBeforeStart returns the scan that precedes the start of an adopted ledger. It reads with a
// partition of its own, which no client sees.
func scanBeforeStart(c *coordinator, o *ledger.StartOp) *midScan {
	var started ledger.Ledger
	started.Start(c.term, *o)
	r := newMidScan(c, replica.Detached(o.TP, started))
	r.before = func() []ledger.Op { return c.starts(*o) }
	return r
}

// scanBeforeMove returns the scan that precedes a move, which drops the ledger's message ids with their offsets.
func scanBeforeMove(c *coordinator, o *ledger.MoveOp) *midScan {
	var moved ledger.Ledger
	moved.Move(*o)
	r := newMidScan(c, replica.Detached(o.TP, moved))
	r.before = func() []ledger.Op { return []ledger.Op{o} }
	return r
}

// run reads the ids around the commit and adds them to the ledger. After an error, call it again.
func (r *midScan) run(ctx context.Context) error {
	var ops []ledger.Op
	if m, ok := r.c.b.replica.TopicMeta(r.p.TP.Topic); ok && m.Publish && !r.c.b.readAnother(r.p, m) {
		if err := r.read(ctx); err != nil {
			return fmt.Errorf("restore the message ids of %v: %w", r.p.TP, err)
		}
		var o *ledger.RestoreMidsOp
		r.p.View(func(led *ledger.Ledger) { o = r.seen.Op(r.p.TP, led.Next()) })
		if len(o.Mids) > 0 {
			ops = append(ops, o)
		}
	}
	if r.before != nil {
		ops = slices.Concat(r.before(), ops)
	}
	if len(ops) > 0 {
		res, err := r.c.proposeOps(ops...).Wait()
		if err != nil {
			return err
		}
		if results, _ := res.([]replica.OpResult); len(results) == 0 || results[0].Refused {
			r.wasRefused = true
			return nil // the ledger is another one by now: the coordinator checks it again
		}
	}
	if r.applied != nil {
		r.applied()
	}
	r.c.midsKnown(r.p.TP)
	return nil
}

// read continues to the ledger's first offset in this cluster, or to until if that is lower.
func (r *midScan) read(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithValue(ctx, forMove{}, true), midScanAttemptTimeout)
	defer cancel()
	var next Offset
	var leaders ledger.LeaderList
	r.p.View(func(led *ledger.Ledger) { next, leaders = led.Next(), led.Leaders() })
	// A log that was truncated may end before next.
	end, err := r.c.b.unguarded.Latest(ctx, r.p.TP)
	if err != nil {
		return err
	}
	end = min(end, next, r.until)
	if r.at >= end {
		return nil
	}
	err = r.c.b.replica.ReplayRange(ctx, r.p, r.p.ReplayRange(r.at, end), func(f Fetched) error {
		r.stuck = time.Time{}
		if f.Unreadable != nil {
			r.c.b.log.Warn().Err(f.Unreadable).Str("topic", r.p.TP.Topic).Int32("partition", r.p.TP.Partition).Int64("offset", int64(f.From)).
				Msg("cannot restore message ids from Kafka: a publish from before all disks were lost may be written twice if a client repeats it")
		}
		if !leaders.Matches(f, next) {
			// From here on Kafka's log is not the one that the ledger knows. The coordinator will
			// read these records, and give them other positions.
			r.at = end
			return ErrStop
		}
		for _, rec := range r.relabeler.Relabel(ctx, r.c.b.dedup, nil, r.p.TP, f) {
			r.seen.Add(r.p.TP.Topic, rec)
		}
		if r.at = f.Next; r.at >= end {
			return ErrStop
		}
		return nil
	})
	var out *OffsetOutOfRangeError
	switch {
	case err == nil:
	case errors.As(err, &out) && r.at < out.LogStart:
		r.at = out.LogStart
	case errors.As(err, &out), errors.Is(err, ErrAnotherTopic):
		return nil // the coordinator finds out when it reads the partition
	case ctx.Err() != nil:
		return ctx.Err()
	case r.stuck.IsZero():
		r.stuck = time.Now()
		return err
	case time.Since(r.stuck) > midScanRetryTimeout:
		r.c.b.log.Warn().Err(err).Str("topic", r.p.TP.Topic).Int32("partition", r.p.TP.Partition).Int64("offset", int64(r.at)).
			Msg("cannot restore message ids from this offset on: a publish from before all disks were lost may be written twice if a client repeats it")
		return nil
	}
	if err != nil || r.at < end {
		return errMidScanIncomplete
	}
	return nil
}

// errMidScanIncomplete: the attempt has ended before the scan was complete.
var errMidScanIncomplete = errors.New("more message ids must be read")

// midsKnown marks an adopted partition as one whose ledger has its message ids again.
func (c *coordinator) midsKnown(tp TopicPartition) {
	c.mu.Lock()
	c.role(tp).hasScannedMids = true
	c.mu.Unlock()
	if p := c.b.replica.StartedPartition(tp); p != nil {
		p.Wake() // publishes wait for it
	}
}

// knowsMids reports whether the ledger of a partition of the group has the message ids of the
// records before it. If it has read records since its adoption, or has any ids, they were restored
// before.
func (c *coordinator) knowsMids(tp TopicPartition, led *ledger.Ledger) bool {
	if !led.Adopted() || led.HasMids() {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.role(tp).hasScannedMids
}
