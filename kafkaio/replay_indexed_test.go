package kafkaio

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// Bursts of indexed fetches use the same connections, also after a pause, and also if their readers leave at once.
func TestIndexedReplaysKeepTheirConnections(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		var delay, fetches, dials atomic.Int64
		c := kafkatest.Fake(t, kfake.SeedTopics(1, "far"), kfake.SleepOutOfOrder())
		c.ControlKey(int16(kmsg.Fetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
			c.KeepControl()
			fetches.Add(1)
			c.SleepControl(func() { time.Sleep(time.Duration(delay.Load())) })
			return fetchAnswer(req.(*kmsg.FetchRequest), func(string, kmsg.FetchRequestTopicPartition) (int16, []byte) {
				return 0, newBatch(0, "x").bytes()
			}), nil, true
		})
		r := newRig(t, c.Brokers(), "far")
		client, err := NewClient(Config{Brokers: c.Brokers(), DialNet: func(ctx context.Context, network, addr string) (net.Conn, error) {
			dials.Add(1)
			return simnet.DialContext(ctx, network, addr)
		}})
		must(t, err)
		replayer := NewReplayer(client, r.topics, r.offsets)
		defer replayer.Close()
		burst := func(stay time.Duration, want error) {
			ctx, cancel := context.WithTimeout(t.Context(), stay)
			defer cancel()
			var wg sync.WaitGroup
			for range 2 * maxIndexedFetches {
				wg.Go(func() {
					what := bridge.ReplayRange{TP: tp("far", 0), To: 1, Bytes: 1, IsIndexed: true}
					if err := replayer.Replay(ctx, what, func(bridge.Fetched) error { return nil }); !errors.Is(err, want) {
						t.Errorf("a replay has ended with %v", err)
					}
				})
			}
			wg.Wait()
		}
		delay.Store(int64(50 * time.Millisecond))
		for range 3 {
			burst(time.Minute, nil)
			time.Sleep(time.Minute)
			fetches.Store(0)
			burst(20*time.Millisecond, context.DeadlineExceeded)
			if n := fetches.Load(); n != maxIndexedFetches {
				t.Errorf("replays that were cancelled have sent %d fetches", n)
			}
		}
		if n := dials.Load(); n != maxIndexedFetches {
			t.Errorf("%d connections", n)
		}

		delay.Store(int64(5 * time.Second))
		began := time.Now()
		burst(20*time.Millisecond, context.DeadlineExceeded)
		if took := time.Since(began); took > 2*cancelGrace {
			t.Errorf("cancelled replays have waited %v for the broker", took)
		}
		time.Sleep(5 * time.Second)
	})
}
