package node

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/admin"
	"github.com/tidewire/tidewire/server/config"
)

// rooms is the topic t, in which the key room has numbered messages among those of other keys. With the mapping inbox,
// anna gets these messages from a key in each partition.
type rooms struct {
	*aKafka
	fake       *kafkatest.FakeCluster
	producer   *kafkatest.Producer
	partitions int32
	others     int   // So many batches of other keys follow each message.
	shift      int32 // Records go to so many partitions after the one that murmur2 chooses.
	written    int
}

const room, inbox = "/t/room", "/inbox/anna"

func newRooms(t *testing.T, partitions int32, others int) *rooms {
	fake := kafkatest.Fake(t, kfake.SeedTopics(partitions, "t"))
	return &rooms{aKafka: &aKafka{brokers: fake.Brokers()}, fake: fake, producer: kafkatest.NewManualProducer(t, fake.Brokers()), partitions: partitions, others: others}
}

func (r *rooms) record(key, value string) *kafkatest.Record {
	partition := (bridge.PartitionFor([]byte(key), r.partitions) + r.shift) % r.partitions
	return &kafkatest.Record{Topic: "t", Partition: partition, Key: []byte(key), Value: []byte(value), Timestamp: time.Now()}
}

func (r *rooms) write(messages int) {
	for range messages {
		r.written++
		time.Sleep(time.Millisecond)
		r.producer.Produce(r.record("room", fmt.Sprintf(`{"n":%d}`, r.written)),
			r.record(fmt.Sprint("from", r.written), fmt.Sprintf(`{"n":%d,"to":["bert","anna","carl"]}`, r.written)))
		for i := range r.others {
			text := make([]byte, 2000) // Kafka must not be able to compress it away.
			rand.Read(text)
			r.producer.Produce(r.record(fmt.Sprint("other", i), fmt.Sprintf(`{"to":["bert"],"text":"%x"}`, text)))
		}
	}
}

func withInbox(t *testing.T, cfg *config.Config) {
	mapping, err := bridge.ParseMapping("inbox=t:${to[*]}")
	if err != nil {
		t.Fatal(err)
	}
	cfg.Mappings = []*bridge.Mapping{mapping}
}

// wantMessages checks that msgs has the messages from first to last, in their order.
func wantMessages(t *testing.T, what string, msgs []*frame, first, last int) {
	t.Helper()
	var got, want []int
	for _, m := range msgs {
		var value struct{ N int }
		_ = json.Unmarshal(m.Data, &value)
		got = append(got, value.N)
	}
	for n := first; n <= last; n++ {
		want = append(want, n)
	}
	if !slices.Equal(got, want) {
		t.Errorf("%s: got %v, want %d to %d", what, got, first, last)
	}
}

func subLast(t *testing.T, addr, subject string, n int) (subbed *frame, msgs []*frame) {
	t.Helper()
	k := dial(t, addr)
	defer k.c.CloseNow()
	return k.sub(subject, fmt.Sprint(`,"last":`, n)), k.backlog(subject)
}

func vectorText(at [][]uint64) string {
	text, _ := json.Marshal(at)
	return string(text)
}

func getHistory(t *testing.T, addr string, query url.Values) (head http.Header, msgs []*frame) {
	t.Helper()
	client := http.Client{Transport: &http.Transport{DialContext: simnet.DialContext, DisableKeepAlives: true}}
	res, err := client.Get("http://" + addr + "/history?" + query.Encode())
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil || json.Unmarshal(body, &msgs) != nil {
		t.Fatalf("%v: %s %.300s", query, res.Status, body)
	}
	return res.Header, msgs
}

// scrollBack reads all pages before a vector, each from the next node, and calls between after each.
func scrollBack(t *testing.T, c *aCluster, subject, before string, limit int, between func()) (last http.Header, msgs []*frame, pages int) {
	t.Helper()
	for pages = 1; pages < 1000; pages++ {
		head, page := getHistory(t, c.addr(pages), url.Values{"subject": {subject}, "before": {before}, "limit": {strconv.Itoa(limit)}})
		msgs, before = append(page, msgs...), head.Get("Tidewire-Before")
		if len(page) > limit || before == "" {
			t.Fatalf("a page of %d has %d records: %v", limit, len(page), head)
		}
		if head.Get("Tidewire-More") == "false" {
			return head, msgs, pages
		}
		between()
	}
	t.Fatalf("the pages of %s do not end: %s", subject, before)
	return nil, nil, 0
}

