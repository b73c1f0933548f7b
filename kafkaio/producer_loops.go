package kafkaio

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol/initproducerid"

	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/kafkaio/internal/recordbatch"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
)

// These are the producer's own goroutines. One lets waiting partitions continue when their time has
// come, one asks for leaders, one gets producer ids, and one keeps connections open in advance.

// retryLoop schedules waiting partitions at their retryAt.
func (p *Producer) retryLoop() {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		next := time.Hour
		p.mu.Lock()
		now := time.Now()
		for pt := range p.waiting {
			if d := pt.retryAt.Sub(now); d > 0 {
				next = min(next, d)
			} else {
				p.schedule(pt)
			}
		}
		p.mu.Unlock()
		timer.Reset(next)
		select {
		case <-timer.C:
		case <-p.kickRetry:
		case <-p.ctx.Done():
			return
		}
	}
}

// refreshLoop asks for the leaders when a partition needs them. Partitions whose leader is not the
// one that failed continue at once.
func (p *Producer) refreshLoop() {
	for {
		select {
		case <-p.kickRefresh:
		case <-p.ctx.Done():
			return
		}
		ctx, cancel := context.WithTimeout(p.ctx, refreshTimeout)
		err := p.cfg.Leaders.Refresh(ctx)
		cancel()
		p.mu.Lock()
		for pt := range p.waiting {
			if err != nil && pt.lastErr == nil {
				pt.lastErr = err
			}
			addr, _, ok := p.cfg.Leaders.Leader(pt.tp)
			if ok && addr != pt.failedAt && pt.gen != 0 {
				pt.retryAt = time.Time{}
				p.schedule(pt)
			}
		}
		p.mu.Unlock()
		if !p.pause(produceBackoff) {
			return
		}
	}
}

// refusedPause is how long Kafka is not asked again after it has refused a producer id or our
// credentials.
const refusedPause = 5 * time.Second

// idLoop gets producer ids: the first when there is a partition to publish to, and a newer one when
// a partition must not continue with the last. It retries only while records wait for an id.
func (p *Producer) idLoop() {
	backoff := produceBackoff
	for {
		select {
		case <-p.kickID:
		case <-p.ctx.Done():
			return
		}
		for p.lacksID() {
			id, err := p.newProducerID()
			p.cfg.Client.Failures().Record(wire.OpProduce, p, err)
			if err == nil {
				backoff = produceBackoff
				p.idArrived(id)
				continue
			}
			if p.ctx.Err() != nil {
				return
			}
			pause := backoff
			if p.idFailed(err) {
				pause = refusedPause
			}
			if !p.pause(pause) {
				return
			}
			backoff = min(2*backoff, maxProduceBackoff)
			p.retryID()
		}
	}
}

// needID requests a producer id of at least this generation. mu is held.
func (p *Producer) needID(generation uint64) {
	p.wanted = max(p.wanted, generation)
	if p.generation < p.wanted {
		kick(p.kickID)
	}
}

func (p *Producer) lacksID() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.closed && p.generation < p.wanted
}

// idFailed stores why there is no id, and reports whether Kafka refused us. If our user may not
// publish, it also rejects the waiting records.
func (p *Producer) idFailed(err error) (refused bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	before := p.idErr
	p.idErr = err
	if !errors.Is(err, kafka.ClusterAuthorizationFailed) {
		if before == nil {
			p.cfg.Log.Warn().Err(err).Msg("cannot get a producer id from Kafka, trying again")
		}
		return wire.IsRefused(err)
	}
	if !errors.Is(before, kafka.ClusterAuthorizationFailed) {
		p.cfg.Log.Error().Err(err).Msg("Kafka does not let this node publish: its user needs Write on the topics, " +
			"before Kafka 2.8 also IdempotentWrite on the cluster, and with MSK IAM kafka-cluster:WriteDataIdempotently")
	}
	p.forbidden = err
	for pt := range p.waiting {
		if pt.gen == 0 && p.generation <= pt.retiredGen {
			p.forbid(pt)
		}
	}
	return true
}

// retryID ends the pause after a failure. If records still wait for an id, or new ones arrive,
// Kafka is asked again.
func (p *Producer) retryID() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.forbidden = nil
	p.wanted = p.generation
	for pt := range p.waiting {
		if pt.gen == 0 && pt.queue.Len() > 0 {
			p.wanted = max(p.wanted, pt.retiredGen+1)
		}
	}
}

func (p *Producer) idArrived(id recordbatch.ProducerID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.current, p.idErr = id, nil
	p.generation++
	for pt := range p.waiting {
		if pt.gen == 0 && p.generation > pt.retiredGen && pt.failures == 0 {
			pt.retryAt = time.Time{}
			p.schedule(pt)
		} else if pt.gen == 0 {
			pt.retryAt = time.Now().Add(min(maxProduceBackoff, produceBackoff<<min(pt.failures, 10)))
		}
	}
	kick(p.kickRetry)
}

// newProducerID asks any broker for an id that does not belong to a transactional id.
func (p *Producer) newProducerID() (recordbatch.ProducerID, error) {
	ctx, cancel := context.WithTimeout(p.ctx, refreshTimeout)
	defer cancel()
	conn, err := p.cfg.Client.DialAny(ctx)
	if err != nil {
		return recordbatch.ProducerID{}, err
	}
	defer conn.Close()
	m, err := RoundTrip(ctx, conn, &initproducerid.Request{ProducerID: -1, ProducerEpoch: -1})
	if err != nil {
		return recordbatch.ProducerID{}, fmt.Errorf("ask for a producer id: %w", err)
	}
	res, ok := m.(*initproducerid.Response)
	if !ok {
		return recordbatch.ProducerID{}, fmt.Errorf("ask for a producer id: unexpected answer %T", m)
	}
	if res.ErrorCode != 0 {
		return recordbatch.ProducerID{}, fmt.Errorf("ask for a producer id: %w", kafka.Error(res.ErrorCode))
	}
	return recordbatch.ProducerID{ID: res.ProducerID, Epoch: res.ProducerEpoch}, nil
}

// warmLoop follows the leaders of the partitions given to Warm. It also removes brokers that lead
// none of them and were not used for long, because addresses may change any number of times.
func (p *Producer) warmLoop() {
	for p.pause(warmInterval) {
		p.keepWarm()
		p.retire()
	}
}

func (p *Producer) keepWarm() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return
	}
	for _, b := range p.brokers {
		b.warm = false
	}
	for _, tp := range p.warm {
		if addr, _, ok := p.cfg.Leaders.Leader(tp); ok {
			b := p.brokerAt(addr)
			if !b.warm && b.open == 0 {
				b.wake()
			}
			b.warm = true
		}
	}
}

func (p *Producer) retire() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for addr, b := range p.brokers {
		if !b.warm && len(b.ready) == 0 && time.Since(b.lastUsed) > retireAfter {
			delete(p.brokers, addr)
			close(b.done)
		}
	}
}

// pause waits, and reports whether the producer is still open.
func (p *Producer) pause(d time.Duration) bool {
	return mono.Sleep(p.ctx, d) == nil
}
