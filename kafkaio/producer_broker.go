package kafkaio

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/segmentio/kafka-go/protocol"
	"github.com/segmentio/kafka-go/protocol/apiversions"
	"github.com/segmentio/kafka-go/protocol/produce"
	"github.com/segmentio/kafka-go/protocol/rawproduce"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/internal/recordbatch"
)

// broker has the partitions that wait for a request to one address. A few workers send the
// requests, each one at a time on its own connection. So a partition with slow replicas delays one
// worker, not the broker's other partitions. For the same reason, batches that are sent again do
// not share a request with new ones.
type broker struct {
	addr   string
	wakeup chan struct{} // has a slot for each worker
	done   chan struct{} // closed when the broker is not used any more

	// Guarded by the producer's mutex.
	ready    []*partitionQueue
	idle     []*idleConn // the last used one is at the end
	open     int         // connections, including idle ones
	warm     bool        // keep at least one connection open
	lastUsed time.Time
	// muted is when a quota's delay ends: until then the broker reads nothing from the connection
	// that it answered on (KIP-219).
	muted time.Time
}

type idleConn struct {
	conn  *protocol.Conn
	since time.Time
}

const (
	workersPerBroker = 3
	// requestBytes limits the batches in a request, unless a single one is larger.
	requestBytes = 8 << 20
	// Brokers close connections that are idle for long (10 minutes by default).
	pingAfter      = 30 * time.Second
	pingTimeout    = 2 * time.Second
	warmInterval   = time.Second
	retireAfter    = 5 * time.Minute
	refreshTimeout = 5 * time.Second
	answerGrace    = time.Second // added to the time that the broker may wait for replicas
	acksAll        = -1
)

func (b *broker) wake() { kick(b.wakeup) }

// brokerAt returns the broker at addr, and starts its workers if it is new. mu is held, and the
// producer is not closed.
func (p *Producer) brokerAt(addr string) *broker {
	b := p.brokers[addr]
	if b == nil {
		b = &broker{addr: addr, wakeup: make(chan struct{}, workersPerBroker), done: make(chan struct{})}
		p.brokers[addr] = b
		for i := range workersPerBroker {
			p.wg.Go(func() { p.work(b, i == 0) })
		}
	}
	b.lastUsed = time.Now()
	return b
}

// work runs one worker. A broker's first worker also takes care of idle connections.
func (p *Producer) work(b *broker, first bool) {
	var tick <-chan time.Time
	if first {
		t := time.NewTicker(warmInterval)
		defer t.Stop()
		tick = t.C
	}
	for {
		for p.sendOne(b) {
		}
		if first {
			p.keepConns(b)
		}
		select {
		case <-b.wakeup:
		case <-tick:
		case <-b.done:
			p.closeIdle(b)
			return
		case <-p.ctx.Done():
			p.closeIdle(b)
			return
		}
	}
}

// shipment is a partition's batch in a request.
type shipment struct {
	pt       *partitionQueue
	batch    *batch
	pid      recordbatch.ProducerID
	answered bool
}

// sendOne sends one request if a partition is ready, and reports whether one was.
func (p *Producer) sendOne(b *broker) bool {
	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		return false
	}
	if muted := time.Until(b.muted); muted > 0 && len(b.ready) > 0 {
		p.mu.Unlock()
		return p.pause(muted)
	}
	load := p.nextLoad(b)
	if len(b.ready) > 0 {
		b.wake()
	}
	p.mu.Unlock()
	if len(load) == 0 {
		return false
	}

	conn, err := p.getConn(b)
	if err != nil {
		p.fail(b, load, unsent(err))
		return true
	}
	ctx, cancel := context.WithTimeout(p.ctx, p.requestTimeout()+answerGrace)
	defer cancel()
	m, err := RoundTrip(ctx, conn, p.request(load))
	res, ok := m.(*produce.Response)
	if err == nil && !ok {
		err = fmt.Errorf("unexpected answer %T", m)
	}
	if err != nil {
		p.release(b, conn, false)
		p.closeIdle(b) // They are probably dead too, and each would cost a timeout.
		p.fail(b, load, unanswered(fmt.Errorf("broker %s: %w", b.addr, err)))
		return true
	}
	if throttle := time.Duration(res.ThrottleTimeMs) * time.Millisecond; throttle > 0 {
		p.mu.Lock()
		b.muted = time.Now().Add(throttle)
		p.mu.Unlock()
		if count := p.cfg.Client.Config().Throttled; count != nil {
			count(throttle)
		}
	}
	p.release(b, conn, true)
	p.handleAnswers(b, load, res)
	return true
}