func (a *aNode) replayedBytes() float64 {
	return a.metric("tidewire_replay_scanned_bytes_total") + a.metric("tidewire_replay_indexed_bytes_total")
}

func TestLastAndBeforeGiveEachRecordOnce(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		r := newRooms(t, 3, 2)
		c := startCluster(t, r.aKafka, 3, "t", func(cfg *config.Config) { withEdges(cfg); withInbox(t, cfg); cfg.CacheTTL = 20 * time.Second })
		c.addEdge("e1")
		r.write(10)
		c.kill(0) // The positions of a partition may then be in two epochs.
		c.start(0)
		c.waitReady()
		r.write(10)
		c.waitIngested("t")
		c.waitEvicted("t", "inbox")
		r.write(4)
		c.waitIngested("t")
		for _, subject := range []string{room, inbox} {
			for node, n := range []int{1, 3, 7, 1000} {
				c.waitIngested("t")
				newest := r.written
				subbed, msgs := subLast(t, c.addr(node), subject, n)
				wantMessages(t, "last of "+subject, msgs, max(1, newest-n+1), newest)
				if subbed.Last != n || subbed.LastLimited != "" || subbed.Warnings != nil {
					t.Errorf("%s: %+v", subject, subbed)
				}
				head, page := getHistory(t, c.addr(node), url.Values{"subject": {subject}, "last": {strconv.Itoa(n)}})
				wantMessages(t, "GET of "+subject, page, max(1, newest-n+1), newest)
				if subbed.LastMore == nil || *subbed.LastMore != (n < newest) || head.Get("Tidewire-More") != strconv.FormatBool(n < newest) {
					t.Errorf("the last %d of %d records of %s: %+v, %v", n, newest, subject, subbed, head)
				}

				for limit, before := range map[int]string{1: vectorText(subbed.At), 2: head.Get("Tidewire-Before")} {
					arrivals := 3
					end, earlier, _ := scrollBack(t, c, subject, before, limit, func() { arrivals--; r.write(min(1, max(0, arrivals))) })
					wantMessages(t, "pages of "+subject, append(earlier, msgs...), 1, newest)
					if end.Get("Tidewire-Last-Limited") != "" || end.Get("Tidewire-Warning") != "" {
						t.Errorf("the last page of %s: %v", subject, end)
					}
				}
				c.waitIngested("t")
				_, later := getHistory(t, c.addr(node), url.Values{"subject": {subject}, "resume": {head.Get("Tidewire-Vector")}})
				wantMessages(t, "after the GET of "+subject, later, newest+1, r.written)
			}
		}

		c.waitEvicted("t", "inbox")
		query := url.Values{"subject": {inbox}, "last": {"5"}}
		events := openStream(t, c.addr(0), "", query)
		_, subbed := events.next()
		event, first := events.next()
		wantMessages(t, "a stream that resumes", append([]*frame{first}, openStream(t, c.addr(3), event.id, query).backlog(1)...), r.written-4, r.written)
		if subbed.Last != 5 || subbed.LastMore == nil || !*subbed.LastMore {
			t.Errorf("a stream begins with %+v", subbed)
		}
		fromURL := dial(t, c.addr(1)+"/ws?"+query.Encode()+"&_=") // The last parameter takes the path that dial appends.
		fromURL.want("subbed")
		msgs := fromURL.backlog(inbox)
		r.write(1)
		wantMessages(t, "a WebSocket's URL", append(msgs, fromURL.want("msg")), r.written-5, r.written)
	})
}

