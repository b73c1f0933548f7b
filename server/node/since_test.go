package node

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/admin"
	"github.com/tidewire/tidewire/server/config"
)

// A chart is the topic t in an embedded Kafka. Its record i has the value i, and is 100-i minutes old.
type chart struct {
	*aKafka
	fake     *kafkatest.FakeCluster
	producer *kafkatest.Producer
	began    time.Time
}

func newChart(t *testing.T, partitions int32) *chart {
	fake := kafkatest.Fake(t, kfake.SeedTopics(partitions, "t"))
	return &chart{&aKafka{brokers: fake.Brokers()}, fake, kafkatest.NewManualProducer(t, fake.Brokers()), time.Now().Add(-100 * time.Minute)}
}

func (ch *chart) timeOf(i int) int64 { return ch.began.Add(time.Duration(i) * time.Minute).UnixMilli() }

// write alternates between the first two partitions, and leaves the others empty.
func (ch *chart) write(from, to int) {
	for i := from; i < to; i++ {
		ch.producer.Produce(&kafkatest.Record{Topic: "t", Partition: int32(i & 1), Value: []byte(strconv.Itoa(i)), Timestamp: time.UnixMilli(ch.timeOf(i))})
	}
}

func shortCache(cfg *config.Config) { cfg.CacheTTL = time.Second }

// waitEvicted waits until the nodes can get the records of these topics or mappings only from Kafka.
func (c *aCluster) waitEvicted(topics ...string) {
	c.t.Helper()
	for _, a := range c.nodes {
		for _, topic := range topics {
			eventually(c.t, "the cache to forget "+topic, func() bool { return isEvicted(a.node, topic) })
		}
	}
}

func isEvicted(n *Node, topic string) bool {
	view, _ := n.bridge.Topic(topic)
	for p := range view.Partitions {
		bounds := n.store.Log(topic, p).Bounds()
		if bounds.Start < bounds.End {
			return false
		}
	}
	return true
}

func byPartition(msgs []*frame) []*frame {
	return slices.SortedStableFunc(slices.Values(msgs), func(a, b *frame) int { return int(a.Pos[0]) - int(b.Pos[0]) })
}

// wantChart checks that msgs has the records in [from, to) once each, in the order of their partitions.
func wantChart(t *testing.T, msgs []*frame, from, to int) {
	t.Helper()
	var parts [2][]string
	for i := from; i < to; i++ {
		parts[i&1] = append(parts[i&1], strconv.Itoa(i))
	}
	got := values(byPartition(msgs))
	if got != strings.Join(slices.Concat(parts[:]...), " ") {
		t.Errorf("want the records from %d to %d, got %s", from, to-1, got)
	}
}

func subSince(t *testing.T, addr, more string) (subbed *frame, msgs []*frame) {
	t.Helper()
	k := dial(t, addr)
	defer k.c.CloseNow()
	return k.sub("/t/*", more), k.backlog("/t/*")
}

func historySince(t *testing.T, c *aCluster, query string) (head http.Header, msgs []*frame) {
	t.Helper()
	res, body := httpDo(t, c, http.MethodGet, "/history?subject=/t/*&"+query, nil, nil)
	if json.Unmarshal(body, &msgs) != nil {
		t.Fatalf("%s: %s", query, body)
	}
	return res.Header, msgs
}

