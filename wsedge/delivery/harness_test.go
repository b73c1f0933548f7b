package delivery

import (
	"context"
	"io"
	"net"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/wsedge/internal/fetchtest"
	"github.com/tidewire/tidewire/wsedge/internal/flow"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

const waitTime = 60 * time.Second

// room is a service over a cache with one topic, "t", of one partition. Nothing is in Kafka.
type room struct {
	t    *testing.T
	svc  *Service
	log  *cache.Log
	head bridge.Position
}

func newRoom(t *testing.T) *room {
	given := limits.Limits{}
	given.SetDefaults(1 << 20)
	r := &room{t: t, head: bridge.Position{Epoch: 1}}
	store := cache.NewStore(cache.Config{})
	r.log = store.Log("t", 0)
	r.svc = New(Config{
		Backend: oneTopic{}, Cache: store, Encoder: native.NewFrameEncoder(nil), Limits: limits.New(&given, sched.New(), fetchqueue.New(), zerolog.Nop()), Crew: limits.NewCrew(),
		Log: zerolog.Nop(), Shards: 2,
		CloseTimeout: time.Second, StallTimeout: time.Second,
		Latency: prometheus.NewHistogram(prometheus.HistogramOpts{Name: "x"}), Resumes: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "y"}, []string{"outcome"}),
	})
	r.svc.Start()
	t.Cleanup(func() {
		r.svc.Crew.Close()
		r.svc.Crew.Wait()
	})
	return r
}

// client makes a subscriber whose client reads all that it is sent.
func (r *room) client() *Subscriber {
	ours, theirs := net.Pipe()
	go func() { _, _ = io.Copy(io.Discard, theirs) }()
	return r.clientAt(ours, theirs)
}

// clientAt makes a subscriber for a pipe.
func (r *room) clientAt(ours, theirs net.Conn) *Subscriber {
	s := new(Subscriber)
	s.Init(r.svc, stranger{}, ours, native.Protocol{})
	r.t.Cleanup(func() {
		s.HangUp(func() {})
		theirs.Close()
	})
	return s
}

// subscribe subscribes to a key, with conflation unless every is 0.
func (r *room) subscribe(s *Subscriber, key string, every time.Duration) *Subscription {
	r.t.Helper()
	return r.sub(s, protocol.Op{Text: "/t/" + key, Conflate: every})
}

func (r *room) sub(s *Subscriber, op protocol.Op) *Subscription {
	r.t.Helper()
	op.Kind = protocol.OpSub
	var err error
	if op.Subject, err = protocol.ParseSubject(op.Text); err != nil {
		r.t.Fatal(err)
	}
	from, oe := r.svc.Locate(r.t.Context(), &op)
	if oe != nil {
		r.t.Fatal(oe)
	}
	sub, oe := s.Subscribe(&op, from)
	if oe != nil {
		r.t.Fatal(oe)
	}
	return sub
}

func (r *room) put(key string) {
	r.head.Seqno++
	record := bridge.Record{Key: []byte(key), Value: []byte("1"), Timestamp: time.Now().UnixMilli()}
	r.log.Append(cache.Batch{
		Records: []cache.Record{{Key: record.Key, Pos: r.head, Timestamp: record.Timestamp}}, Head: r.head,
		Encode: func(dst []byte, _ int, prev bridge.Position, hasPrev bool) []byte {
			return r.svc.Encoder.AppendMsg(dst, bridge.TopicPartition{Topic: "t"}, record, r.head, prev, hasPrev)
		},
	})
}

// A stranger owns a subscriber and does nothing for it.
type stranger struct{ flow.Peer }

func (stranger) Subscribes(int) *protocol.Error                      { return nil }
func (stranger) AuthorizeSubscription(*Subscription) *protocol.Error { return nil }
func (stranger) ReauthorizeSubscription(*Subscription) bool          { return true }
func (stranger) AllowsFlowControl() bool                             { return false }
func (stranger) BacklogTimeout() int64                               { return 0 }
func (stranger) Due()                                                {}
func (stranger) Ends()                                               {}

// oneTopic has only those methods of a Backend that the tests need.
type oneTopic struct{ Backend }

func (oneTopic) StateLag(string) (time.Duration, bool)      { return 0, false }
func (oneTopic) HasUnreadableKeys(string) bool              { return false }
func (oneTopic) HasSkippedStart(bridge.TopicPartition) bool { return false }

func (oneTopic) Topic(name string) (bridge.TopicView, bool) {
	return bridge.TopicView{Partitions: 1, Exposed: true}, name == "t"
}
func (oneTopic) Ready(context.Context, string) error { return nil }
func (o oneTopic) Grown(_ context.Context, topic string, _ int32) (bridge.TopicView, error) {
	view, _ := o.Topic(topic)
	return view, nil
}
func (oneTopic) OffsetOf(bridge.TopicPartition, bridge.Position) (bridge.Offset, bool) {
	return 0, false
}
func (oneTopic) Follow(_ context.Context, _ bridge.TopicPartition, since bridge.Position, _ bridge.Offset) (bridge.Position, error) {
	return since, nil
}
func (oneTopic) BeforeMisplacedKeys(bridge.TopicPartition) (*bridge.Position, bool) {
	return nil, false
}

func (oneTopic) Leader(bridge.TopicPartition) string { return fetchtest.Broker }

func (oneTopic) Earlier(context.Context, bridge.TopicPartition, []byte, bridge.Position, int) (port.Earlier, error) {
	return port.Earlier{Stops: true}, nil
}
func (oneTopic) Candidates(context.Context, bridge.TopicPartition, []byte, bool, bridge.Position, bridge.Offset) port.Candidates {
	return port.Candidates{}
}

func (oneTopic) PartitionsAtStart(string) int32 { return 1 }
func (oneTopic) Resolve(_ context.Context, _ bridge.TopicPartition, at bridge.Position) (bridge.Resolution, error) {
	return bridge.Resolution{Verdict: bridge.FromCache, At: at}, nil
}
func (oneTopic) Replay(ctx context.Context, _ bridge.TopicPartition, _ bridge.Offset, _ bridge.FetchOptions, _ func(bridge.Replayed) error) error {
	<-ctx.Done()
	return ctx.Err()
}
func (oneTopic) State(context.Context, bridge.StateQuery) (*bridge.State, error) {
	return nil, &bridge.NoStateError{Reason: "this is a test"}
}

// until waits for something that is to happen.
var until = wait.Within(waitTime)
