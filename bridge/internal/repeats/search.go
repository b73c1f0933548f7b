package repeats

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/port"
)

const (
	// maxSkew is how far the clocks of nodes and brokers may differ.
	maxSkew = time.Minute
	// The record of an attempt has a timestamp of at most lead before the time that the client gave
	// it, and is in Kafka's log before all that nodes write from lag after that time on. The minute is
	// for Kafka to accept a write.
	lead = port.MaxEarly + maxSkew
	lag  = port.MaxLate + time.Minute + 2*maxSkew
)

// none is an offset that no record has.
const none port.Offset = -1

// A search looks for the record of one publish, in one partition after the other. Every step can be
// interrupted, and run continues it.
type search struct {
	*Finder
	searchKey
	attendance

	spent int   // bytes
	among int32 // how many partitions may have the record
	done  int32 // how many of them do not have it
	progress
}

// attendance is what a search has only while a request waits for it.
type attendance struct {
	request   context.Context // see ownTime
	recordKey []byte
	in        port.TopicPartition // the partition that is being searched
	partition *replica.Partition  // the same on this node; nil: no ledger reads it
	digest    *digest             // and its digest
	moved     bool                // the request has got further, or has waited for other searches
}

// progress is how far the search of one partition is.
type progress struct {
	begun bool
	// at is the next offset to look at. The record is not before it, unless compaction has removed it.
	at port.Offset
	// over: the search has reached records that were written after every attempt.
	over bool
	// hole is the first offset at which compaction may have removed the record, or none.
	hole port.Offset
	// keepsDeletions is how long that compaction leaves a deletion in the log.
	keepsDeletions time.Duration
}

// run returns the record as a duplicate, or the zero result if no attempt has written it.
func (s *search) run(ctx context.Context) (port.PublishResult, error) {
	n, err := s.partitionsToSearch(ctx)
	if err != nil {
		return port.PublishResult{}, err
	}
	if n != s.among { // done and progress count in another order
		s.among, s.done, s.progress = n, 0, progress{}
	}
	for {
		// The key's present partition comes last, so that little can happen there before the write.
		tp, last := s.tp, s.done >= n-1
		if !last {
			if tp.Partition = s.done; s.done >= s.tp.Partition {
				tp.Partition++
			}
		}
		s.in = tp
		at, err := s.find(ctx)
		switch {
		case err != nil:
			return port.PublishResult{}, err
		case at != none:
			return s.duplicate(tp, at), nil
		case last:
			return port.PublishResult{}, nil
		}
		s.done, s.progress = s.done+1, progress{}
	}
}

// partitionsToSearch returns 1, or the number of all partitions if the key may have belonged to another.
func (s *search) partitionsToSearch(ctx context.Context) (int32, error) {
	p, err := s.ledgerOf(ctx, s.tp)
	if err != nil {
		return 0, err
	}
	t := s.replica.TopicInfo(s.tp.Topic)
	moved := t.Scattered || p == nil || s.cfg.Librdkafka || s.replica.KeysWithSchema(s.tp.Topic)
	if !moved { // a node that is still applying its log may not know yet that the topic has grown
		p.View(func(l *ledger.Ledger) { moved = l.Scattered() || l.AtStart() < t.Partitions })
	}
	if !moved {
		return 1, nil
	}
	return max(t.Partitions, s.tp.Partition+1), nil
}

// find returns the offset of the record in the partition s.in, or none.
func (s *search) find(ctx context.Context) (port.Offset, error) {
	w, err := s.window(ctx)
	if err == nil && w.found == none && !s.begun {
		err = s.begin(ctx, w)
	}
	// The window moves on while Kafka is read.
	for err == nil && w.found == none && !s.over && s.at < w.from {
		if w.found, err = s.scan(ctx, w.from); err != nil || w.found != none {
			break
		}
		s.at = w.next
		if s.partition == nil {
			break
		}
		w, err = s.window(ctx)
	}
	if err != nil || w.found != none {
		return w.found, err
	}
	s.at = max(s.at, w.next)
	return none, s.checkHole(ctx)
}

// A window is what a ledger knows of the message id: it is at found, or not in [from, next). If no
// ledger reads the topic, the range is empty.
type window struct {
	found, from, next port.Offset
	whole             bool        // the ledger has forgotten no id since it started
	began             port.Offset // the cluster has read nothing before it; 0 if that is unknown
}

