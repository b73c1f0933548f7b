package node

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/internal/unread"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/admin"
	"github.com/tidewire/tidewire/server/config"
)

func resumeField(vector [][]uint64) string {
	text, _ := json.Marshal(vector)
	return `,"resume":` + string(text)
}

func wantWarning(t *testing.T, f *frame, reason, text string) {
	t.Helper()
	if f.SinceLimited != reason || !strings.Contains(fmt.Sprint(f.Warnings), text) {
		t.Errorf("want %q and a warning with %q: %+v", reason, text, f)
	}
}

func TestSinceReachesBeforeTheFirstStartOnlyIfAllowed(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		ch := newChart(t, 2)
		ch.write(0, 90)
		c := startCluster(t, ch.aKafka, 1, "t", nil)
		atStart, _ := subSince(t, c.addr(0), "")
		ch.write(90, 100)
		c.waitIngested("t")
		forged := resumeField([][]uint64{{0, 0, unread.FirstSeqno}, {1, 0, unread.FirstSeqno}})
		from := fmt.Sprintf(`,"since":%d`, ch.timeOf(60))

		f, msgs := subSince(t, c.addr(0), from)
		wantChart(t, msgs, 90, 100)
		wantWarning(t, f, "start", "TIDEWIRE_MAX_SINCE")
		f, msgs = subSince(t, c.addr(0), forged)
		wantChart(t, msgs, 90, 100)
		if *f.Recovered {
			t.Errorf("a forged position is recovered: %+v", f)
		}

		// The setting and the grace for resumes end between the records 49 and 50.
		c.stop(0)
		c.nodes[0].cfg.Limits.Since = time.Since(time.UnixMilli(ch.timeOf(50))) - 15*time.Second
		c.start(0)
		c.waitReady()
		f, msgs = subSince(t, c.addr(0), from)
		wantChart(t, msgs, 60, 100)
		if f.SinceLimited != "" || f.Warnings != nil {
			t.Errorf("with the setting: %+v", f)
		}
		for _, cut := range []int{0, 7, 33} {
			for _, m := range msgs[:cut] {
				f.At[m.Pos[0]] = m.Pos
			}
			resumed, rest := subSince(t, c.addr(0), resumeField(f.At))
			wantChart(t, slices.Concat(msgs[:cut], rest), 60, 100)
			if !*resumed.Recovered {
				t.Errorf("after %d records: %+v", cut, resumed)
			}
		}
		_, msgs = historySince(t, c, fmt.Sprint("since=", ch.timeOf(60)))
		wantChart(t, msgs, 60, 100)
		f, msgs = subSince(t, c.addr(0), forged)
		wantChart(t, msgs, 50, 100)
		if f.Gap != "evicted" {
			t.Errorf("a position before the bound: %+v", f)
		}
		for _, connected := range [][][]uint64{atStart.At, {{0, 0, 0}, {1, 0, 0}}} {
			_, msgs = subSince(t, c.addr(0), resumeField(connected))
			wantChart(t, msgs, 90, 100)
		}

		// After a seek, such a position could be one of another log.
		err := c.nodes[0].change("/admin/seek", admin.KafkaChange{Topic: "t", To: time.UnixMilli(ch.timeOf(80)).Format(time.RFC3339Nano)})
		if err != nil {
			t.Fatal(err)
		}
		c.waitIngested("t")
		f, msgs = subSince(t, c.addr(0), from)
		wantChart(t, msgs, 80, 100)
		wantWarning(t, f, "start", "tidectl seek")
		_, msgs = subSince(t, c.addr(0), forged)
		wantChart(t, msgs, 80, 100)
	})
}

// No record has followed, so there is nothing that a replay could read to reach the cache.
func TestResumeAfterTheLastRecordBeforeTheFirstStartGetsLive(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		ch := newChart(t, 1)
		ch.writeKey(90, 95, 0, func(int) int32 { return 0 })
		c := startCluster(t, ch.aKafka, 1, "t", func(cfg *config.Config) { cfg.Limits.Since = 24 * time.Hour })
		_, msgs := subKey(t, c.addr(0), `,"since":"1h"`)
		wantInOrder(t, "since", msgs, 90, 95)
		f, rest := subKey(t, c.addr(0), resumeField([][]uint64{msgs[4].Pos}))
		if !*f.Recovered || len(rest) > 0 {
			t.Errorf("%+v, and %d records", f, len(rest))
		}
	})
}

