package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// A countedConn counts the bytes that it receives.
type countedConn struct {
	net.Conn
	received *atomic.Int64
}

func (c countedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.received.Add(int64(n))
	return n, err
}

// crowdHistory returns what Kafka got from five minutes before a time to ten after it. In the minute after
// that time each phone tried to publish, and every second publish arrived.
func crowdHistory(topic string, lost time.Time, phones int) (records []*kafkatest.Record, repeats []bridge.PublishRequest) {
	add := func(at time.Time, user string, value []byte) {
		headers := []kgo.RecordHeader{{Key: bridge.HeaderMid, Value: []byte("m")}, {Key: bridge.HeaderUser, Value: []byte(user)}}
		records = append(records, &kafkatest.Record{Topic: topic, Timestamp: at, Key: []byte(user), Value: value, Headers: headers})
	}
	for at := lost.Add(-5 * time.Minute); at.Before(lost.Add(10 * time.Minute)); at = at.Add(40 * time.Millisecond) {
		value := make([]byte, 1000)
		_, _ = rand.Read(value) // it cannot fail
		add(at, fmt.Sprint("other-", len(records)), value)
	}
	for i := range phones {
		at := lost.Add(time.Minute * time.Duration(i) / time.Duration(phones))
		user := fmt.Sprint("phone-", i)
		repeats = append(repeats, bridge.PublishRequest{
			Topic: topic, User: user, Mid: "m", Key: []byte(user), Value: []byte("hello"),
			Tried: &port.Attempts{First: at, Last: at, By: user},
		})
		if i%2 == 0 {
			add(at, user, []byte("hello"))
		}
	}
	slices.SortStableFunc(records, func(a, b *kafkatest.Record) int { return a.Timestamp.Compare(b.Timestamp) })
	return records, repeats
}

// Phones repeat their publishes at once, an hour after they tried. All that Kafka sends to the node meanwhile
// is counted at the sockets. TIDEWIRE_TEST_REPEATS says how many phones there are.
// TestThunderingHerdOfRetries in bridge/internal/dedup has more cases, in virtual time.
func TestCrowdRepeats(t *testing.T) {
	t.Parallel()
	phones, err := strconv.Atoi(cmp.Or(os.Getenv("TIDEWIRE_TEST_REPEATS"), "500"))
	if err != nil {
		t.Fatal(err)
	}
	eachReal(t, func(t *testing.T, k *aKafka) {
		for _, cacheBytes := range []int64{256 << 20, 1 << 20} {
			t.Run(fmt.Sprintf("cache of %d MiB", cacheBytes>>20), func(t *testing.T) { runCrowd(t, k, phones, cacheBytes) })
		}
	})
}

func runCrowd(t *testing.T, k *aKafka, phones int, cacheBytes int64) {
	topic := k.topic(t, 1, nil)
	var received atomic.Int64
	c := startCluster(t, k, 1, topic, func(cfg *config.Config) {
		openForPublishing(t, topic)(cfg)
		cfg.CacheBytes = cacheBytes
		cfg.Network.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return countedConn{conn, &received}, nil
		}
	})
	lost := time.Now().Add(-time.Hour)
	records, repeats := crowdHistory(topic, lost, phones)
	kafkatest.NewProducer(t, k.brokers, kgo.ProducerBatchMaxBytes(16<<10)).Produce(records...)
	c.waitIngested(topic)
	inQuestion := 0
	for _, r := range records {
		if after := r.Timestamp.Sub(lost); after >= -90*time.Second && after <= 6*time.Minute {
			inQuestion += len(r.Key) + len(r.Value)
		}
	}

	received.Store(0)
	began := time.Now()
	var crowd sync.WaitGroup
	for i, req := range repeats {
		crowd.Go(func() {
			for unknown := false; time.Since(began) < 2*waitTime; time.Sleep(100 * time.Millisecond) {
				res, err := c.nodes[0].node.bridge.Publish(t.Context(), req)
				switch {
				case errors.As(err, new(*port.SearchingError)):
					continue
				case errors.As(err, new(*bridge.UnavailableError)):
					unknown = true
					req.Tried.Last = time.Now()
					continue
				case err != nil || res.Duplicate != (i%2 == 0) && !unknown:
					t.Errorf("%s: %+v, %v", req.User, res, err)
				}
				return
			}
			t.Errorf("%s has no answer", req.User)
		})
	}
	crowd.Wait()
	sent := received.Load()
	t.Logf("%d phones answered after %v; Kafka sent %d KB, %.2f times the %d KB of the time in question",
		phones, time.Since(began).Round(100*time.Millisecond), sent/1000, float64(sent)/float64(inQuestion), inQuestion/1000)
	if sent > 2*int64(inQuestion) {
		t.Error("that is too much")
	}

	copies := make(map[string]int)
	for _, r := range kafkatest.ReadCommitted(t, k.brokers, topic) {
		copies[string(r.Key)]++
	}
	for _, req := range repeats {
		if copies[req.User] != 1 {
			t.Fatalf("Kafka has the publish of %s %d times", req.User, copies[req.User])
		}
	}
}
