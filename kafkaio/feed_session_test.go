package kafkaio

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/internal/wire"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// fetchSpy decodes the fetch requests on a connection with another library. Each write is one request.
type fetchSpy struct {
	net.Conn
	sent *[]*kmsg.FetchRequest
}

func (c fetchSpy) Write(b []byte) (int, error) {
	if len(b) > 14 && binary.BigEndian.Uint16(b[4:]) == uint16(kmsg.Fetch) {
		req := &kmsg.FetchRequest{Version: int16(binary.BigEndian.Uint16(b[6:]))}
		body := b[14+binary.BigEndian.Uint16(b[12:]):] // It follows the client id.
		if req.IsFlexible() {
			body = body[1:]
		}
		if err := req.ReadFrom(body); err != nil {
			return 0, err
		}
		*c.sent = append(*c.sent, req)
	}
	return c.Conn.Write(b)
}

// describeFetch returns the kind of a request, and the partitions that it adds or changes, and removes.
func describeFetch(req *kmsg.FetchRequest) string {
	text := map[int32]string{-1: "none", 0: "full"}[req.SessionEpoch]
	if req.SessionEpoch > 0 {
		text = "next"
	}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			text += fmt.Sprintf(" +%d", p.Partition)
		}
	}
	for _, t := range req.ForgottenTopics {
		for _, p := range t.Partitions {
			text += fmt.Sprintf(" -%d", p)
		}
	}
	return text
}

// A fetchSessionRig fetches the three partitions of a topic within a session.
type fetchSessionRig struct {
	t       *testing.T
	topic   string
	admin   *kafkatest.Producer
	conn    *wire.Conn
	session wire.FetchSession
	asks    []wire.PartitionRequest
	sent    []*kmsg.FetchRequest
}

func newFetchSessionRig(t *testing.T, brokers []string, topic string) *fetchSessionRig {
	r := &fetchSessionRig{t: t, topic: topic, admin: kafkatest.NewManualProducer(t, brokers)}
	client, err := NewClient(Config{Brokers: brokers, ClientID: topic, DialNet: func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := simnet.DialContext(ctx, network, addr)
		return fetchSpy{conn, &r.sent}, err
	}})
	must(t, err)
	r.conn, err = client.Open(t.Context(), brokers[0])
	must(t, err)
	t.Cleanup(r.conn.Close)
	for p := range int32(3) {
		r.admin.Produce(rec(topic, p, "k", "v"))
		r.asks = append(r.asks, wire.PartitionRequest{TP: tp(topic, p), Epoch: -1, Offset: 1, Last: bridge.NoLeaderEpoch, MaxBytes: 1 << 20})
	}
	m, err := r.conn.Metadata(t.Context(), []string{topic})
	must(t, err)
	for i := range r.asks {
		r.asks[i].Topic = m.Topics[0].ID
	}
	return r
}

// step fetches, and compares the requests. It also compares the answer, which has the high watermark of
// each partition, with a star if there are records.
func (r *fetchSessionRig) step(what string, asks []wire.PartitionRequest, answer string, requests ...string) {
	r.t.Helper()
	r.sent = nil
	got, err := r.session.Fetch(r.t.Context(), r.conn, nil, 0, wire.FetchMaxBytes, asks)
	must(r.t, err)
	slices.SortFunc(got, func(a, b wire.PartitionResponse) int { return wire.CompareTP(a.TP, b.TP) })
	var parts, sent []string
	for _, g := range got {
		switch {
		case g.Code != 0:
			parts = append(parts, "error")
		case len(g.Raw) > 0:
			parts = append(parts, fmt.Sprint(g.High, "*"))
		default:
			parts = append(parts, fmt.Sprint(g.High))
		}
	}
	for _, req := range r.sent {
		sent = append(sent, describeFetch(req))
	}
	if fmt.Sprint(parts) != answer || !slices.Equal(sent, requests) {
		r.t.Fatalf("%s: the requests %q got %v, want %q and %s", what, sent, parts, requests, answer)
	}
}