func TestSinceMapsRecordsFromBeforeTheFirstStart(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		ch := newChart(t, 1)
		write := func(key string) {
			ch.producer.Produce(&kafkatest.Record{Topic: "t", Key: []byte(key), Value: []byte(`{"tags":["a","b"]}`)})
		}
		write("1")
		write("2")
		mapping, err := bridge.ParseMapping("tagged=t:${tags[*]}/${key}")
		if err != nil {
			t.Fatal(err)
		}
		c := startCluster(t, ch.aKafka, 1, "t", func(cfg *config.Config) { cfg.Mappings, cfg.Limits.Since = append(cfg.Mappings, mapping), time.Hour })
		write("3")
		c.waitIngested("t")
		want := strings.Fields("a/1 b/1 a/2 b/2 a/3 b/3")
		// Each subscription resumes after the first message of the one before.
		for from := `,"since":"30m"`; len(want) > 0; want = want[1:] {
			k := dial(t, c.addr(0))
			k.sub("/tagged/*", from)
			msgs := k.backlog("/tagged/*")
			var got []string
			for _, m := range msgs {
				got = append(got, strings.TrimPrefix(m.Subject, "/tagged/"))
			}
			if !slices.Equal(got, want) {
				t.Fatalf("%s: got %v, want %v", from, got, want)
			}
			from = resumeField([][]uint64{msgs[0].Pos})
		}
	})
}

// writeKey writes the records [from, to) of a chart with the key k, each into the partition that a function gives.
func (ch *chart) writeKey(from, to, padding int, partition func(i int) int32) {
	var records []*kafkatest.Record
	for i := from; i < to; i++ {
		r := &kafkatest.Record{Topic: "t", Partition: partition(i), Key: []byte("k"), Value: []byte(strconv.Itoa(i)), Timestamp: time.UnixMilli(ch.timeOf(i))}
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: "padding", Value: []byte(strings.Repeat("x", padding))})
		records = append(records, r)
	}
	ch.producer.Produce(records...)
}

func wantInOrder(t *testing.T, what string, msgs []*frame, from, to int) {
	t.Helper()
	var want []string
	for i := from; i < to; i++ {
		want = append(want, strconv.Itoa(i))
	}
	if values(msgs) != strings.Join(want, " ") {
		t.Errorf("%s: want the records from %d to %d in order, got %s", what, from, to-1, values(msgs))
	}
}

func subKey(t *testing.T, addr, more string) (subbed *frame, msgs []*frame) {
	t.Helper()
	k := dial(t, addr)
	defer k.c.CloseNow()
	return k.sub("/t/k", more), k.backlog("/t/k")
}

func TestSinceFindsAKeyThatAnotherPartitionerHasPlaced(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		ch := newChart(t, 3)
		other := (bridge.PartitionFor([]byte("k"), 3) + 1) % 3
		ch.writeKey(90, 93, 0, func(int) int32 { return other })
		c := startCluster(t, ch.aKafka, 1, "t", nil)
		f, _ := subKey(t, c.addr(0), `,"since":"1h"`)
		wantWarning(t, f, "start", "TIDEWIRE_MAX_SINCE")

		c.stop(0)
		c.nodes[0].cfg.Limits.Since = 24 * time.Hour
		c.start(0)
		c.waitReady()
		// The records begin at offset 0, and the vector must still differ from that of the cluster's start.
		f, msgs := subKey(t, c.addr(0), `,"since":"1h"`)
		wantInOrder(t, "since", msgs, 90, 93)
		_, msgs = subKey(t, c.addr(0), resumeField(f.At))
		wantInOrder(t, "resume", msgs, 90, 93)
		if f.SinceLimited != "" || len(f.At) != 2 {
			t.Errorf("want the key's own partition and the other one: %+v", f)
		}
	})
}

