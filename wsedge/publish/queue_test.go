package publish

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

type openTopics struct{ Backend }

func (openTopics) Topic(string) (bridge.TopicView, bool) {
	return bridge.TopicView{Partitions: 1, Publish: true}, true
}

func (openTopics) Publish(context.Context, bridge.PublishRequest) (bridge.PublishResult, error) {
	return bridge.PublishResult{}, nil
}

func newPublisher() *Publisher {
	bounds := limits.New(&limits.Limits{}, sched.New(), fetchqueue.New(), zerolog.Nop())
	return &Publisher{
		Backend: openTopics{}, Limits: bounds, Users: &rights.Users{Limits: bounds}, Crew: limits.NewCrew(),
		Outcomes: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "outcomes"}, []string{"outcome"}),
	}
}

// Publishes to one subject are written one after the other, in order, and do not delay other
// subjects. A session's reader waits while too many of its publishes are on their way, but not
// after the session has ended.
func TestQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newPublisher()
		first := make(chan struct{}) // lets a publish to /t/slow continue
		var mu sync.Mutex
		var answers []uint64
		l := d.NewQueue(func(op *rights.Request) protocol.Message {
			if op.Text == "/t/slow" {
				<-first
			}
			return protocol.Acked{ID: op.ID}
		}, func(m protocol.Message) {
			mu.Lock()
			defer mu.Unlock()
			answers = append(answers, m.(protocol.Acked).ID)
		})
		add := func(text string, id uint64) {
			if oe := l.Add(rights.Request{Op: protocol.Op{Kind: protocol.OpPub, Text: text, ID: id}}); oe != nil {
				t.Error(oe)
			}
		}
		for id := range uint64(maxWaiting - 1) {
			add("/t/slow", 1+id)
		}
		add("/t/other", 0)
		synctest.Wait()
		if !slices.Equal(answers, []uint64{0}) {
			t.Fatalf("while one subject waits, answered: %v", answers)
		}
		add("/t/slow", maxWaiting)
		added := false
		go func() { add("/t/slow", maxWaiting+1); added = true }()
		synctest.Wait()
		if added {
			t.Error("the reader did not wait")
		}
		first <- struct{}{}
		synctest.Wait()
		if !added {
			t.Error("the reader waits though there is room")
		}
		added = false
		go func() { add("/t/slow", 1000); added = true }()
		synctest.Wait()
		l.Close()
		synctest.Wait()
		if !added {
			t.Error("the reader waits though the session has ended")
		}
		close(first)
		synctest.Wait()
		if !slices.IsSorted(answers) || len(answers) != maxWaiting+2 || d.InFlight() != 0 {
			t.Errorf("answered: %v; %d are on their way", answers, d.InFlight())
		}
	})
}

// While Kafka stalls, followers never make the session's reader wait, and leave the room of other publishes to those.
func TestFollowersBlockNoReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, stall := newPublisher(), make(chan struct{})
		q := d.NewQueue(func(*rights.Request) protocol.Message { <-stall; return nil }, func(protocol.Message) {})
		add := func(follows uint64) *protocol.Error {
			return q.Add(rights.Request{Op: protocol.Op{Kind: protocol.OpPub, Text: "/t/k", Follows: follows}})
		}
		for round := range 2 {
			for i := range maxFollowers + 10 {
				if oe := add(1); (oe != nil) != (i >= maxFollowers) || oe != nil && oe.Code != protocol.CodeSkipped {
					t.Fatalf("round %d: follower %d has got %v", round, i, oe)
				}
			}
			for range maxWaiting {
				if oe := add(0); oe != nil {
					t.Fatal(oe)
				}
			}
			for range maxFollowers + maxWaiting {
				stall <- struct{}{}
			}
			q.AwaitIdle(t.Context())
			if n := d.InFlight(); n != 0 {
				t.Errorf("%d publishes still count as in flight", n)
			}
		}
	})
}

// The client sends a skipped publish again by itself, so one refusal must not look like sixteen failures.
func TestSkippedFollowerIsNoFailure(t *testing.T) {
	d := newPublisher()
	oe := d.NewQueue(nil, nil).CheckFollows(&rights.Request{Op: protocol.Op{Text: "/t/k", Follows: 1}})
	if oe == nil || oe.Code != protocol.CodeSkipped || d.NotAcked.Load() != 0 || d.Acked.Load() != 0 {
		t.Errorf("the answer is %v, with %d failures and %d successes", oe, d.NotAcked.Load(), d.Acked.Load())
	}
}