// disturb sends a request within the session from another connection.
func (r *fetchSessionRig) disturb(epoch int32) {
	r.t.Helper()
	req := kmsg.NewPtrFetchRequest()
	req.SessionID, req.SessionEpoch = r.sent[len(r.sent)-1].SessionID, epoch
	_, err := r.admin.Client.SeedBrokers()[0].Request(r.t.Context(), req)
	must(r.t, err)
}

func (r *fetchSessionRig) run() {
	const full = "full +0 +1 +2"
	asks := r.asks
	r.step("first", asks, "[1 1 1]", full)
	r.step("idle", asks, "[1 1 1]", "next")
	r.admin.Produce(rec(r.topic, 1, "k", "v"))
	r.step("a record", asks, "[1 2* 1]", "next")
	r.step("the reader has dropped it", asks, "[1 2* 1]", "next")
	asks[1].Offset = 2
	r.step("the reader has taken it", asks, "[1 2 1]", "next +1")
	r.admin.Produce(rec(r.topic, 2, "k", "v"))
	r.step("paused", asks[:1], "[1]", "next -1 -2")
	r.step("resumed", asks, "[1 2 2*]", "next +1 +2")
	asks[2].Offset, asks[0].Epoch = 2, 99
	r.step("a wrong leader epoch", asks, "[error 2 2]", "next +0 +2")
	r.step("still wrong", asks, "[error 2 2]", "next")
	asks[0].Epoch = -1
	r.step("corrected", asks, "[1 2 2]", "next +0")
	r.disturb(-1)
	r.step("evicted", asks, "[1 2 2]", "next", full)
	r.step("a new session", asks, "[1 2 2]", "next")
	r.disturb(2)
	r.step("a wrong session epoch", asks, "[1 2 2]", "next", full)
	if id := asks[0].Topic; !id.IsZero() {
		asks[0].Topic = bridge.TopicID{}
		r.step("by name", asks[:1], "[1]", "full +0")
		asks[0].Topic = bridge.TopicID{1}
		r.step("an unknown id", asks[:1], "[error]", "full +0")
		asks[0].Topic = id
		r.step("another id", asks, "[1 2 2]", full)
	}
	r.step("idle again", asks, "[1 2 2]", "next")
}

func TestFetchSession(t *testing.T) {
	kafkatest.FakeOfEach(t, func(t *testing.T, c *kafkatest.FakeCluster) {
		r := newFetchSessionRig(t, c.Brokers(), "t")
		if strings.HasSuffix(t.Name(), "Event_Hubs") { // Its version of Fetch has no sessions.
			r.step("without a session", r.asks, "[1 1 1]", "none +0 +1 +2")
			return
		}
		r.run()
		c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, TopLevel: true, Err: kerr.FetchSessionTopicIDError, Count: 2})
		r.step("refused", r.asks, "[1 2 2]", "next", "full +0 +1 +2", "none +0 +1 +2")
		r.step("not asked again at once", r.asks, "[1 2 2]", "none +0 +1 +2")
	}, kfake.SeedTopics(3, "t"))
}

