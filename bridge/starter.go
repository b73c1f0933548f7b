package bridge

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/internal/coalesce"
	"github.com/tidewire/tidewire/internal/mono"
)

// retryStart is the pause after Kafka or Raft has refused a request that a partition needs to
// start.
const retryStart = 250 * time.Millisecond

// startAsk is the time limit for a partition's requests to Kafka when it starts.
const startAsk = 10 * time.Second

// A starter finds out where partitions start, which may need requests to Kafka. Each partition has
// its own goroutine, so that one that Kafka delays does not hold up the others, or those that are
// already read. Their requests are sent together, because there may be thousands.
type starter struct {
	c       *coordinator
	wg      sync.WaitGroup
	pasts   *coalesce.Asker[struct{}, string, topicPast] // by topic
	failing startFailures
}

func newStarter(c *coordinator) *starter {
	s := &starter{c: c}
	s.pasts = coalesce.New(1, func(ctx context.Context, _ struct{}, topics []string) (map[string]topicPast, error) {
		ctx, cancel := context.WithTimeout(ctx, startAsk)
		defer cancel()
		return c.b.pasts(ctx, topics)
	})
	return s
}

// close waits for all goroutines. The coordinator's ctx has ended.
func (s *starter) close() {
	s.pasts.Close()
	s.wg.Wait()
}

// start starts to read a partition: at once if its ledger has started, else after the cluster has
// committed where to start.
func (s *starter) start(tp TopicPartition, m TopicMeta) {
	if p := s.c.b.replica.StartedPartition(tp); p != nil {
		known := false
		p.View(func(led *ledger.Ledger) { known = s.c.knowsMids(tp, led) })
		if !s.c.b.readAnother(p, m) && s.c.b.isInThisKafka(p) {
			if !known {
				s.background(tp, newMidScan(s.c, p).run)
				return
			}
			if s.c.lacksRecoveryEnd(p) {
				s.background(tp, func(ctx context.Context) error { return s.c.askRecoveryEnd(ctx, tp) })
				return
			}
			s.c.read(tp, m.ID)
			s.c.noteGrowth(p, m) // the topic may have changed while no node read the partition
			return
		}
	}
	var r *midScan // kept, so that the next attempt continues it
	s.background(tp, func(ctx context.Context) (err error) {
		if r == nil {
			if r, err = s.begin(ctx, tp); r == nil {
				return err
			}
		}
		return r.run(ctx)
	})
}

// readAnother reports whether a ledger has read another topic with the same name than m describes.
// A ledger from before Kafka gave topics ids does not know its topic's id; clusters with ZooKeeper
// have ids since inter-broker protocol 2.8. It is then taken for the first topic that had the name.
func (b *Bridge) readAnother(p *replica.Partition, m TopicMeta) bool {
	var id TopicID
	p.View(func(led *ledger.Ledger) { id = led.Topic() })
	if id.IsZero() {
		id = b.replica.TopicInfo(p.TP.Topic).FirstID
	}
	return id != m.ID && !id.IsZero() && !m.ID.IsZero()
}

// errTopicOutdated: topic discovery has not noticed yet that a topic was created again.
var errTopicOutdated = errors.New("the topic was created again, and this node still has its old description")

// current asks Kafka whether m still describes the topic with that name. If not it returns
// errTopicOutdated.
func (s *starter) current(ctx context.Context, name string, m TopicMeta) error {
	ids := s.c.b.cfg.TopicIDs
	if ids == nil || m.ID.IsZero() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, startAsk)
	defer cancel()
	id, err := ids.TopicID(ctx, name)
	if err == nil && !id.IsZero() && id != m.ID {
		return errTopicOutdated
	}
	return err
}

// recover opens a new epoch if Kafka's log no longer has the ledger's next offset.
func (s *starter) recover(o outOfRange) {
	s.background(o.tp, func(ctx context.Context) error {
		m, ok := s.c.b.replica.TopicMeta(o.tp.Topic)
		p := s.c.b.replica.StartedPartition(o.tp)
		if p == nil || !ok {
			return nil
		}
		// The log of a topic that was created again looks like a truncated one, but all of it is
		// new.
		if err := s.current(ctx, o.tp.Topic, m); err != nil {
			return err
		}
		reset := &ledger.ResetOp{Number: s.c.epochNumber(p), TP: o.tp, Topic: m.ID}
		parts := Offset(0)
		p.View(func(led *ledger.Ledger) {
			reset.Expect = led.Next()
			parts = led.Leaders().Divergence(o.leader, o.leaderEnd, led.Next())
		})
		switch {
		case s.c.b.readAnother(p, m):
			return nil // start resets the ledger
		case o.diverged && parts >= reset.Expect:
			return nil // the ledger ends before the logs differ
		case o.diverged:
			reset.First, reset.Reason = parts, ReasonTruncated
		case reset.Expect < o.logStart:
			reset.First, reset.Reason = o.logStart, ReasonEvicted
		case reset.Expect > o.logEnd:
			reset.First, reset.Reason = o.logEnd, ReasonTruncated
		default:
			return nil // Kafka has it again
		}
		return s.resetAfterLoss(reset)
	})
}

