package past

import (
	"context"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/wsedge/internal/fetchtest"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// room is a service over a cache with one topic, "t", of one partition. Nothing is in Kafka.
type room struct {
	t    testing.TB
	svc  *Service
	log  *cache.Log
	head bridge.Position
}

func newRoom(t testing.TB) *room {
	given := limits.Limits{}
	given.SetDefaults(1 << 20)
	r := &room{t: t, head: bridge.Position{Epoch: 1}}
	store := cache.NewStore(cache.Config{})
	r.log = store.Log("t", 0)
	r.svc = New(Config{
		Backend: oneTopic{}, Cache: store, Encoder: native.NewFrameEncoder(nil), Limits: limits.New(&given, sched.New(), fetchqueue.New(), zerolog.Nop()), Crew: limits.NewCrew(),
		Resumes: prometheus.NewCounterVec(prometheus.CounterOpts{Name: "y"}, []string{"outcome"}),
	})
	t.Cleanup(func() {
		r.svc.Crew.Close()
		r.svc.Crew.Wait()
	})
	return r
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

// oneTopic has only those methods of a Backend that every test needs.
type oneTopic struct{ Backend }

func (oneTopic) Topic(name string) (bridge.TopicView, bool) {
	return bridge.TopicView{Partitions: 1, Exposed: true}, name == "t"
}
func (oneTopic) Ready(context.Context, string) error { return nil }
func (oneTopic) Leader(bridge.TopicPartition) string { return fetchtest.Broker }

func (oneTopic) Earlier(context.Context, bridge.TopicPartition, []byte, bridge.Position, int) (port.Earlier, error) {
	return port.Earlier{Stops: true}, nil
}
func (oneTopic) Candidates(context.Context, bridge.TopicPartition, []byte, bool, bridge.Position, bridge.Offset) port.Candidates {
	return port.Candidates{}
}
func (oneTopic) OffsetOf(bridge.TopicPartition, bridge.Position) (bridge.Offset, bool) {
	return 0, false
}
func (oneTopic) Resolve(_ context.Context, _ bridge.TopicPartition, at bridge.Position) (bridge.Resolution, error) {
	return bridge.Resolution{Verdict: bridge.FromCache, At: at}, nil
}

func (r *room) setRate(bytesPerSecond int) {
	r.svc.Limits.Fetches.SetLimits(fetchqueue.Limits{Permits: r.svc.Limits.Replays, BytesPerSecond: bytesPerSecond, Reached: func(fetchqueue.Obstacle) {}})
}

func (r *room) newRequest() *fetchqueue.Request { return r.svc.Limits.Fetches.NewRequest(sched.User{}) }