func TestKafkaFetchSession(t *testing.T) {
	kafkatest.EachVersion(t, func(t *testing.T, version string) {
		c, topic := kafkatest.Shared(t, version), kafkatest.Topic(t)
		c.CreateTopic(topic, 3, nil)
		if len(c.Brokers()) > 1 {
			t.Skip("one broker must lead all partitions")
		}
		r := newFetchSessionRig(t, c.Brokers(), topic)
		r.run()

		// A throttled answer is empty, although there are records. The session goes on.
		quota := func(op kadm.AlterClientQuotaOp) {
			_, err := kadm.NewClient(r.admin.Client).AlterClientQuotas(t.Context(), []kadm.AlterClientQuotaEntry{{
				Entity: kadm.ClientQuotaEntity{{Type: "client-id", Name: &topic}}, Ops: []kadm.AlterClientQuotaOp{op}}})
			must(t, err)
		}
		quota(kadm.AlterClientQuotaOp{Key: "consumer_byte_rate", Value: 2000})
		r.admin.Produce(rec(topic, 0, "k", "v"))
		fetch := func() []wire.PartitionResponse {
			got, err := r.session.Fetch(t.Context(), r.conn, nil, 0, wire.FetchMaxBytes, r.asks)
			must(t, err)
			return got
		}
		r.sent = nil
		waitFor(t, "a throttled answer", func() bool {
			got := fetch()
			if r.conn.Throttle() > 0 && len(got) > 0 {
				t.Errorf("a throttled answer has %+v", got)
			}
			return r.conn.Throttle() > 0
		})
		quota(kadm.AlterClientQuotaOp{Key: "consumer_byte_rate", Remove: true})
		waitFor(t, "the record", func() bool { got := fetch(); return len(got) == 3 && len(got[0].Raw) > 0 })
		if i := slices.IndexFunc(r.sent, func(req *kmsg.FetchRequest) bool { return describeFetch(req) != "next" }); i >= 0 {
			t.Errorf("the quota has caused the request %q", describeFetch(r.sent[i]))
		}
	})
}

// An idle node names no partition in its fetches, also after leaders have moved, and sends little else.
func TestIdleRequests(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		const partitions, seconds = 20, 60
		c := kafkatest.Fake(t, kfake.NumBrokers(2), kfake.SeedTopics(partitions, "t"))
		var mu sync.Mutex
		counts := map[string]int{}
		c.Control(func(req kmsg.Request) (kmsg.Response, error, bool) {
			mu.Lock()
			defer mu.Unlock()
			counts[kmsg.NameForKey(req.Key())]++
			if fetch, ok := req.(*kmsg.FetchRequest); ok {
				counts["topics in fetches"] += len(fetch.Topics)
			}
			return nil, nil, false
		})
		r := newRig(t, c.Brokers(), "t")
		reach := NewReach(r.client, r.topics, func(bridge.TopicPartition) bridge.GroupID { return 0 })
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { reach.Run(ctx) })
		defer wg.Wait()
		defer cancel()
		_, _, err := topicSettings(t.Context(), r.client, []string{"t"}, cleanupPolicy)
		must(t, err)
		producer := kafkatest.NewManualProducer(t, c.Brokers())
		for p := range int32(partitions) {
			r.start(tp("t", p), 0)
		}
		for round := range int32(2) {
			time.Sleep(time.Second)
			for p := range int32(partitions) {
				must(t, c.MoveTopicPartition("t", p, (p+round)%2))
				producer.Produce(rec("t", p, "k", "v"))
				r.untilNext(tp("t", p), bridge.Offset(round+1))
			}
		}
		producer.Client.Close()
		time.Sleep(5 * time.Second)
		mu.Lock()
		clear(counts)
		mu.Unlock()
		for range seconds * 10 {
			time.Sleep(100 * time.Millisecond)
			if !reach.Fit(0) {
				t.Fatal("an idle broker counts as unreachable")
			}
		}
		mu.Lock()
		defer mu.Unlock()
		limits := map[string]int{"Fetch": 2*2*seconds + 2, "ApiVersions": 2*2*seconds + 10, "Metadata": seconds/5 + 3}
		for kind, n := range counts {
			if n > limits[kind] {
				t.Errorf("%s: %d in %d seconds, want at most %d", kind, n, seconds, limits[kind])
			}
		}
	})
}

// A broker whose fetches took over a second was asked for the ends of all its partitions each second.
func TestSlowBrokerIsNotAskedForLags(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		c := kafkatest.Fake(t, kfake.SeedTopics(1, "t"))
		asked := c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.ListOffsets}, Observe: true, Count: -1})
		r := newRig(t, c.Brokers(), "t", func(_ *TopicsConfig, fc *FeedConfig) { fc.MaxWait = 3 * lagEvery })
		r.start(tp("t", 0), 0)
		time.Sleep(time.Minute)
		if asked.Hits() > 0 {
			t.Errorf("%d requests for offsets", asked.Hits())
		}
	})
}