func TestLastNeverScans(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		r := newRooms(t, 1, 30)
		r.write(20) // The index lacks these records, like all after an upgrade.
		c := startCluster(t, r.aKafka, 1, "t", func(cfg *config.Config) {
			shortCache(cfg)
			withInbox(t, cfg)
			cfg.Limits.ReplayBytes, cfg.Limits.Since = 128<<10, time.Hour
		})
		check := func(subject, reason, advice string, first int) {
			t.Helper()
			c.waitEvicted("t", "inbox")
			before, began := c.nodes[0].replayedBytes(), time.Now()
			subbed, msgs := subLast(t, c.addr(0), subject, 5)
			wantMessages(t, subject, msgs, first, 20)
			if subbed.LastLimited != reason || !strings.Contains(fmt.Sprint(subbed.Warnings), advice) || reason != "" && time.Since(began) > 3500*time.Millisecond {
				t.Errorf("%s: want %q and %q, got after %v: %+v", subject, reason, advice, time.Since(began), subbed)
			}
			if bytes := c.nodes[0].replayedBytes() - before; bytes > 20_000 {
				t.Errorf("%s has cost %.0f bytes", subject, bytes)
			}
		}
		check(room, "index", "try again", 21)
		check(inbox, "index", "try again", 21)
		time.Sleep(2 * time.Minute)
		check(room, "", "", 16)
		check(inbox, "", "", 16)
		check("/t/new", "", "", 21)

		c.stop(0)
		c.nodes[0].cfg.NoKeyIndex = true
		c.start(0)
		c.waitReady()
		check(room, "no_index", "TIDEWIRE_KEY_INDEX_BYTES", 21)
	})
}

func TestLastReachesWhatAResumeReaches(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		r := newRooms(t, 3, 0)
		r.write(3)
		time.Sleep(time.Hour)
		r.shift = 1
		r.write(3)
		r.shift = 0
		r.write(3)
		c := startCluster(t, r.aKafka, 1, "t", func(cfg *config.Config) { shortCache(cfg); withInbox(t, cfg) })
		check := func(first int, reason, advice string) {
			t.Helper()
			c.waitIngested("t")
			time.Sleep(3 * time.Second) // Earlier lookups expire.
			for _, subject := range []string{room, inbox} {
				subbed, msgs := subLast(t, c.addr(0), subject, 100)
				wantMessages(t, subject, msgs, first, r.written)
				if subbed.LastLimited != reason || !strings.Contains(fmt.Sprint(subbed.Warnings), advice) {
					t.Errorf("%s: want %q and %q: %+v", subject, reason, advice, subbed)
				}
				// A client asks for no further page without last_more, so it would never learn the reason.
				if exact, _ := subLast(t, c.addr(0), subject, max(1, len(msgs))); *subbed.LastMore || !*exact.LastMore && exact.LastLimited != reason {
					t.Errorf("%s: want %q or more: %+v, and with no room for more %+v", subject, reason, subbed, exact)
				}
				subbed, msgs = subLast(t, c.addr(0), subject, 1)
				head, earlier, _ := scrollBack(t, c, subject, vectorText(subbed.At), 2, func() {})
				wantMessages(t, "pages of "+subject, append(earlier, msgs...), first, r.written)
				if head.Get("Tidewire-Last-Limited") != reason || len(msgs) == 1 && subbed.LastLimited != "" {
					t.Errorf("%s: want %q only on the last page: %+v, %v", subject, reason, subbed, head)
				}
			}
		}
		restartWith := func(since time.Duration) {
			c.stop(0)
			c.nodes[0].cfg.Limits.Since = since
			c.start(0)
			c.waitReady()
		}
		check(10, "start", "TIDEWIRE_MAX_SINCE")
		restartWith(30 * time.Minute)
		check(4, "limit", "raise TIDEWIRE_MAX_SINCE") // The cluster has not read any record yet.
		r.write(3)
		check(4, "limit", "raise TIDEWIRE_MAX_SINCE")
		restartWith(24 * time.Hour)
		check(1, "", "")

		subbed, _ := subLast(t, c.addr(0), room, 1)
		seekTo := time.Now()
		r.write(3)
		c.waitIngested("t")
		err := c.nodes[0].change("/admin/seek", admin.KafkaChange{Topic: "t", To: seekTo.Add(time.Millisecond).Format(time.RFC3339Nano)})
		if err != nil {
			t.Fatal(err)
		}
		check(10, "start", "tidectl seek") // A seek ends the access to the records from before the first start.
		head, msgs, _ := scrollBack(t, c, room, vectorText(subbed.At), 2, func() {})
		if len(msgs) > 0 || head.Get("Tidewire-Last-Limited") != "seek" {
			t.Errorf("a vector from before the seek gives %s, %v", values(msgs), head)
		}
		head, msgs, _ = scrollBack(t, c, room, "[[0,99999999999,1]]", 2, func() {})
		if len(msgs) > 0 || head.Get("Tidewire-Last-Limited") != "unknown_epoch" {
			t.Errorf("a made-up vector gives %s, %v", values(msgs), head)
		}

		// Records that Kafka has deleted do not exist, so the search is complete without them.
		for p := range 3 {
			ends, _ := kafkatest.Admin(r.brokers).End(t.Context(), "t")
			if err := kafkatest.Admin(r.brokers).DeleteRecords(t.Context(), "t", int32(p), ends[int32(p)]); err != nil {
				t.Fatal(err)
			}
		}
		r.write(2)
		c.waitIngested("t")
		c.waitEvicted("t", "inbox")
		check(16, "", "")
	})
}