func TestSinceContinuesOnAnyNode(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		ch := newChart(t, 3)
		c := startCluster(t, ch.aKafka, 3, "t", func(cfg *config.Config) { shortCache(cfg); withEdges(cfg) })
		c.addEdge("e1")
		ch.write(0, 80)
		c.waitIngested("t")
		c.waitEvicted("t")
		ch.write(80, 90)
		c.waitIngested("t")
		for i, from := range []int{85, 95, 0, 40} {
			_, msgs := subSince(t, c.addr(i), fmt.Sprintf(`,"since":%d`, ch.timeOf(from)))
			wantChart(t, msgs, from, 90)
			_, msgs = subSince(t, c.addr(i), fmt.Sprintf(`,"since":%d`, ch.timeOf(from)+1))
			wantChart(t, msgs, from+1, 90)
		}

		since := fmt.Sprintf(`,"since":%d`, ch.timeOf(40))
		subbed, msgs := subSince(t, c.addr(3), since)
		for i, cut := range []int{0, 1, 30} {
			for _, m := range msgs[:cut] {
				subbed.At[m.Pos[0]] = m.Pos
			}
			vector, _ := json.Marshal(subbed.At)
			resumed, rest := subSince(t, c.addr(i), since+`,"resume":`+string(vector))
			wantChart(t, slices.Concat(msgs[:cut], rest), 40, 90)
			if resumed.Since != nil || !*resumed.Recovered {
				t.Errorf("a resume is answered with %+v", resumed)
			}
		}

		query := url.Values{"subject": {"/t/*"}, "since": {time.UnixMilli(ch.timeOf(40)).Format(time.RFC3339Nano)}}
		events := openStream(t, c.addr(0), "", query)
		events.next()
		event, first := events.next()
		wantChart(t, append([]*frame{first}, openStream(t, c.addr(3), event.id, query).backlog(1)...), 40, 90)

		fromURL := dial(t, c.addr(1)+"/ws?"+query.Encode()+"&_=") // The last parameter takes the path that dial appends.
		fromURL.want("subbed")
		wantChart(t, fromURL.backlog("/t/*"), 40, 90)

		k := dial(t, c.addr(3))
		k.sub("/t/*", since)
		msgs = k.backlog("/t/*")
		ch.write(90, 92)
		wantChart(t, append(msgs, k.want("msg"), k.want("msg")), 40, 92)
	})
}

func TestSinceSaysHowFarItReaches(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		ch := newChart(t, 3)
		ch.write(0, 20)
		c := startCluster(t, ch.aKafka, 1, "t", shortCache)
		ch.write(20, 60)
		c.waitIngested("t")
		check := func(asked int, reason string, complete int64, from, to int) {
			t.Helper()
			time.Sleep(3 * time.Second) // Earlier lookups expire.
			f, msgs := subSince(t, c.addr(0), fmt.Sprintf(`,"since":%d`, ch.timeOf(asked)))
			wantChart(t, msgs, from, to)
			if f.SinceLimited != reason || *f.Since != complete || (f.Warnings == nil) != (reason == "") {
				t.Errorf("since %d: complete from %d, want %d and %q: %+v", asked, *f.Since, complete, reason, f)
			}
			head, msgs := historySince(t, c, fmt.Sprint("since=", ch.timeOf(asked)))
			wantChart(t, msgs, from, to)
			if head.Get("Tidewire-Since-Limited") != reason || head.Get("Tidewire-Since") != fmt.Sprint(complete) {
				t.Errorf("since %d: %v", asked, head)
			}
		}
		check(5, "start", ch.timeOf(19)+1, 20, 60)
		check(20, "", ch.timeOf(20), 20, 60)
		_, resumed := subSince(t, c.addr(0), `,"resume":[[0,0,0],[1,0,0],[2,0,0]]`)
		wantChart(t, resumed, 20, 60)

		kafka := kafkatest.At(t, ch.brokers)
		kafka.DeleteRecords("t", 0, 15)
		kafka.DeleteRecords("t", 1, 15)
		check(25, "retention", ch.timeOf(31)+1, 30, 60)
		check(32, "", ch.timeOf(32), 32, 60)

		release := holdFetches(ch.fake)
		ch.write(60, 70)
		behind := dial(t, c.addr(0)).once(`"op":"sub","subject":"/t/*","since":%d`, ch.timeOf(65))
		if behind.Code != "unavailable" {
			t.Errorf("a node that has not read up to the time answers %+v", behind)
		}
		err := c.nodes[0].change("/admin/seek", admin.KafkaChange{Topic: "t", To: "latest"})
		release()
		if err != nil {
			t.Fatal(err)
		}
		ch.write(70, 80)
		c.waitIngested("t")
		check(40, "start", ch.timeOf(69)+1, 70, 80)

		// The node has seen that all records of the emptied partition were older.
		kafka.DeleteRecords("t", 0, -1)
		time.Sleep(3 * time.Minute)
		check(103, "", ch.timeOf(103), 0, 0)
	})
}