func TestSinceKeepsAKeysOrderAcrossPartitions(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		ch := newChart(t, 2)
		c := startCluster(t, ch.aKafka, 1, "t", func(cfg *config.Config) { cfg.CacheTTL = 20 * time.Second })
		// The records fill several pages, and the key comes back to a partition.
		ch.writeKey(0, 40, 20<<10, func(int) int32 { return 1 })
		c.waitIngested("t")
		kafkatest.At(t, ch.brokers).AddPartitions("t", 4)
		ch.producer = kafkatest.NewManualProducer(t, ch.brokers)
		ch.writeKey(40, 80, 20<<10, func(i int) int32 { return []int32{3, 0, 1, 3}[i/10-4] })
		c.waitIngested("t")
		check := func(where string, end int) {
			f, msgs := subKey(t, c.addr(0), `,"since":"3h"`)
			wantInOrder(t, where, msgs, 0, end)
			for _, m := range msgs[:min(45, len(msgs))] {
				f.At[m.Pos[0]] = m.Pos
			}
			_, msgs = subKey(t, c.addr(0), resumeField(f.At))
			wantInOrder(t, where+", resumed", msgs, 45, end)
			_, msgs = subKey(t, c.addr(0), `,"since":"3h","conflate_ms":1000`)
			wantInOrder(t, where+", conflated", msgs[max(0, len(msgs)-1):], end-1, end)
			events := openStream(t, c.addr(0), "", url.Values{"subject": {"/t/k"}, "since": {"3h"}})
			wantInOrder(t, where+", as events", events.backlog(1), 0, end)
		}
		check("from the cache", 80)
		c.waitEvicted("t")
		ch.writeKey(80, 90, 0, func(int) int32 { return 2 })
		c.waitIngested("t")
		check("from Kafka", 90)

		k := dial(t, c.addr(0))
		k.sub("/t/k", `,"since":"3h"`)
		msgs := k.backlog("/t/k")
		ch.writeKey(90, 91, 0, func(int) int32 { return 2 })
		wantInOrder(t, "and live", append(msgs, k.want("msg")), 0, 91)
	})
}

// The key has moved without the cluster seeing the topic grow, or the topic grows while the client is away.
func TestResumeKeepsAKeysOrderAcrossPartitions(t *testing.T) {
	t.Parallel()
	own := bridge.PartitionFor([]byte("k"), 2)
	simnet.Bubble(t, func(t *testing.T) {
		ch := newChart(t, 2)
		c := startCluster(t, ch.aKafka, 1, "t", nil)
		ch.writeKey(60, 80, 0, func(i int) int32 { return int32(i / 5 % 2) })
		c.waitIngested("t")
		f, msgs := subKey(t, c.addr(0), `,"since":"1h"`)
		f.At[msgs[1].Pos[0]] = msgs[1].Pos
		_, msgs = subKey(t, c.addr(0), resumeField(f.At))
		wantInOrder(t, "after a move", msgs, 62, 80)
	})
	simnet.Bubble(t, func(t *testing.T) {
		ch := newChart(t, 2)
		ch.writeKey(60, 70, 0, func(int) int32 { return own })
		c := startCluster(t, ch.aKafka, 1, "t", func(cfg *config.Config) { cfg.Limits.Since = 24 * time.Hour })
		_, msgs := subKey(t, c.addr(0), `,"since":"1h"`)
		kafkatest.At(t, ch.brokers).AddPartitions("t", 4)
		ch.producer = kafkatest.NewManualProducer(t, ch.brokers)
		ch.writeKey(70, 73, 0, func(int) int32 { return 3 })
		c.waitIngested("t")
		_, msgs = subKey(t, c.addr(0), resumeField([][]uint64{msgs[2].Pos}))
		wantInOrder(t, "after growing", msgs, 63, 73)
	})
}

func TestSinceHasNoFalseGapOnAQuietPartition(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		ch := newChart(t, 2)
		var oldSearches atomic.Int32
		ch.fake.ControlKey(kmsg.ListOffsets.Int16(), func(request kmsg.Request) (kmsg.Response, error, bool) {
			ch.fake.KeepControl()
			for _, p := range request.(*kmsg.ListOffsetsRequest).Topics[0].Partitions {
				if p.Timestamp >= 0 && p.Timestamp < ch.timeOf(0) {
					oldSearches.Add(1)
				}
			}
			return nil, nil, false
		})
		c := startCluster(t, ch.aKafka, 3, "t", func(cfg *config.Config) { shortCache(cfg); withEdges(cfg) })
		ch.write(0, 20)
		c.waitIngested("t")
		kafka := kafkatest.At(t, ch.brokers)
		kafka.DeleteRecords("t", 0, -1)
		kafka.DeleteRecords("t", 1, 5)
		ch.write(90, 92)
		c.waitIngested("t")
		check := func(node int) {
			t.Helper()
			f, msgs := subSince(t, c.addr(node), fmt.Sprintf(`,"since":%d`, ch.timeOf(50)))
			wantChart(t, msgs, 90, 92)
			if f.SinceLimited != "" {
				t.Errorf("node %d: %+v", node, f)
			}
			f, _ = subSince(t, c.addr(node), fmt.Sprintf(`,"since":%d`, ch.timeOf(18)))
			wantWarning(t, f, "retention", "deleted")
		}
		c.stop(0)
		c.start(0)
		c.waitReady()
		check(0)
		c.addEdge("e1")
		check(3)
		if oldSearches.Load() > 0 {
			t.Errorf("%d searches for an older time than clients have asked for", oldSearches.Load())
		}
	})
}

