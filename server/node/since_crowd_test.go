package node

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

const sinceClients = 500

func TestSinceOf500Clients(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		const replays = 6
		ch := newChart(t, 3)
		c := startCluster(t, ch.aKafka, 1, "t", func(cfg *config.Config) { shortCache(cfg); cfg.Limits.Replays = replays })
		ch.write(0, 38)
		ch.write(42, 100) // The hour begins between the two, however long the start has taken.
		c.waitIngested("t")
		c.waitEvicted("t")
		var lookups, fetches atomic.Int64
		ch.fake.ControlKey(kmsg.ListOffsets.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			lookups.Add(1)
			return nil, nil, false
		})
		// Kafka holds the replays back, so that all that may run at once do.
		released := make(chan struct{})
		ch.fake.ControlKey(kmsg.Fetch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
			topics := r.(*kmsg.FetchRequest).Topics
			if len(topics) == 1 && topics[0].Partitions[0].FetchOffset == 19 {
				fetches.Add(1)
				select {
				case <-released:
				default:
					ch.fake.SleepControl(func() { <-released })
				}
			}
			return nil, nil, false
		})
		var clients []*talk
		for range sinceClients {
			clients = append(clients, dial(t, c.addr(0)))
		}
		for _, k := range clients {
			k.raw(`{"op":"sub","subject":"/t/*","since":"1h"}`)
			time.Sleep(2 * time.Millisecond)
		}
		for _, k := range clients {
			k.want("subbed")
		}
		atOnce := fetches.Load()
		close(released)
		for _, k := range clients {
			wantChart(t, k.backlog("/t/*"), 42, 100)
		}
		t.Logf("%d replays at once, %d in all, %d ListOffsets requests", atOnce, fetches.Load(), lookups.Load())
		if atOnce == 0 || atOnce > replays || lookups.Load() > sinceClients/10 {
			t.Errorf("want 1 to %d replays at once, and at most %d ListOffsets requests", replays, sinceClients/10)
		}
	})
}

// BenchmarkSinceBesideResumes measures the delay of live records, from the producer to a subscriber, while 500 other
// clients catch up on an hour of records. They use since or the equivalent resume, in turn. The node, the embedded Kafka
// and the clients share this process. Run it with -benchtime 1x.
func BenchmarkSinceBesideResumes(b *testing.B) {
	const hour, maxRounds = 3600, 10
	brokers := kafkatest.Fake(b, kfake.SeedTopics(4, "t"), kfake.SeedTopics(1, "live")).Brokers()
	n := startSinceNode(b, brokers)
	producer := kafkatest.NewManualProducer(b, brokers, kgo.ProducerLinger(0))
	since := time.Now().Add(-time.Hour)
	for first := -hour; first < hour; first += 100 {
		var records []*kafkatest.Record
		for i := first; i < first+100; i++ {
			records = append(records, &kafkatest.Record{Topic: "t", Partition: int32(i & 3), Value: fmt.Appendf(nil, `{"price":%d}`, i), Timestamp: since.Add(time.Duration(i) * time.Second)})
		}
		producer.Produce(records...)
	}
	for ok := false; !ok; ok = isEvicted(n, "t") {
		time.Sleep(2 * time.Second)
	}
	probe, subbed := benchSub(b, n, map[string]any{"op": "sub", "subject": "/t/*", "since": since.UnixMilli()})
	probe.close()
	starts := map[string]any{"since": since.UnixMilli(), "resume": subbed.At}
	results := map[string][]float64{}
	order := []string{"since", "resume"}
	for round, began := 0, time.Now(); round < maxRounds && time.Since(began) < time.Minute; round++ {
		for _, kind := range order {
			delays := liveDelays(b, n, producer, map[string]any{"op": "sub", "subject": "/t/*", kind: starts[kind]}, hour)
			for name, percent := range map[string]int{"p50": 50, "p99": 99, "max": 100} {
				results[kind+name] = append(results[kind+name], delays[(len(delays)-1)*percent/100])
			}
		}
		slices.Reverse(order)
	}
	for _, name := range []string{"p50", "p99", "max"} {
		for _, kind := range order {
			r := slices.Sorted(slices.Values(results[kind+name]))
			b.Logf("%s of the delay during %-6s: median %.1f ms, from %.1f to %.1f in %d rounds", name, kind, r[len(r)/2], r[0], r[len(r)-1], len(r))
			b.ReportMetric(r[len(r)/2], name+"-"+kind+"-ms")
		}
	}
}

