package node

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
	"github.com/tidewire/tidewire/wsedge/auth"
)

// This file tests a cluster whose brokers call its topics unknown, as they do after a restart with ZooKeeper.

// A test's client answers pings only while it reads, which it does not while it waits for a real broker. That can take
// minutes on a busy machine, and with the default heartbeat the node would disconnect it.
const heartbeatBeyondRestart = time.Hour

// A team is a cluster with a member who has a subscription, a list and a hold, all permitted by rules.
type team struct {
	*aCluster
	anna *talk
	held string
}

func startTeam(t *testing.T, k *aKafka, size int) *team {
	k.create(t, "members", 1, compacted)
	k.create(t, "orders", 2, compacted)
	kafkatest.NewManualProducer(t, k.brokers).Produce(row("members", "anna/1", "{}"))
	rules := func(targets ...string) (all []*auth.Rule) {
		for _, target := range targets {
			rule, err := auth.ParseRule(target + " if /members/${sub}/{team}")
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, rule)
		}
		return all
	}
	tm := &team{aCluster: presenceCluster(t, k, size, func(cfg *config.Config) {
		withTokens(cfg)
		if k.real != nil {
			cfg.Heartbeat = heartbeatBeyondRestart
		}
		cfg.Auth.Rules = auth.NewRules(rules("/chat/{team}", "/orders/{team}/*"), rules("/presence/{team}/${sub}", "/chat/{team}"))
		cfg.Topics, _ = cfg.Topics.With("members")
		cfg.Topics, _ = cfg.Topics.With("orders")
	})}
	tm.anna = dial(t, tm.addr(0))
	tm.anna.ask(`"op":"auth","token":%q`, plainToken(t, "anna"))
	eventually(t, "the table to be known", func() bool {
		return tm.anna.ask(`"op":"hold","subject":"/presence/2/anna","data":1`).RetryMS == 0
	})
	tm.held = tm.anna.hold("/presence/1/anna", "1")
	tm.anna.sub("/chat/1", "")
	tm.anna.backlog("/chat/1")
	tm.anna.sub("/orders/1/*", `,"state":true`)
	tm.anna.backlog("/orders/1/*")
	tm.awaitPresent(map[string]string{tm.held: "1"})
	return tm
}

// next returns the member's next frame, other than those about the age of her list.
func (tm *team) next(within time.Duration) *frame {
	tm.t.Helper()
	ctx, cancel := context.WithTimeout(tm.t.Context(), within)
	tm.t.Cleanup(cancel)
	tm.anna.ctx = ctx
	for {
		if f := tm.anna.next(); f.Op != "stale" && f.Op != "fresh" {
			return f
		}
	}
}

// wantUninterrupted checks that the member has lost nothing, and that her hold still follows her membership.
func (tm *team) wantUninterrupted() {
	t := tm.t
	t.Helper()
	producer := kafkatest.NewProducer(t, tm.kafka.brokers, kgo.UnknownTopicRetries(-1))
	for _, r := range []*kafkatest.Record{row("chat", "1", "2"), row("orders", "1/a", "3")} {
		producer.Produce(r)
		if f := tm.next(waitTime); f.Op != "msg" || f.value() != string(r.Value) {
			t.Fatalf("instead of the record of %s: %+v", r.Topic, f)
		}
	}
	tm.awaitPresent(map[string]string{tm.held: "1"})
	for _, r := range kafkatest.ReadCommitted(t, tm.kafka.brokers, "presence") {
		if string(r.Key) == tm.held && r.Value == nil {
			t.Error("the hold was released meanwhile")
		}
	}
	tm.anna.pub("/chat/1", "after", `,"data":4`)
	producer.Produce(&kafkatest.Record{Topic: "members", Key: []byte("anna/1")})
	tm.awaitPresent(nil)
}

func callUnknown(fake *kafkatest.FakeCluster, topics ...string) (end func()) {
	var faults []kfake.Fault
	for _, topic := range topics {
		faults = append(faults, kfake.Fault{Topic: topic, Err: kerr.UnknownTopicOrPartition, Count: -1})
	}
	return fake.Fault(faults...).Remove
}