func TestSinceTrustsRetentionForRecordsThatWereNeverRead(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		fake := kafkatest.Fake(t, kfake.NumBrokers(1))
		ch := &chart{&aKafka{brokers: fake.Brokers()}, fake, kafkatest.NewManualProducer(t, fake.Brokers()), time.Now().Add(-100 * time.Minute)}
		ch.create(t, "t", 2, map[string]string{"retention.ms": "3600000", "retention.bytes": "-1"})
		ch.write(0, 10)
		for p := range 2 {
			kafkatest.At(t, ch.brokers).DeleteRecords("t", p, -1)
		}
		c := startCluster(t, ch.aKafka, 1, "t", nil)
		for asked, want := range map[string]string{"30m": "", "2h": "retention"} {
			f, _ := subSince(t, c.addr(0), `,"since":"`+asked+`"`)
			if f.SinceLimited != want {
				t.Errorf("since %s: %+v", asked, f)
			}
		}
	})
}

// Each page would otherwise read the second partition again from its start.
func TestHistoryMovesPastRecordsThatDoNotMatch(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		ch := newChart(t, 2)
		c := startCluster(t, ch.aKafka, 1, "t", nil)
		ch.writeKey(60, 70, 0, func(int) int32 { return 0 })
		for range 5 {
			ch.producer.Produce(&kafkatest.Record{Topic: "t", Partition: 1, Key: []byte("other"), Value: []byte("0"), Timestamp: time.UnixMilli(ch.timeOf(60))})
		}
		ch.writeKey(70, 72, 0, func(int) int32 { return 1 })
		c.waitIngested("t")
		res, _ := httpDo(t, c, http.MethodGet, "/history?subject=/t/k&since=1h&limit=3", nil, nil)
		var vector [][]uint64
		_ = json.Unmarshal([]byte(res.Header.Get("Tidewire-Vector")), &vector)
		if len(vector) != 2 || vector[0][2] != 3 || vector[1][2] != 5 {
			t.Errorf("the vector is %v", vector)
		}
	})
}

func TestHistoryContinuesFromItsVector(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		ch := newChart(t, 3)
		write := func(from, to int) { // All have one timestamp, so no since could separate them.
			for i := from; i < to; i++ {
				ch.producer.Produce(&kafkatest.Record{Topic: "t", Partition: int32(i & 1), Value: []byte(strconv.Itoa(i)), Timestamp: time.UnixMilli(ch.timeOf(70))})
			}
		}
		write(0, 20)
		c := startCluster(t, ch.aKafka, 1, "t", func(cfg *config.Config) { cfg.CacheTTL, cfg.Limits.Since = 10*time.Second, 24*time.Hour })
		write(20, 40)
		c.waitIngested("t")
		c.waitEvicted("t")
		write(40, 60)
		c.waitIngested("t")
		next := func(head http.Header) string { return "limit=7&resume=" + url.QueryEscape(head.Get("Tidewire-Vector")) }
		first, all := historySince(t, c, "since=1h&limit=7")
		head := first
		for head.Get("Tidewire-More") != "" && len(all) <= 60 {
			var page []*frame
			head, page = historySince(t, c, "since=1h&"+next(head))
			all = append(all, page...)
			if head.Get("Tidewire-Since-Limited")+head.Get("Tidewire-Warning") != "" {
				t.Errorf("after %d records: %v", len(all), head)
			}
		}
		wantChart(t, all, 0, 60)

		// The vector of the newest records continues too, so a program can poll.
		newest, _ := historySince(t, c, "limit=1")
		write(60, 63)
		c.waitIngested("t")
		for _, last := range []http.Header{head, newest} {
			_, page := historySince(t, c, next(last))
			wantChart(t, page, 60, 63)
		}

		kafkatest.At(t, ch.brokers).DeleteRecords("t", 0, 15)
		time.Sleep(3 * time.Second) // Earlier lookups expire.
		head, _ = historySince(t, c, next(first))
		if head.Get("Tidewire-Since-Limited") != "evicted" {
			t.Errorf("after a deletion: %v", head)
		}
		for _, bad := range []string{"x", "[[0,1]]", "[[9,1,1]]", "[[0,1,1]"} {
			res, body := httpDo(t, c, http.MethodGet, "/history?subject=/t/*&resume="+url.QueryEscape(bad), nil, nil)
			refusedHTTP(t, bad, res, body, http.StatusBadRequest, "bad_request")
		}
	})
}
