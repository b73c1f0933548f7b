package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// publishAll publishes count messages, at most window at a time, and every second one twice with
// the same mid. It returns the acknowledgements by message. It starts at node first, and moves to
// another one if that node sends it away.
func (c *aCluster) publishAll(ctx context.Context, first int, topic, who string, count, window int) (map[int][]tidewire.Acked, error) {
	nodes := make([]string, len(c.nodes))
	for i := range nodes {
		nodes[i] = c.addr(first + i)
	}
	client, err := tidewire.New(tidewire.Config{Nodes: nodes, InOrder: true, HTTPClient: http.DefaultClient})
	if err != nil {
		return nil, err
	}
	defer client.Close()
	var wg sync.WaitGroup
	var mu sync.Mutex // guards the variables below
	acks, errs := make(map[int][]tidewire.Acked), []error(nil)
	messages := make(chan int)
	for range window {
		wg.Go(func() {
			for m := range messages {
				ack := tidewire.AckKafka
				if m%3 == 0 {
					ack = tidewire.AckReplicated
				}
				a, err := client.Publish(ctx, fmt.Sprintf("/%s/%s-%d", topic, who, m%50), tidewire.Message{
					Value: tidewire.JSON(json.RawMessage(fmt.Sprintf(`{"who":%q,"m":%d}`, who, m))),
					Mid:   fmt.Sprintf("%s-%d", who, m), Ack: ack, Headers: map[string]string{"h": "v"},
				})
				mu.Lock()
				acks[m], errs = append(acks[m], a), append(errs, err)
				mu.Unlock()
			}
		})
	}
	for m := range count {
		messages <- m
		if m%2 == 0 {
			messages <- m
		}
	}
	close(messages)
	wg.Wait()
	return acks, errors.Join(errs...)
}

// Clients on all nodes send 10,000 publishes, half of them twice with the same mid. Every
// subscriber gets each once. Kafka has each once too, and the repeats are acknowledged as
// duplicates. Only if the coordinator changes, as on a very busy machine, may the next one write a
// publish again.
//
// It runs alone: on a busy machine its goroutines would keep the clusters of other tests from electing
// leaders.
func TestPublishesArriveOnceOnEveryNode(t *testing.T) {
	eachKafka(t, func(t *testing.T, k *aKafka) {
		total := race.Less(10_000, 600)
		topic := k.topic(t, 4, nil)
		c := startCluster(t, k, 3, topic, openForPublishing(t, topic))
		var watchers []*watcher
		for i := range c.nodes {
			watchers = append(watchers, watch(t, "/"+topic+"/*", 0, func(int) string { return c.addr(i) }))
		}
		const clients = 6
		before := c.epochs(topic)
		ctx, cancel := context.WithTimeout(t.Context(), 2*waitTime)
		defer cancel()
		var wg sync.WaitGroup
		results := make([]map[int][]tidewire.Acked, clients)
		errs := make([]error, clients)
		for i := range clients {
			wg.Go(func() { results[i], errs[i] = c.publishAll(ctx, i, topic, fmt.Sprintf("c%d", i), total/clients, 64) })
		}
		wg.Wait()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
		in := map[string]int{}
		want, n := expected(t, k, topic, func(r kafkatest.Record) bool {
			in[string(r.Value)]++
			return in[string(r.Value)] == 1
		})
		if n != total/clients*clients {
			t.Errorf("%d messages in Kafka for %d publishes", n, total/clients*clients)
		}
		for _, w := range watchers {
			compare(t, w, want, n)
		}
		samePositions(t, watchers...)
		if after := c.epochs(topic); after != before {
			t.Logf("coordinators moved: epochs %v, then %v", before, after)
			return
		}
		for v, times := range in {
			if times != 1 {
				t.Fatalf("Kafka has %s %d times", v, times)
			}
		}
		for i, acks := range results {
			for m, list := range acks {
				firsts := 0
				for _, a := range list {
					if !a.Duplicate {
						firsts++
					}
					if a.Offset != list[0].Offset || a.Partition != list[0].Partition {
						t.Fatalf("client %d, message %d: acknowledged at the offsets %d and %d", i, m, list[0].Offset, a.Offset)
					}
					if m%3 == 0 && a.Position == nil {
						t.Fatalf("client %d, message %d: ack \"replicated\" without a position", i, m)
					}
				}
				if firsts > 1 { // 0 if the first answer was late, and the client sent the publish again
					t.Fatalf("client %d, message %d: %d of %d answers say that it is no duplicate", i, m, firsts, len(list))
				}
			}
		}
	})
}

func openForPublishing(t *testing.T, topics string) func(*config.Config) {
	s, err := kafkaio.ParseSelectors(topics)
	if err != nil {
		t.Fatal(err)
	}
	return func(cfg *config.Config) { cfg.PublishTopics = s }
}