// ledgerOf returns a partition once its ledger reads the topic that Kafka has now, or nil if no ledger
// reads that topic. A node that has just started must wait: Kafka alone knows neither whether the cluster
// has committed a record, nor one that compaction has removed.
func (f *Finder) ledgerOf(ctx context.Context, tp port.TopicPartition) (*replica.Partition, error) {
	m, _ := f.replica.TopicMeta(tp.Topic)
	if !m.Exposed {
		return nil, nil
	}
	p, err := f.replica.WaitStarted(ctx, tp)
	if err == nil {
		err = p.Wait(ctx, func(l *ledger.Ledger) bool { return l.Topic() == m.ID || l.Topic().IsZero() || m.ID.IsZero() })
	}
	if err != nil {
		return nil, fmt.Errorf("the cluster has not started to read %v, as far as this node knows: %w", tp, err)
	}
	return p, nil
}

// window sets the search's partition, and asks its ledger. Unless that has the id, it first waits for it
// to read what Kafka has, and sets the search's digest.
func (s *search) window(ctx context.Context) (window, error) {
	w := window{found: none}
	var err error
	if s.partition, err = s.ledgerOf(ctx, s.in); err != nil {
		return w, err
	}
	var log logID
	look := func(l *ledger.Ledger) {
		if o, ok := l.FindMid(s.mid); ok {
			w.found = o
		}
		w.from, w.whole = l.MidsFrom()
		w.next = l.Next()
		w.began, _ = l.Began()
		log = logID{l.Topic(), l.LastReset()}
	}
	if s.partition != nil {
		if s.partition.View(look); w.found != none {
			return w, nil
		}
	}
	end, err := s.cfg.Offsets.Latest(ctx, s.in)
	if err != nil {
		return w, err
	}
	if s.partition == nil {
		m, _ := s.replica.TopicMeta(s.in.Topic)
		s.digest = s.digests.get(s.in, logID{topic: m.ID})
		return window{found: none, from: end, next: end}, s.checkLog(ctx)
	}
	if err := s.partition.Wait(ctx, func(l *ledger.Ledger) bool { return l.Next() >= end }); err != nil {
		return w, err
	}
	s.partition.View(look)
	s.digest = s.digests.get(s.in, log)
	return w, nil
}

// scan looks at the offsets up to one, and returns that of the record, or none.
func (s *search) scan(ctx context.Context, to port.Offset) (port.Offset, error) {
	for s.at < to && !s.over {
		p, err := s.read(ctx, need{span: span{s.at, to}})
		if err != nil {
			return none, err
		}
		part := span{s.at, min(p.next, to)}
		if at := p.find(s.mid, part); at != none {
			return at, nil
		}
		later := p.publishAfter(s.tried.Last.Add(lag).UnixMilli())
		if later != none && later < part.next && !s.tried.First.IsZero() {
			s.over = true
			part.next = later
		}
		if hole := p.hole(s.at); s.hole == none && hole.from < part.next && p.cleanup.Compacted {
			s.hole = hole.from
			s.keepsDeletions = p.cleanup.KeepsDeletions
		}
		s.at = max(s.at, part.next)
		s.moved = true
		if err := s.spend(p); err != nil && s.at < to && !s.over {
			return none, err
		}
	}
	return none, nil
}

// checkHole returns an error if compaction may have removed the record. It removes one only for a
// later record of the same key, which stays unless it is an old deletion.
func (s *search) checkHole(ctx context.Context) error {
	if s.hole == none || s.recordKey == nil {
		return nil
	}
	if time.Since(s.tried.First.Add(-lead)) >= s.keepsDeletions || s.replica.KeysWithSchema(s.in.Topic) {
		return errCompaction
	}
	// The later record may itself be replaced while the first round reads.
	for range 2 {
		end, err := s.cfg.Offsets.Latest(ctx, s.in)
		if err != nil {
			return err
		}
		for s.hole < end {
			p, err := s.read(ctx, need{span: span{s.hole, end}, keys: true})
			if err != nil {
				return err
			}
			if p.hasKey(s.recordKey, s.hole) {
				return errCompaction
			}
			s.hole = p.next
			s.moved = true
			if err := s.spend(p); err != nil {
				return err
			}
		}
	}
	return nil
}

// confirm checks that no attempt reached Kafka between the search and the write at an offset. The
// coordinator would have noticed it, unless very many publishes came in between.
func (s *search) confirm(ctx context.Context, written port.Offset) error {
	if m, _ := s.replica.TopicMeta(s.tp.Topic); s.over || m.Exposed && written-s.at < ledger.MidWindowSize {
		return nil
	}
	at, err := s.scan(ctx, written)
	if at != none {
		return errors.New("an earlier attempt has arrived meanwhile")
	}
	return err
}

// duplicate returns the answer for a record that was found.
func (s *search) duplicate(tp port.TopicPartition, at port.Offset) port.PublishResult {
	res := port.PublishResult{Partition: tp.Partition, Offset: at, Duplicate: true}
	if p := s.replica.StartedPartition(tp); p != nil {
		p.View(func(l *ledger.Ledger) { res.Pos, _ = l.Epochs().Position(at) })
	}
	return res
}