// Compaction leaves the index with entries whose records are gone.
func TestPagesOfACompactedKey(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		r := newRooms(t, 1, 0)
		r.create(t, "c", 1, map[string]string{"cleanup.policy": "compact"})
		c := startCluster(t, r.aKafka, 1, "c", func(cfg *config.Config) {
			shortCache(cfg)
			mapping, _ := bridge.ParseMapping("inbox=c:${to[*]}")
			cfg.Mappings = []*bridge.Mapping{mapping}
		})
		for n := 1; n <= 3; n++ {
			for range 50 {
				var batch []*kafkatest.Record
				for range 100 {
					batch = append(batch, &kafkatest.Record{Topic: "c", Key: fmt.Append(nil, n), Value: fmt.Appendf(nil, `{"n":%d,"to":["anna"]}`, n)})
				}
				r.producer.Produce(batch...)
			}
		}
		r.producer.Produce(&kafkatest.Record{Topic: "c", Key: []byte("end"), Value: []byte("{}")})
		c.waitIngested("c")
		c.waitEvicted("c", "inbox")
		r.fake.Compact()
		for _, limit := range []int{1, 2} {
			subbed, msgs := subLast(t, c.addr(0), inbox, limit)
			_, earlier, pages := scrollBack(t, c, inbox, vectorText(subbed.At), limit, func() {})
			wantMessages(t, "the mapped key", append(earlier, msgs...), 1, 3)
			subbed, msgs = subLast(t, c.addr(0), "/c/2", limit)
			_, earlier, more := scrollBack(t, c, "/c/2", vectorText(subbed.At), limit, func() {})
			wantMessages(t, "the key", append(earlier, msgs...), 2, 2)
			if pages+more > 6 {
				t.Errorf("four records have taken %d and %d pages", pages, more)
			}
		}
	})
}

// A request whose candidates have no records ends after its time, and the next goes on from there.
func TestASearchEndsAfterItsTime(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		r := newRooms(t, 1, 0)
		r.create(t, "c", 1, map[string]string{"cleanup.policy": "compact"})
		c := startCluster(t, r.aKafka, 1, "c", func(cfg *config.Config) {
			shortCache(cfg)
			mapping, _ := bridge.ParseMapping("inbox=c:${to[*]}")
			cfg.Mappings, cfg.Limits.ReplayBytes = []*bridge.Mapping{mapping}, 1<<20
		})
		write := func(key, value string) {
			r.producer.Produce(&kafkatest.Record{Topic: "c", Key: []byte(key), Value: []byte(value)})
		}
		write("first", `{"n":1,"to":["anna"]}`)
		for i := range 24 {
			write("replaced", `{"to":["anna"]}`)
			text := make([]byte, 300<<10)
			rand.Read(text)
			write(fmt.Sprint("large", i), fmt.Sprintf(`{"text":"%x"}`, text))
		}
		write("replaced", "{}")
		write("end", "{}")
		c.waitIngested("c")
		c.waitEvicted("c", "inbox")
		r.fake.Compact()
		subbed, msgs := subLast(t, c.addr(0), inbox, 1)
		if len(msgs) > 0 || subbed.LastLimited != "fetches" || !strings.Contains(fmt.Sprint(subbed.Warnings), "scroll back") {
			t.Errorf("got %s after %+v", values(msgs), subbed)
		}
		_, msgs, pages := scrollBack(t, c, inbox, vectorText(subbed.At), 1, func() {})
		wantMessages(t, fmt.Sprint(pages, " pages"), msgs, 1, 1)
	})
}