func startSinceNode(b *testing.B, brokers []string) *Node {
	cfg := config.Defaults()
	cfg.NodeID, cfg.DataDir, cfg.KafkaBrokers, cfg.Log = "n1", b.TempDir(), brokers, zerolog.Nop()
	cfg.Listen, cfg.AdminListen, cfg.ClusterListen = kafkatest.Address(b), kafkatest.Address(b), kafkatest.Address(b)
	cfg.ClusterAdvertise, cfg.IsolationGrace = cfg.ClusterListen, waitTime
	cfg.Topics, _ = kafkaio.ParseSelectors("t,live")
	cfg.CacheTTL = 5 * time.Second
	n, err := New(cfg)
	if err != nil {
		b.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- n.Run(b.Context()) }()
	select {
	case <-n.Ready():
	case err := <-done:
		b.Fatal(err)
	}
	b.Cleanup(func() { <-done })
	return n
}

func benchDial(b *testing.B, n *Node) *wire {
	w, err := dialWire(b.Context(), n.Addr())
	if err != nil {
		b.Fatal(err)
	}
	return w
}

func benchSub(b *testing.B, n *Node, sub map[string]any) (*wire, *frame) {
	w := benchDial(b, n)
	f, err := w.ask(b.Context(), 1, sub)
	if err != nil || f.Op != "subbed" {
		b.Fatalf("%+v, %v", f, err)
	}
	return w, f
}

// liveDelays lets all clients send a sub at once, and returns the sorted delays in milliseconds of the live records that
// are written until each client has its records.
func liveDelays(b *testing.B, n *Node, producer *kafkatest.Producer, sub map[string]any, records int) (delays []float64) {
	ctx, cancel := context.WithTimeout(b.Context(), waitTime)
	defer cancel()
	live, _ := benchSub(b, n, map[string]any{"op": "sub", "subject": "/live/*"})
	defer live.close()
	var running sync.WaitGroup
	defer running.Wait()
	var clients []*wire
	for range sinceClients {
		clients = append(clients, benchDial(b, n))
	}
	var finished atomic.Int64
	began := time.Now()
	running.Go(func() {
		// Each record has the time when it was due, so that a stall counts for all records that it holds back.
		for due := time.Duration(0); finished.Load() < sinceClients; due += 5 * time.Millisecond {
			time.Sleep(due - time.Since(began))
			producer.Client.Produce(ctx, &kafkatest.Record{Topic: "live", Value: fmt.Append(nil, int64(due))}, nil)
		}
		producer.Client.Produce(ctx, &kafkatest.Record{Topic: "live"}, nil)
	})
	for _, w := range clients {
		running.Go(func() {
			defer finished.Add(1)
			defer w.close()
			defer context.AfterFunc(ctx, w.close)()
			got, err := 0, w.send(ctx, sub)
			for text := []byte(nil); err == nil && !bytes.HasPrefix(text, []byte(`{"op":"live"`)); {
				_, text, err = w.c.Read(context.Background())
				if bytes.HasPrefix(text, []byte(`{"op":"msg"`)) {
					got++
				}
			}
			if err != nil || got != records {
				b.Errorf("%d of %d records: %v", got, records, err)
			}
		})
	}
	for {
		f, err := live.next(ctx)
		switch {
		case err != nil:
			b.Fatal(err)
		case f.Null:
			slices.Sort(delays)
			return delays
		case f.Op == "msg":
			due, _ := strconv.ParseInt(f.value(), 10, 64)
			delays = append(delays, (time.Since(began)-time.Duration(due)).Seconds()*1000)
		}
	}
}