// Clients can publish only to topics that are open for it, and every refusal says why.
func TestPublishRefusals(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		open, closed := k.topic(t, 1, nil), kafkatest.Topic(t)+"-closed"
		k.create(t, closed, 1, nil)
		c := startCluster(t, k, 1, open+","+closed, openForPublishing(t, open))
		ctx, cancel := context.WithTimeout(t.Context(), waitTime)
		defer cancel()
		w, err := dialWire(ctx, c.addr(0))
		if err != nil {
			t.Fatal(err)
		}
		defer w.close()
		for i, tc := range []struct {
			op   map[string]any
			code string
		}{
			{map[string]any{"op": "pub", "subject": "/" + closed + "/k", "data": 1}, "bad_subject"},
			{map[string]any{"op": "pub", "subject": "/no-such-topic/k", "data": 1}, "bad_subject"},
			{map[string]any{"op": "pub", "subject": "/" + open + "/*", "data": 1}, "bad_subject"},
			{map[string]any{"op": "pub", "subject": "/" + open + "/k", "data": 1, "headers": map[string]string{"tidewire-mid": "x"}}, "bad_request"},
			{map[string]any{"op": "pub", "subject": "/" + open + "/k", "data": 1, "text": "x"}, "bad_request"},
		} {
			f, err := w.ask(ctx, int64(i+1), tc.op)
			if err != nil {
				t.Fatal(err)
			}
			if f.Op != "error" || f.Code != tc.code || f.Message == "" {
				t.Errorf("%v: answered %s %s %q, want %s", tc.op, f.Op, f.Code, f.Message, tc.code)
			}
		}
	})
}

// If Kafka does not allow the cluster to write to a topic, every node refuses a publish at once and
// for good. Such refusals do not count as bad requests, so a client that keeps trying is not
// disconnected.
func TestPublishWithoutTheRightInKafka(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		fake := kafkatest.Fake(t)
		k := &aKafka{brokers: fake.Brokers()}
		one, all := k.topic(t, 1, nil), k.topic(t, 1, nil)
		fake.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: one, Err: kerr.TopicAuthorizationFailed, Count: -1})
		c := startCluster(t, k, 2, one+","+all, openForPublishing(t, one+","+all))
		for i := range c.nodes {
			w, err := dialWire(t.Context(), c.addr(i))
			if err != nil {
				t.Fatal(err)
			}
			defer w.close()
			id := int64(0)
			pub := func(topic string) *frame {
				id++
				ctx, cancel := context.WithTimeout(t.Context(), waitTime)
				defer cancel()
				f, err := w.ask(ctx, id, map[string]any{"op": "pub", "subject": "/" + topic + "/k", "data": 1})
				if err != nil {
					t.Fatal(err)
				}
				return f
			}
			eventually(t, "a publish to the other topic", func() bool { return pub(all).Op == "acked" })
			for refused := 0; refused < 150; { // more than the number of bad requests that ends a session
				switch f := pub(one); {
				case f.Code == "forbidden" && f.RetryMS == 0 && strings.Contains(f.Message, "does not allow the cluster to write"):
					refused++
				case f.Code != "unavailable": // while its coordinator moves
					t.Fatalf("%+v, want forbidden", f)
				}
			}
		}
	})
}

// While Kafka is down, a publish is refused as unavailable within a limited time. It succeeds when
// Kafka is back.
func TestPublishWithKafkaAway(t *testing.T) {
	t.Parallel()
	eachVersion(t, func(t *testing.T, version string) {
		cluster := kafkatest.Start(t, kafkatest.Options{Version: version})
		k := &aKafka{brokers: cluster.Brokers(), real: cluster}
		topic := k.topic(t, 1, nil)
		c := startCluster(t, k, 3, topic, func(cfg *config.Config) {
			openForPublishing(t, topic)(cfg)
			cfg.Heartbeat = heartbeatBeyondRestart
		})
		w := watch(t, "/"+topic+"/*", 0, func(int) string { return c.addr(1) })
		ctx, cancel := context.WithTimeout(t.Context(), waitTime)
		defer cancel()
		conn, err := dialWire(ctx, c.addr(2))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.close()
		pub := func(id int64) *frame {
			ctx, cancel := context.WithTimeout(t.Context(), 2*waitTime)
			defer cancel()
			f, err := conn.ask(ctx, id, map[string]any{"op": "pub", "subject": "/" + topic + "/k", "data": 7, "mid": "the-one"})
			if err != nil {
				t.Fatal(err)
			}
			return f
		}
		before := c.epochs(topic)
		cluster.StopBroker(0)
		if f := pub(1); f.Code != "unavailable" || f.RetryMS <= 0 {
			t.Fatalf("while Kafka is down: %+v, want unavailable with retry_ms", f)
		}
		cluster.StartBroker(0)
		id := int64(1)
		eventually(t, "the publish to go through", func() bool { id++; return pub(id).Op == "acked" })
		want, n := expected(t, k, topic, firstOfEach())
		compare(t, w, want, n)
		_, times := expected(t, k, topic, nil)
		if after := c.epochs(topic); n != 1 || times > 1 && after == before {
			t.Errorf("Kafka has %d messages in %d records; epochs %v, then %v", n, times, before, after)
		}
		if w.subscriptions() != 1 {
			t.Errorf("the subscriber was disconnected")
		}
	})
}