// A page of large records is shorter than its limit, and a subscription gets them all.
func TestPagesOfLargeRecords(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		r := newRooms(t, 1, 0)
		c := startCluster(t, r.aKafka, 1, "t", func(cfg *config.Config) { cfg.CacheTTL = 20 * time.Second })
		for n := 1; n <= 24; n++ {
			r.producer.Produce(r.record("room", fmt.Sprintf(`{"n":%d,"text":%q}`, n, strings.Repeat("x", 500<<10))))
		}
		c.waitIngested("t")
		for range 2 {
			subbed, _ := subLast(t, c.addr(0), "/t/none", 1)
			_, msgs, pages := scrollBack(t, c, room, vectorText(subbed.At), 100, func() {})
			wantMessages(t, "pages", msgs, 1, 24)
			_, msgs = subLast(t, c.addr(0), room, 20)
			wantMessages(t, "last", msgs, 5, 24)
			if pages != 2 {
				t.Errorf("12 MB have taken %d pages", pages)
			}
			c.waitEvicted("t")
		}
	})
}

func TestPagesOrderEqualTimestampsAsASubscriptionDoes(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		r := newRooms(t, 3, 0)
		c := startCluster(t, r.aKafka, 1, "t", func(cfg *config.Config) { withInbox(t, cfg); cfg.CacheTTL = 20 * time.Second })
		var records []*kafkatest.Record
		for n := range 9 {
			records = append(records, r.record(fmt.Sprint("from", n), fmt.Sprintf(`{"n":%d,"to":["anna"]}`, n)))
		}
		r.producer.Produce(records...)
		c.waitIngested("t")
		for range 2 {
			_, all := subLast(t, c.addr(0), inbox, 9)
			subbed, msgs := subLast(t, c.addr(0), inbox, 2)
			_, earlier, _ := scrollBack(t, c, inbox, vectorText(subbed.At), 2, func() {})
			paged := values(append(earlier, msgs...))
			if len(all) != 9 || paged != values(all) {
				t.Errorf("the pages have %s, and a subscription has %s", paged, values(all))
			}
			c.waitEvicted("t", "inbox")
		}
	})
}

// A subscription with last searches for its records and then replays them, but Kafka sends each of their batches once.
func TestLastFetchesEachBatchOnce(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		const last = 10
		r := newRooms(t, 1, 0)
		c := startCluster(t, r.aKafka, 1, "t", func(cfg *config.Config) {
			shortCache(cfg)
			withInbox(t, cfg)
		})
		text := make([]byte, 20<<10)
		for n := 1; n <= 2*last; n++ {
			rand.Read(text)
			r.producer.Produce(r.record("room", fmt.Sprintf(`{"n":%d,"to":["anna"],"text":"%x"}`, n, text)))
			r.producer.Produce(r.record("other", fmt.Sprintf(`{"text":"%x"}`, text)))
		}
		c.waitIngested("t")
		c.waitEvicted("t", "inbox")
		var fetches atomic.Int32
		r.fake.ControlKey(int16(kmsg.Fetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
			r.fake.KeepControl()
			if topics := req.(*kmsg.FetchRequest).Topics; len(topics) == 1 && topics[0].Partitions[0].FetchOffset < 4*last {
				fetches.Add(1)
			}
			return nil, nil, false
		})
		for _, subject := range []string{room, inbox} {
			before := c.nodes[0].replayedBytes()
			for range 3 {
				_, msgs := subLast(t, c.addr(0), subject, last)
				wantMessages(t, subject, msgs, last+1, 2*last)
			}
			n, bytes := fetches.Swap(0), c.nodes[0].replayedBytes()-before
			if n != last || bytes > last*2*float64(len(text))*1.01 {
				t.Errorf("three readers of %s have cost %d fetches and %.0f bytes", subject, n, bytes)
			}
		}
	})
}
