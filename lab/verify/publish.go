package verify

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	tidewire "github.com/tidewire/tidewire/clients/go"

	"github.com/tidewire/tidewire/internal/mono"
)

// publisher publishes one message after the other, each with a mid that is new for its subject. Until a message is
// acknowledged, it sends it again with the same mid, to any node that it reaches. It also repeats
// some messages that were acknowledged. One of the publishers uses clients/go, which repeats
// messages itself.
type publisher struct {
	d    *Driver
	name string
	rng  *rand.Rand
	lib  *tidewire.Client // not nil: publish with clients/go

	mu   sync.Mutex
	list []Publish

	conn   *wire // only run uses this and the following fields
	answer chan *frame
	ended  chan struct{}
	stop   context.CancelFunc
	id     int64
	node   int

	refused int // number of refused publishes
}

func (p *publisher) snapshot() []Publish {
	p.mu.Lock()
	defer p.mu.Unlock()
	out := make([]Publish, len(p.list))
	for i, x := range p.list {
		x.Attempts = x.Attempts[:len(x.Attempts):len(x.Attempts)]
		out[i] = x
	}
	return out
}

const (
	answerTime    = 10 * time.Second       // limit for an answer; then try another node
	publishRetry  = 100 * time.Millisecond // minimum pause between attempts
	repeatOneIn   = 10                     // one in this many acknowledged messages is sent again
	reconnectOneI = 200                    // one in this many messages goes to another node
	refusedAll    = 20                     // refusals without a success that end the run
)

// run publishes new messages until load ends. Then it repeats the last one until it is acknowledged
// or ctx ends.
func (p *publisher) run(load, ctx context.Context, rate int) {
	defer p.disconnect()
	pace := newPace(rate)
	for n, owed := 0, 0; ; {
		due, ok := pace.wait(load)
		if !ok {
			return
		}
		for owed = min(owed+due, max(1, rate)); owed > 0 && load.Err() == nil; owed-- {
			n++
			p.message(ctx, n)
		}
	}
}

// sharedMids numbers the messages of each subject. So all subjects use the same ids, from different publishers.
type sharedMids struct {
	mu     sync.Mutex
	counts map[string]int
}

func (s *sharedMids) next(run, subject string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.counts == nil {
		s.counts = map[string]int{}
	}
	s.counts[subject]++
	return fmt.Sprintf("m-%s-%d", run, s.counts[subject])
}

func (p *publisher) message(ctx context.Context, n int) {
	id := fmt.Sprintf("%s-%s-%d", p.d.run, p.name, n)
	topic, key := p.d.o.Topics[p.rng.IntN(len(p.d.o.Topics))], keys[p.rng.IntN(len(keys))]
	x := Publish{Topic: topic, Subject: subjectOf(topic, key), ID: id, Mid: "m-" + id}
	if p.d.o.ReuseMids {
		x.Mid = p.d.sharedMids.next(p.d.run, x.Subject)
	}
	p.mu.Lock()
	p.list = append(p.list, x)
	i := len(p.list) - 1
	p.mu.Unlock()
	p.d.counters.published.Add(1)
	ack := "kafka"
	if n%2 == 0 {
		ack = "replicated"
	}
	if p.rng.IntN(reconnectOneI) == 0 {
		p.disconnect()
	}
	repeat := p.rng.IntN(repeatOneIn) == 0
	wasUncertain := false
	for failures := 0; ctx.Err() == nil; {
		a, retry := p.attempt(ctx, x, ack)
		p.mu.Lock()
		p.list[i].Attempts = append(p.list[i].Attempts, a)
		p.mu.Unlock()
		switch {
		case a.Outcome == Acked && repeat:
			repeat = false
			continue
		case a.Outcome == Acked:
			p.d.counters.acked.Add(1)
			return
		case a.Code == tidewire.CodeUncertain && wasUncertain:
			return // It is refused without `tried` too, so the next attempt would get the same answer.
		case a.RefusedForGood():
			// One node may not know a new topic yet. But if all of them refuse for a while, the
			// topic is not open for publishing.
			if p.refused++; a.Code == "bad_subject" && p.refused == refusedAll && p.d.counters.acked.Load() == 0 {
				p.d.fail(fmt.Errorf("topic %s is %w for publishing: add it to TIDEWIRE_KAFKA_PUBLISH_TOPICS of the nodes, or pass -publishers -1", x.Topic, ErrNotExposed))
			}
			return
		}
		failures++
		wasUncertain = a.Code == tidewire.CodeUncertain
		_ = mono.Sleep(ctx, max(retry, publishRetry*time.Duration(min(failures, 10))))
	}
}