func TestTopicsThatAreUnknownForAMomentEndNothing(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		fake := kafkatest.Fake(t)
		tm := startTeam(t, &aKafka{brokers: fake.Brokers()}, 3)
		tm.stop(2)
		end := callUnknown(fake, "members", "orders", "chat", "presence")
		tm.start(2)
		time.Sleep(10 * time.Second)
		if status, body := getAs(t, tm.addr(2), "anna", "/state?subject=/orders/1/*"); status != http.StatusServiceUnavailable {
			t.Errorf("a node that has started meanwhile answers %d %s", status, body)
		}
		end()
		eventually(t, "the list on the node that has started meanwhile", func() bool {
			status, _ := getAs(t, tm.addr(2), "anna", "/state?subject=/orders/1/*")
			return status == http.StatusOK
		})
		tm.wantUninterrupted()
	})
}

func TestDeletedTopicEndsItsSubscriptions(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		fake := kafkatest.Fake(t)
		tm := startTeam(t, &aKafka{brokers: fake.Brokers()}, 1)
		if err := fake.DeleteTopic("orders"); err != nil {
			t.Fatal(err)
		}
		if f := tm.next(40 * time.Second); f.Op != "unsubbed" || f.Reason != "topic_gone" {
			t.Errorf("got %+v", f)
		}
	})
}

// The deletion does not count yet when the new topic appears, so the list must replace its rows by itself.
func TestListFollowsATopicThatIsSoonCreatedAgain(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		fake := kafkatest.Fake(t)
		k := &aKafka{brokers: fake.Brokers()}
		k.create(t, "orders", 3, compacted)
		kafkatest.NewProducer(t, k.brokers).Produce(row("orders", "a", "1"), row("orders", "b", "1"), row("orders", "c", "1"))
		c := startCluster(t, k, 1, "orders", nil)
		list := holdState(t, "/orders/*", func(int) string { return c.addr(0) })
		list.await(map[string]string{"/orders/a": "1", "/orders/b": "1", "/orders/c": "1"})
		if err := fake.DeleteTopic("orders"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		k.create(t, "orders", 3, compacted)
		kafkatest.NewProducer(t, k.brokers).Produce(row("orders", "new", "2"))
		list.await(map[string]string{"/orders/new": "2"})
	})
}

// After an outage a topic may be unknown for minutes before it counts as deleted. Permissions must not last that long.
func TestUnknownPermissionTableFailsClosed(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		fake := kafkatest.Fake(t)
		tm := startTeam(t, &aKafka{brokers: fake.Brokers()}, 1)
		status := func() int {
			status, _ := getAs(t, tm.addr(0), "anna", "/state?subject=/orders/1/*")
			return status
		}
		end := callUnknown(fake, "members")
		interruptMetadata(fake)
		time.Sleep(lagTime + 15*time.Second)
		if _, isListed := tm.nodes[0].node.bridge.Topic("members"); !isListed || status() != http.StatusServiceUnavailable {
			t.Errorf("a member gets %d, and the table is listed: %v", status(), isListed)
		}
		end()
		eventually(t, "the member's list again", func() bool { return status() == http.StatusOK })
	})
}

// interruptMetadata closes the connection of each request for metadata during the next six seconds.
func interruptMetadata(fake *kafkatest.FakeCluster) {
	until := time.Now().Add(6 * time.Second)
	fake.ControlKey(int16(kmsg.Metadata), func(kmsg.Request) (kmsg.Response, error, bool) {
		fake.KeepControl()
		if time.Now().After(until) {
			return nil, nil, false
		}
		return nil, errors.New("down"), true
	})
}

