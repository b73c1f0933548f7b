package replica_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/replica"
)

// Clients and mappings see decoded keys, from memory and from Kafka. Clients that may have missed a
// record with an undecodable key get a gap.
func TestKeysWithSchemas(t *testing.T) {
	k, r, f := NewKafka(), NewRaft(), NewSchemaRegistry(`"42"`, `43`, `{"c":7}`, `"\u0000abcd"`)
	f.Plain = true
	for _, key := range []string{Written(1, ""), Written(2, ""), Written(3, ""), "plain", Written(9, ""), Written(4, ""), Written(1, "")} {
		k.Write(Orders0, key, `{"v":1}`)
	}
	mappings := func(c *bridge.Config) {
		for _, text := range []string{"by-customer=orders:${key.c}/${value.v}", "by-value=orders:${value.v}"} {
			m, err := bridge.ParseMapping(text)
			if err != nil {
				t.Fatal(err)
			}
			c.Mappings = append(c.Mappings, m)
		}
	}
	n, other := r.AddNode(t, k, "n1", WithSchemaKeys(f), mappings), r.AddNode(t, k, "n2", WithSchemaKeys(&SchemaRegistry{Asked: make(map[uint32]int), Plain: true}))
	n.TopicsChanged(TopicMap("orders", 1, 1))
	other.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	want := []string{"orders/42@1,1", "orders/43@1,2", `orders/{"c":7}@1,3`, "orders/plain@1,4", "GAP:unreadable@1,6", "orders/42@1,7"}
	n.WantShown(Orders0, want...)
	other.WantShown(Orders0, want...) // it gets the schemas from the log
	n.WantShown(byCustomer, "by-customer/7/1@1,3", "GAP:unreadable@1,6")
	Eventually(t, func() bool { return len(n.Shown(bridge.TopicPartition{Topic: "by-value", Partition: 0})) == 7 }, func() string {
		return fmt.Sprintf("a mapping that needs no key shows %q", n.Shown(bridge.TopicPartition{Topic: "by-value", Partition: 0}))
	})
	if v, _ := n.Topic("orders"); !v.Scattered {
		t.Error("the topic is not scattered, although the next schema of a key may move it to another partition")
	}
	got, err := replayedKeys(t, other, At(1, 7))
	got = slices.DeleteFunc(got, func(s string) bool { return s == "GAP:unreadable@1,5" }) // a fetch ended there
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("from Kafka: %q %v", got, err)
	}
}

// replayedKeys reads the orders from Kafka up to a position.
func replayedKeys(t *testing.T, n *Node, end bridge.Position) (got []string, err error) {
	err = n.Replay(Context(t), Orders0, 0, bridge.FetchOptions{}, func(run bridge.Replayed) error {
		if run.Gap != "" {
			got = append(got, fmt.Sprintf("GAP:%s@%d,%d", run.Gap, run.At.Epoch, run.At.Seqno))
		}
		for _, r := range run.Records {
			got = append(got, fmt.Sprintf("orders/%s@%d,%d", r.Key, r.Pos.Epoch, r.Pos.Seqno))
		}
		if run.At == end {
			return bridge.ErrStop
		}
		return nil
	})
	return got, err
}

// The partition of a client's publish follows from the encoded key, as for every other producer.
func TestPublishedKeysWithSchemas(t *testing.T) {
	k, r, f := NewKafka(), NewRaft(), NewSchemaRegistry("A")
	n := r.AddNode(t, k, "n1", WithSchemaKeys(f))
	n.TopicsChanged(TopicMap("orders", 64, 1))
	n.TakeLead()
	want := []byte(Written(1, "o1"))
	for range 2 { // and a publish with a message id is written once
		res, err := n.Publish(Context(t), bridge.PublishRequest{Topic: "orders", Key: []byte("o1"), Value: []byte("v"), Mid: "m", Ack: bridge.AckReplicated})
		if err != nil || res.Partition != bridge.PartitionFor(want, 64) || res.Offset != 0 {
			t.Fatalf("%+v %v", res, err)
		}
	}
	n.WantShown(bridge.TopicPartition{Topic: "orders", Partition: bridge.PartitionFor(want, 64)}, "orders/A(o1)@1,1")
	if res, err := n.Publish(Context(t), bridge.PublishRequest{Topic: "orders", Value: []byte("v")}); err != nil {
		t.Errorf("without a key: %+v %v", res, err)
	}
	var later *bridge.UnavailableError
	if _, err := n.Publish(Context(t), bridge.PublishRequest{Topic: "orders", Key: []byte("no schema")}); !errors.As(err, new(*bridge.SchemaError)) || errors.As(err, &later) {
		t.Errorf("%v", err)
	}
	if _, err := n.Publish(Context(t), bridge.PublishRequest{Topic: "orders", Key: []byte("odd")}); !errors.As(err, new(*bridge.SchemaMismatchError)) {
		t.Error(err)
	}
	f.Do(func() { f.Gone = true })
	if _, err := n.Publish(Context(t), bridge.PublishRequest{Topic: "orders", Key: []byte("o1")}); !errors.As(err, new(*bridge.UnavailableError)) {
		t.Error(err)
	}
}

// everyTopic selects all topics, as a regular expression may.
type everyTopic struct{}

func (everyTopic) ValuesWithSchema(string) bool { return true }

func (everyTopic) KeysWithSchema(string) bool { return true }

func (everyTopic) GoString() string { return "every topic" }

// Topics that a pattern selects have schemas as if they were named.
func TestSchemasByPattern(t *testing.T) {
	named := bridge.Config{SchemaTopics: map[string]bool{"orders": true}, SchemaKeys: map[string]bool{"orders": true}}
	all := bridge.Config{SchemaPatterns: everyTopic{}}
	for topic, want := range map[string][2]bool{"orders": {true, true}, "other": {false, true}} {
		for i, c := range []*bridge.Config{&named, &all} {
			if c.ValuesWithSchema(topic) != want[i] || c.KeysWithSchema(topic) != want[i] {
				t.Errorf("%s with %#v", topic, c.SchemaPatterns)
			}
		}
	}
	b := bridge.New(bridge.Config{Log: NoLog, SchemaPatterns: everyTopic{}, Encoder: Encoder{}})
	if _, ok := b.Replica().Encoder(Orders0, 0).(*replica.ValueEncoder); !ok {
		t.Error("the values are not decoded with their schemas")
	}
	if (&bridge.Config{}).Settings() == all.Settings() {
		t.Error("nodes with other settings copy from each other")
	}
}