// RefusedForGood reports whether the answer says that it is of no use to try again.
func (a Attempt) RefusedForGood() bool {
	return a.Outcome == Refused && a.Code != "unavailable" && a.Code != "rate_limited" && a.Code != tidewire.CodeUncertain
}

// attempt sends a publish once. retry is the minimum pause before the next attempt, as the answer
// requests it.
func (p *publisher) attempt(ctx context.Context, x Publish, ack string) (a Attempt, retry time.Duration) {
	if p.lib != nil {
		return p.withLibrary(ctx, x, ack), 0
	}
	a = Attempt{Outcome: Unknown, Ack: ack, Sent: p.d.Now()}
	if err := p.connect(ctx); err != nil {
		a.Message = err.Error()
		return a, 0
	}
	a.Node, a.Sent = p.conn.node, p.d.Now()
	p.id++
	op := map[string]any{"op": "pub", "id": p.id, "subject": x.Subject, "mid": x.Mid, "ack": ack, "headers": map[string]string{headerID: x.ID}}
	publishOp(op, x.ID)
	if err := p.conn.send(ctx, op); err != nil {
		a.Message = err.Error()
		p.disconnect()
		return a, 0
	}
	timer := time.NewTimer(answerTime)
	defer timer.Stop()
	for {
		select {
		case f := <-p.answer:
			if f.ID != p.id {
				continue
			}
			a.Answered = p.d.Now()
			if f.Op != "acked" {
				a.Outcome, a.Code, a.Message = Refused, or(f.Code, f.Op), f.Message
				return a, time.Duration(f.RetryMS) * time.Millisecond
			}
			a.Outcome, a.Partition, a.Offset, a.Duplicate = Acked, f.Partition, f.Offset, f.Duplicate
			if at, ok := place(f.Pos); ok {
				a.Pos = at.Pos
			}
			return a, 0
		case <-p.ended:
			a.Message = "the connection broke"
		case <-timer.C:
			a.Message = "no answer"
		case <-ctx.Done():
			a.Message = "the run ended"
		}
		p.disconnect()
		return a, 0
	}
}

// withLibrary publishes with clients/go. The library may send the message several times, but it
// counts as one attempt: Judge only checks that the message arrives once.
func (p *publisher) withLibrary(ctx context.Context, x Publish, ack string) Attempt {
	a := Attempt{Outcome: Unknown, Ack: ack, Sent: p.d.Now()}
	m := tidewire.Message{Mid: x.Mid, Ack: tidewire.Ack(ack), Headers: map[string]string{headerID: x.ID}}
	switch f, value := valueOf(x.ID); f {
	case formData:
		m.Value = tidewire.JSON(json.RawMessage(value))
	case formText:
		m.Value = tidewire.Text(string(value))
	case formB64:
		m.Value = tidewire.Bytes(value)
	default:
		m.Value = tidewire.Null()
	}
	acked, err := p.lib.Publish(ctx, x.Subject, m)
	a.Answered, a.Node = p.d.Now(), p.lib.Node()
	var refused *tidewire.Error
	switch {
	case err == nil:
		a.Outcome, a.Partition, a.Offset, a.Duplicate = Acked, acked.Partition, acked.Offset, acked.Duplicate
		if acked.Position != nil {
			a.Pos = Pos{Epoch: acked.Position.Epoch, Seqno: acked.Position.Seqno}
		}
	case errors.As(err, &refused):
		a.Outcome, a.Code, a.Message = Refused, refused.Code, refused.Message
	default:
		a.Answered, a.Message = 0, err.Error()
	}
	return a
}

// connect connects to the next node if there is no connection, and starts a goroutine that reads
// the answers.
func (p *publisher) connect(ctx context.Context) error {
	if p.conn != nil {
		select {
		case <-p.ended:
			p.disconnect()
		default:
			return nil
		}
	}
	p.node++
	w, err := p.d.o.dial(ctx, p.d.o.Nodes[p.node%len(p.d.o.Nodes)], nil)
	if err != nil {
		return err
	}
	reading, stop := context.WithCancel(context.Background())
	answer, ended := make(chan *frame), make(chan struct{})
	p.conn, p.answer, p.ended, p.stop = w, answer, ended, stop
	go func() { // disconnect waits for it
		defer close(ended)
		for {
			f, err := w.next(reading)
			if err != nil || f.Op == "bye" {
				return
			}
			select {
			case answer <- f:
			case <-reading.Done():
				return
			}
		}
	}()
	return nil
}

func (p *publisher) disconnect() {
	if p.conn == nil {
		return
	}
	p.stop()
	p.conn.close()
	<-p.ended
	p.conn = nil
}