// nextLoad selects ready partitions for one request and forms their batches.
func (p *Producer) nextLoad(b *broker) []shipment {
	var (
		load  []shipment
		rest  []*partitionQueue
		again bool // the request has batches that were sent before
		size  int
	)
	ready := b.ready
	b.ready = nil
	for _, pt := range ready {
		if pt.batch == nil && (pt.gen == 0 || pt.queue.Len() == 0) {
			p.schedule(pt) // its records were given up while it was in the list
			continue
		}
		retry := pt.batch != nil && pt.batch.attempts > 0
		if len(load) > 0 && (retry != again || size >= requestBytes) {
			rest = append(rest, pt)
			continue
		}
		again = retry
		if pt.batch == nil {
			pt.form(p.cfg.BatchBytes)
		}
		more := batchOverhead + len(pt.tp.Topic)
		for _, rec := range pt.batch.records {
			more += rec.size
		}
		if len(load) > 0 && !p.fitsRequest(size+more) {
			rest = append(rest, pt)
			continue
		}
		size += more
		pt.batch.attempts++
		pt.state = stateSending
		load = append(load, shipment{pt: pt, batch: pt.batch, pid: pt.pid})
	}
	b.ready = append(rest, b.ready...)
	return load
}

// request encodes the load. Only this worker has its batches.
func (p *Producer) request(load []shipment) *rawproduce.Request {
	req := &rawproduce.Request{Acks: acksAll, Timeout: int32(p.requestTimeout() / time.Millisecond)}
	topics := make(map[string]int)
	for _, s := range load {
		s.batch.encode(s.pid)
		i, ok := topics[s.pt.tp.Topic]
		if !ok {
			i = len(req.Topics)
			topics[s.pt.tp.Topic] = i
			req.Topics = append(req.Topics, rawproduce.RequestTopic{Topic: s.pt.tp.Topic})
		}
		req.Topics[i].Partitions = append(req.Topics[i].Partitions, rawproduce.RequestPartition{
			Partition: s.pt.tp.Partition,
			RecordSet: protocol.RawRecordSet{Reader: bytes.NewReader(s.batch.bytes)},
		})
	}
	return req
}

// fail settles all batches of the load with the same answer.
func (p *Producer) fail(b *broker, load []shipment, a answer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range load {
		if !a.ambiguous {
			s.batch.attempts--
		}
		p.handleAnswer(s.pt, b.addr, a)
	}
}

func (p *Producer) handleAnswers(b *broker, load []shipment, res *produce.Response) {
	index := make(map[bridge.TopicPartition]int, len(load))
	for i, s := range load {
		index[s.pt.tp] = i
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range res.Topics {
		t := &res.Topics[i]
		for j := range t.Partitions {
			r := &t.Partitions[j]
			k, ok := index[bridge.TopicPartition{Topic: t.Topic, Partition: r.Partition}]
			if !ok || load[k].answered {
				continue
			}
			load[k].answered = true
			r.ErrorCode = p.kafkaCode(r.ErrorCode)
			p.handleAnswer(load[k].pt, b.addr, answerOf(r))
		}
	}
	for _, s := range load {
		if !s.answered {
			p.handleAnswer(s.pt, b.addr, unanswered(errNoAnswer))
		}
	}
}

// getConn returns an idle connection or a new one.
func (p *Producer) getConn(b *broker) (*protocol.Conn, error) {
	p.mu.Lock()
	if n := len(b.idle); n > 0 {
		conn := b.idle[n-1].conn
		b.idle = b.idle[:n-1]
		p.mu.Unlock()
		return conn, nil
	}
	p.mu.Unlock()
	return p.dial(b)
}

func (p *Producer) dial(b *broker) (*protocol.Conn, error) {
	// Dialling may take no longer than an answer: a broker that is down must not delay partitions
	// that have a new leader by now.
	ctx, cancel := context.WithTimeout(p.ctx, p.cfg.RequestTimeout)
	defer cancel()
	conn, err := p.cfg.Client.Dial(ctx, b.addr)
	if err != nil {
		return nil, err
	}
	p.mu.Lock()
	b.open++
	p.mu.Unlock()
	return conn, nil
}

// release returns a connection to the idle ones, or closes it after an error.
func (p *Producer) release(b *broker, conn *protocol.Conn, good bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if good && !p.closed {
		b.idle = append(b.idle, &idleConn{conn: conn, since: time.Now()})
		return
	}
	b.open--
	_ = conn.Close()
}

// keepConns pings idle connections, so that brokers keep them open and broken ones are found before
// a record needs them. It also opens a connection in advance if the broker is warm.
func (p *Producer) keepConns(b *broker) {
	for {
		p.mu.Lock()
		i := slices.IndexFunc(b.idle, func(c *idleConn) bool { return time.Since(c.since) > pingAfter })
		if i < 0 {
			need := b.warm && b.open == 0 && !p.closed
			p.mu.Unlock()
			if need {
				if conn, err := p.dial(b); err == nil {
					p.release(b, conn, true)
				}
			}
			return
		}
		conn := b.idle[i].conn
		b.idle = slices.Delete(b.idle, i, i+1)
		p.mu.Unlock()
		ctx, cancel := context.WithTimeout(p.ctx, pingTimeout)
		_, err := RoundTrip(ctx, conn, &apiversions.Request{})
		cancel()
		p.release(b, conn, err == nil)
	}
}

func (p *Producer) closeIdle(b *broker) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range b.idle {
		b.open--
		_ = c.conn.Close()
	}
	b.idle = nil
}
