package node

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/auth"
)

// A timedLog is a compacted topic with transactions, whose timestamps are out of order.
type timedLog struct {
	t       *testing.T
	kafka   *aKafka
	topic   string
	random  *rand.Rand
	written int
	times   []int64 // These are worth asking for.
}

// records returns one record for each key in [from, to), stamped up to jitter before a time.
func (l *timedLog) records(from, to int, at time.Time, jitter time.Duration) (out []*kafkatest.Record) {
	for key := from; key < to; key++ {
		l.written++
		r := row(l.topic, fmt.Sprint("k", key), fmt.Sprintf(`{"n":%d,"team":%d,"tags":["t%d","any"]}`, l.written, key%2, key%3))
		r.Timestamp = at.Add(-time.Duration(l.random.Int64N(int64(jitter))))
		out = append(out, r)
	}
	l.times = append(l.times, out[0].Timestamp.UnixMilli(), out[0].Timestamp.UnixMilli()+1)
	return out
}

// fill writes the log, and returns what remains of it after compaction.
func (l *timedLog) fill() (all []kafkatest.Record) {
	plain := kafkatest.NewManualProducer(l.t, l.kafka.brokers)
	for i := range 4 {
		plain.Produce(l.records(10*i, 10*i+20, time.Now().Add(time.Duration(i-60)*time.Minute), 3*time.Minute)...)
	}
	// These are so much newer that they begin a new segment, which Kafka does not compact.
	txn := kafkatest.NewTransactionalProducer(l.t, l.kafka.brokers, l.topic, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for i := 50; i < 70; i += 10 {
		txn.Commit(l.records(i, i+10, time.Now(), 20*time.Millisecond)...)
		txn.Abort(l.records(i, i+10, time.Now(), 20*time.Millisecond)...)
	}
	plain.Produce(l.records(70, 80, time.Now(), time.Second)...)
	eventually(l.t, "compaction", func() bool {
		all = kafkatest.ReadCommitted(l.t, l.kafka.brokers, l.topic)
		return len(all) == 80
	})
	return all
}

// from returns the values that a consumer reads from these offsets on, if they contain a text.
func (l *timedLog) from(all []kafkatest.Record, offsets kadm.ListedOffsets, text string) string {
	var out []string
	for _, r := range all {
		if r.Offset >= offsets[l.topic][r.Partition].Offset && strings.Contains(string(r.Value), text) {
			out = append(out, string(r.Value))
		}
	}
	return strings.Join(out, " ")
}

// javaConsumer returns the first n values that Kafka's console consumer reads from a time on, sorted.
func (l *timedLog) javaConsumer(since int64, n int) []string {
	run := func(class string, args ...string) string {
		out, err := l.kafka.real.Tool("org.apache.kafka.tools.consumer."+class, append(args, "--bootstrap-server", l.kafka.brokers[0], "--group", l.topic, "--topic", l.topic)...)
		if err != nil {
			l.t.Fatal(err)
		}
		return out
	}
	run("group.ConsumerGroupCommand", "--reset-offsets", "--execute", "--timeout", "60000", "--to-datetime", time.UnixMilli(since).UTC().Format("2006-01-02T15:04:05.000Z"))
	words := strings.Fields(run("ConsoleConsumer", "--isolation-level", "read_committed", "--max-messages", fmt.Sprint(n)))
	slices.Sort(words)
	return slices.DeleteFunc(words, func(word string) bool { return !strings.HasPrefix(word, `{"n"`) })
}

func (l *timedLog) configure(cfg *config.Config, members string) {
	withTokens(cfg)
	withEdges(cfg)
	cfg.CacheTTL = 3 * time.Second
	for _, text := range []string{"queue+state=%s:${team}/${key}", "tagged=%s:${tags[*]}/${key}"} {
		m, err := bridge.ParseMapping(fmt.Sprintf(text, l.topic))
		if err != nil {
			l.t.Fatal(err)
		}
		cfg.Mappings = append(cfg.Mappings, m)
	}
	var rules []*auth.Rule
	for _, text := range []string{"/queue/{x}/* if /%s/${sub}/{x}", "/tagged/{x}/* if /%s/${sub}/{x}", "/" + l.topic + "/* if /%s/${sub}/all"} {
		r, err := auth.ParseRule(fmt.Sprintf(text, members))
		if err != nil {
			l.t.Fatal(err)
		}
		rules = append(rules, r)
	}
	cfg.Auth.Rules = auth.NewRules(rules, nil)
}

// backlogByPartition returns the records before live, in the order of their partitions.
func backlogByPartition(k *talk) (msgs []*frame) {
	k.t.Helper()
	for f := k.next(); f.Op != "live"; f = k.next() {
		if f.Op == "msg" {
			msgs = append(msgs, f)
		} else if f.Op != "at" {
			k.t.Fatalf("before live: %+v", f)
		}
	}
	return byPartition(msgs)
}

func TestSinceEqualsKafkasConsumer(t *testing.T) {
	t.Parallel()
	eachReal(t, func(t *testing.T, k *aKafka) {
		topic := k.topic(t, deskPartitions, map[string]string{"cleanup.policy": "compact", "segment.ms": "1800000", "min.cleanable.dirty.ratio": "0.001"})
		members := k.topic(t, deskPartitions, map[string]string{"cleanup.policy": "compact"})
		plain := kafkatest.NewManualProducer(t, k.brokers)
		plain.Produce(row(members, "anna/1", "{}"), row(members, "anna/t2", "{}"), row(members, "anna/all", "{}"))
		log := &timedLog{t: t, kafka: k, topic: topic, random: rand.New(rand.NewPCG(1, 2))}
		c := startCluster(t, k, 3, topic+","+members, func(cfg *config.Config) { log.configure(cfg, members) })
		c.addEdge("e1")
		all := log.fill()
		c.waitIngested(topic)
		c.waitEvicted(topic, "queue", "tagged")
		abort := openTransaction(t, k, topic)
		held := log.records(80, 81, time.Now(), 1)
		plain.Produce(held...)

		anna := func(node int) *talk {
			client := dial(t, c.addr(node))
			client.ask(`"op":"auth","token":%q`, plainToken(t, "anna"))
			return client
		}
		history := func(node int, query string) (status int, body string) {
			eventually(t, "a history", func() bool {
				status, body = getAs(t, c.addr(node), "anna", "/history?"+query)
				return status != http.StatusServiceUnavailable
			})
			return status, body
		}
		whole, admin := "/"+topic+"/*", kadm.NewClient(k.client(t))
		for i, since := range log.times {
			offsets, err := admin.ListOffsetsAfterMilli(t.Context(), since, topic)
			if err != nil || offsets.Error() != nil {
				t.Fatal(err, offsets.Error())
			}
			for _, s := range []struct{ subject, filter, text string }{{whole, "", ""}, {whole, "team=0", `"team":0`}, {"/queue/1/*", "", `"team":1`}, {"/tagged/t2/*", "", `"t2"`}} {
				client := anna(i / 2)
				subbed := client.sub(s.subject, fmt.Sprintf(`,"since":%d,"filter":%q`, since, s.filter))
				got, want := values(backlogByPartition(client)), log.from(all, offsets, s.text)
				_ = client.c.CloseNow()
				if got != want || subbed.SinceLimited != "" {
					t.Errorf("%v since time %d: %+v\n got %s\nwant %s", s, i, subbed, got, want)
				}
				_, body := history(i/2, fmt.Sprintf("subject=%s&since=%d&filter=%s", s.subject, since, s.filter))
				var msgs []*frame
				if json.Unmarshal([]byte(body), &msgs) != nil || values(byPartition(msgs)) != want {
					t.Errorf("the history of %v since time %d:\n got %s\nwant %s", s, i, body, want)
				}
			}
		}
		anna(3).refused("forbidden", `"op":"sub","subject":"/queue/0/*","since":"2h"`)
		status, body := history(3, "subject=/queue/0/*&since=2h")
		if status != http.StatusForbidden {
			t.Errorf("the history of another team: %d %s", status, body)
		}

		client, since := anna(3), log.times[6]
		client.sub(whole, fmt.Sprintf(`,"since":%d`, since))
		msgs := backlogByPartition(client)
		abort()
		got := strings.Fields(values(append(msgs, client.want("msg"))))
		slices.Sort(got)
		want := log.javaConsumer(since, len(got))
		if !slices.Equal(got, want) || !slices.Contains(got, string(held[0].Value)) || len(got) >= len(all) {
			t.Errorf("after the open transaction:\n got %s\nJava %s", got, want)
		}

		// Each partition now ends with the marker of a transaction.
		client = anna(0)
		client.sub(whole, fmt.Sprintf(`,"since":%d`, time.Now().UnixMilli()))
		client.want("live")
	})
}