// TestKafkaWithZooKeeper restarts a real Kafka as a whole. Its broker is also the only one in CI that can still write
// the message formats before Kafka 0.11.
func TestKafkaWithZooKeeper(t *testing.T) {
	t.Parallel()
	versions := slices.DeleteFunc(kafkatest.Versions(), func(v string) bool { return !strings.HasPrefix(v, "2.") })
	if len(versions) == 0 {
		versions = []string{"3.9"}
	}
	for _, version := range versions {
		t.Run("kafka-"+version, func(t *testing.T) {
			settings := map[string]string{"log.index.size.max.bytes": "100000"}
			if version == "3.9" {
				settings["inter.broker.protocol.version"] = "2.8" // From 3.0 on, brokers ignore a topic's format.
			}
			broker := kafkatest.Start(t, kafkatest.Options{Version: version, ZooKeeper: true, Config: settings})
			k := &aKafka{brokers: broker.Brokers(), real: broker}
			if version == "2.1" {
				k.unknownSetting = "max.compaction.lag.ms"
			}
			k.create(t, "ballast", 50, nil) // The broker knows no topic until it has opened all partitions.
			wantOldFormatsRead := writeOldFormats(t, k)
			tm := startTeam(t, k, 1)
			broker.Restart()
			tm.wantUninterrupted()
			wantOldFormatsRead()
		})
	}
}

// writeOldFormats fills compacted topics in the formats of Kafka 0.9 and 0.10, with each of their codecs. The result
// checks what a new node reads after compaction has left gaps within the compressed messages. It compares with the
// producer's acknowledgements, because franz-go cannot read the LZ4 of Kafka 0.9.
func writeOldFormats(t *testing.T, k *aKafka) (check func()) {
	codecs := []kgo.CompressionCodec{kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression()}
	const withoutTimestamps, rows = "format-0.9.0", 6
	topics := []string{withoutTimestamps, "format-0.10.2"}
	long := quoted(strings.Repeat("x", 200)) // Producers compress only what gets shorter.
	state, logs := map[string]string{}, map[string][]string{}
	for _, topic := range topics {
		k.create(t, topic, 1, map[string]string{
			"cleanup.policy": "compact", "message.format.version": strings.TrimPrefix(topic, "format-"), "segment.ms": "1", "min.cleanable.dirty.ratio": "0.001",
		})
		for i, codec := range codecs {
			var batch []*kafkatest.Record
			for j := range rows {
				key := fmt.Sprint(i, "-", j)
				batch = append(batch, row(topic, key, "0"), row(topic, key, long))
				state["/"+topic+"/"+key] = long
			}
			kafkatest.NewProducer(t, k.brokers, kgo.DisableIdempotentWrite(), kgo.ProducerBatchCompression(codec), kgo.ProducerLinger(50*time.Millisecond)).Produce(batch...)
			for j := 1; j < len(batch); j += 2 {
				timestamp := batch[j].Timestamp.UnixMilli()
				if topic == withoutTimestamps {
					timestamp = -1
				}
				logs[topic] = append(logs[topic], fmt.Sprintf("%d:%d:%s", batch[j].Offset, timestamp, batch[j].Key))
			}
		}
	}
	return func() {
		c := startCluster(t, k, 1, strings.Join(topics, ","), oneGroup)
		producer := kafkatest.NewProducer(t, k.brokers, kgo.DisableIdempotentWrite())
		for _, topic := range topics {
			var got []string
			eventually(t, "the compaction of "+topic, func() bool {
				producer.Produce(row(topic, "last", "1")) // Kafka does not compact its last segment.
				time.Sleep(200 * time.Millisecond)
				got = nil
				written := bridge.ReplayRange{TP: bridge.TopicPartition{Topic: topic}, To: bridge.Offset(2 * rows * len(codecs))}
				err := c.nodes[0].node.replayer.Replay(t.Context(), written, func(f bridge.Fetched) error {
					for _, r := range f.Records {
						got = append(got, fmt.Sprintf("%d:%d:%s", r.Offset, r.Timestamp, r.Key))
					}
					return f.Unreadable
				})
				if err != nil {
					t.Fatalf("%s: %v", topic, err)
				}
				return len(got) <= len(logs[topic])
			})
			if !slices.Equal(got, logs[topic]) {
				t.Errorf("%s has\n%v, want\n%v", topic, got, logs[topic])
			}
			state["/"+topic+"/last"] = "1"
			holdState(t, "/"+topic+"/*", func(int) string { return c.addr(0) }).await(state)
		}
	}
}