// resetAfterLoss commits a reset, and warns of the lost records. The replica does not warn, because it applies the
// entry again at each restart.
func (s *starter) resetAfterLoss(o *ledger.ResetOp) error {
	res, err := s.c.proposeOps(o).Wait()
	if results, _ := res.([]replica.OpResult); len(results) > 0 && !results[0].Refused {
		s.c.b.log.Warn().Str("topic", o.TP.Topic).Int32("partition", o.TP.Partition).Int64("expected", int64(o.Expect)).
			Int64("offset", int64(o.First)).Str("reason", o.Reason).Msg("records lost in Kafka: new epoch")
	}
	return err
}

// background runs f until it succeeds, and then has the coordinator check the partition again. The
// partition must be idle.
func (s *starter) background(tp TopicPartition, f func(ctx context.Context) error) {
	s.c.setState(tp, starting)
	s.wg.Go(func() {
		defer s.failing.clear(tp)
		for {
			err := f(s.c.ctx)
			if err == nil || s.c.ctx.Err() != nil {
				break
			}
			isExpected := errors.Is(err, ErrNotCoordinator) || errors.Is(err, errMidScanIncomplete)
			if partitions := s.failing.add(tp, err, time.Now()); partitions > 0 && !isExpected {
				s.c.b.log.Warn().Err(err).Str("topic", tp.Topic).Int32("partition", tp.Partition).Int("partitions", partitions).
					Msg("cannot start to read partitions yet, will try again")
			}
			_ = mono.Sleep(s.c.ctx, retryStart)
			if m, ok := s.c.b.replica.TopicMeta(tp.Topic); !ok || tp.Partition >= m.Partitions {
				break // the partition was deleted meanwhile
			}
		}
		s.c.setState(tp, idle)
		s.c.pub.ledgerMoved(tp) // a reset may have passed records of publishes
		s.c.check(tp)
	})
}

// begin starts the ledger of a partition, moves it after a failover, or resets it if the topic was deleted and
// created again. For a ledger that is adopted or moved it returns the midScan that does so.
func (s *starter) begin(ctx context.Context, tp TopicPartition) (*midScan, error) {
	m, ok := s.c.b.replica.TopicMeta(tp.Topic)
	if !ok {
		return nil, nil
	}
	p := s.c.b.replica.StartedPartition(tp)
	mustMove := p != nil && !s.c.b.isInThisKafka(p)
	var before topicPast
	if p == nil || mustMove {
		var err error
		if before, err = s.pasts.Ask(ctx, struct{}{}, tp.Topic); err != nil {
			return nil, fmt.Errorf("ask for the committed offset of %v: %w", tp, err)
		}
	}
	if mustMove { // It needs many requests, each of which has a time limit of its own.
		return s.followFailover(ctx, p, m, before)
	}
	if p == nil {
		ctx, cancel := context.WithTimeout(ctx, startAsk)
		defer cancel()
		if r, err := s.startFromMirror(ctx, tp, m, before); r != nil || err != nil {
			return r, err
		}
		o, err := s.c.b.startOpFor(ctx, tp, m, before)
		if err != nil {
			return nil, err
		}
		if len(o.Epochs) > 0 {
			return scanBeforeStart(s.c, o), nil
		}
		_, err = s.c.proposeOps(s.c.starts(*o)...).Wait()
		return nil, err
	}
	if !s.c.b.readAnother(p, m) {
		return nil, nil
	}
	// The previous coordinator may already have reset the ledger to the new topic, while this node
	// still knows only the old one.
	if err := s.current(ctx, tp.Topic, m); err != nil {
		return nil, err
	}
	r, err := s.followCopy(ctx, p, m)
	if r != nil || err != nil {
		return r, err
	}
	ctx, cancel := context.WithTimeout(ctx, startAsk)
	defer cancel()
	first, err := s.c.b.cfg.Offsets.Earliest(ctx, tp)
	if err != nil {
		return nil, err
	}
	reset := &ledger.ResetOp{Number: s.c.epochNumber(p), TP: tp, Topic: m.ID, First: first, Reason: ReasonTruncated}
	p.View(func(led *ledger.Ledger) { reset.Expect = led.Next() })
	return nil, s.resetAfterLoss(reset)
}