func TestSinceWithinTheOperatorsBound(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		ch := newChart(t, 300)
		c := startCluster(t, ch.aKafka, 1, "t", func(cfg *config.Config) { cfg.Limits.Since = 10*time.Minute + 50*time.Second })
		ch.began = time.Now().Add(-100 * time.Minute) // The start has taken some seconds.
		ch.write(80, 100)
		time.Sleep(time.Second)
		for since, reason := range map[string]string{`"10m50s"`: "", `"1h"`: "limit", "0": "limit"} {
			f, msgs := subSince(t, c.addr(0), `,"since":`+since)
			wantChart(t, msgs, 90, 100)
			if f.SinceLimited != reason || *f.Since <= ch.timeOf(89) || *f.Since > ch.timeOf(90) {
				t.Errorf("since %s: %d, %q", since, *f.Since, f.SinceLimited)
			}
		}
		_, msgs := historySince(t, c, "since=1h")
		wantChart(t, msgs, 90, 100)
	})
}

func TestSinceOverHTTPIsNeverCutSilently(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		ch := newChart(t, 3)
		c := startCluster(t, ch.aKafka, 1, "t", nil)
		ch.write(-50, 100)
		c.waitIngested("t")
		since := "since=" + time.UnixMilli(ch.timeOf(-20)).In(time.FixedZone("", 3600)).Format(time.RFC3339Nano)
		for limit, n := range map[string]int{"": 120, "&limit=0": 0, "&limit=1": 1, "&limit=7": 7, "&limit=119": 119, "&limit=120": 120} {
			head, msgs := historySince(t, c, since+limit)
			wantChart(t, msgs, -20, n-20)
			if (head.Get("Tidewire-More") == "true") != (n < 120) || !slices.IsSortedFunc(msgs, func(a, b *frame) int { return int(a.TS - b.TS) }) {
				t.Errorf("%q: %v, %s", limit, head, values(msgs))
			}
			_, rest := subSince(t, c.addr(0), `,"resume":`+head.Get("Tidewire-Vector"))
			wantChart(t, rest, n-20, 100)
		}
		var many []*kafkatest.Record
		for range 10_000 {
			many = append(many, &kafkatest.Record{Topic: "t", Value: []byte("1")})
		}
		ch.producer.Produce(many...)
		c.waitIngested("t")
		res, body := httpDo(t, c, http.MethodGet, "/history?subject=/t/*&"+since, nil, nil)
		refusedHTTP(t, "too many records", res, body, http.StatusBadRequest, "limit")

		for range 10 {
			ch.producer.Produce(&kafkatest.Record{Topic: "t", Key: []byte("large/1"), Value: []byte(strings.Repeat("x", 900<<10))})
		}
		time.Sleep(time.Second)
		res, body = httpDo(t, c, http.MethodGet, "/history?subject=/t/large/*&limit=10&"+since, nil, nil)
		refusedHTTP(t, "too many bytes", res, body, http.StatusBadRequest, "limit")
	})
}

func TestSinceDelaysNoOtherOp(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		ch := newChart(t, 2)
		c := startCluster(t, ch.aKafka, 1, "t", func(cfg *config.Config) { cfg.Limits.Subscriptions = 2 })
		released := make(chan struct{})
		ch.fake.ControlKey(kmsg.ListOffsets.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			ch.fake.SleepControl(func() { <-released })
			return nil, nil, false
		})
		k := dial(t, c.addr(0))
		k.raw(`{"op":"sub","subject":"/t/a","since":"1h"}` + "\n" + `{"op":"sub","subject":"/t/b"}`)
		k.want("subbed")
		k.want("live")
		f := k.want("error")
		if f.Code != "unavailable" || f.RetryMS == 0 {
			t.Errorf("while Kafka is silent: %+v", f)
		}

		// Both are under way while the session has room for one.
		k.raw(`{"op":"sub","subject":"/t/a","since":"1h"}` + "\n" + `{"op":"sub","subject":"/t/c","since":"1h"}` + "\n" + `{"op":"ping"}`)
		k.want("pong")
		close(released)
		k.want("subbed")
		k.want("live")
		f = k.want("error")
		if f.Code != "limit" {
			t.Errorf("a third subscription: %+v", f)
		}

		k = dial(t, c.addr(0))
		k.raw(`{"op":"sub","subject":"/t/a","since":"2h"}` + "\n" + `{"op":"unsub","subject":"/t/a"}`)
		k.want("subbed")
		k.want("live")
		k.want("unsubbed")
	})
}
