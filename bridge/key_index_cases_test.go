package bridge_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

func withKeyIndex(t *testing.T) Option { return withKeyIndexIn(t.TempDir()) }

func withKeyIndexIn(dir string) Option {
	return func(c *bridge.Config) { c.KeyIndexDir, c.MaxSince = dir, 100*365*24*time.Hour }
}

func startAtTheEnd(c *bridge.Config) { c.Start = bridge.StartPolicy{} }

// leadOrders makes the first node the coordinator of the orders, and waits until all have read them.
func leadOrders(nodes ...*Node) {
	for _, n := range nodes {
		n.TopicsChanged(TopicMap("orders", 1, 1))
	}
	nodes[0].TakeLead()
	settle()
}

// candidatesOf empties the cache of the orders, and returns the answer for a reader of a key from an offset on. An
// earlier question has given the backfill its chance.
func candidatesOf(t *testing.T, n *Node, key string, from bridge.Offset) port.Candidates {
	return candidatesIn(t, n, Orders0, key, from)
}

func candidatesIn(t *testing.T, n *Node, tp bridge.TopicPartition, key string, from bridge.Offset) (c port.Candidates) {
	emptyCache(n, tp)
	for range 2 {
		time.Sleep(time.Minute)
		c = n.Candidates(Context(t), tp, []byte(key), false, ledgerOf(n, tp).BeforeAny(from), from)
	}
	return c
}

func emptyCache(n *Node, tp bridge.TopicPartition) {
	p := n.Replica.StartedPartition(tp)
	p.View(func(l *ledger.Ledger) { p.Log.Reset(l.Head()) })
}

func lists(c port.Candidates, offset bridge.Offset) bool {
	return c.Coverage == port.Sparse && slices.ContainsFunc(c.List, func(c port.Candidate) bool { return c.Offset == offset })
}

// The Raft log has the records as their coordinator saw them. Without the setting, it has left the ids in the headers.
func TestKeyIndexAfterSchemasWereTurnedOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, r, f := NewKafka(), NewRaft(), NewSchemaRegistry(`"42"`)
		f.Plain = true
		k.Do(func() {
			header := bridge.Header{Key: "__key_schema_id", Value: []byte(Written(1, ""))}
			k.Part(Orders0).Append(bridge.Record{Key: []byte("encoded"), Value: []byte("v"), Headers: []bridge.Header{header}})
		})
		old, changed := r.AddNode(t, k, "n1"), r.AddNode(t, k, "n2", WithSchemaKeys(f), withKeyIndex(t))
		leadOrders(old, changed)
		if c := candidatesOf(t, changed, "42", 0); !lists(c, 0) {
			t.Errorf("a scan finds the key 42 at offset 0, but the index says %+v", c)
		}
	})
}

// With the setting, the coordinator has moved the ids into the keys and values, where a replay without it has none.
func TestKeyIndexAfterSchemasWereTurnedOff(t *testing.T) {
	mapped := bridge.TopicPartition{Topic: "by-room"}
	for _, c := range []struct {
		header, template string
		with             func(*SchemaRegistry) Option
		tp               bridge.TopicPartition
		key              string
	}{
		{"__key_schema_id", "${room}", WithSchemaKeys, Orders0, "m1"},
		{"__key_schema_id", "${key}/x", WithSchemaKeys, mapped, "m1/x"},
		{"__value_schema_id", "${room}", WithSchemas, mapped, "lobby"},
	} {
		synctest.Test(t, func(t *testing.T) {
			k, r, rooms := NewKafka(), NewRaft(), WithMapping(t, "by-room=orders:"+c.template)
			k.Do(func() {
				header := bridge.Header{Key: c.header, Value: []byte(Written(1, ""))}
				k.Part(Orders0).Append(bridge.Record{Key: []byte("m1"), Value: []byte(`{"room":"lobby"}`), Headers: []bridge.Header{header}})
			})
			old := r.AddNode(t, k, "n1", c.with(NewSchemaRegistry("any")), rooms)
			changed := r.AddNode(t, k, "n2", rooms, withKeyIndex(t))
			leadOrders(old, changed)
			if found := candidatesIn(t, changed, c.tp, c.key, 0); !lists(found, 0) {
				t.Errorf("%s: a scan finds the key %s at offset 0, but the index says %+v", c.header, c.key, found)
			}
		})
	}
}

// withFormats names formats of keys and values, which leave the records as they are.
func withFormats(keys, values string) Option {
	f := &port.RecordFormat{Name: keys + "=" + values, KeyName: keys, Key: port.Decoded, Value: port.Decoded}
	f.Convert = func(_ port.TopicID, r port.Record, _ func(port.SchemaID, bool) port.ValueReader) (port.Record, error) {
		return r, nil
	}
	return func(c *bridge.Config) { c.Formats = func(string) *port.RecordFormat { return f } }
}

// Nodes of neighbouring releases compare this text. An edge of another revision may give a record another key.
func TestKeyIndexComparesTheIdentityOfAnEdge(t *testing.T) {
	for name, format := range map[string]Option{"": func(*bridge.Config) {}, "k=v": withFormats("k", "v")} {
		synctest.Test(t, func(t *testing.T) {
			k, r, tp := NewKafka(), NewRaft(), bridge.TopicPartition{Topic: "by-room"}
			k.Write(Orders0, "m1", `{"room":"lobby"}`)
			n := r.AddNode(t, k, "n1", format, WithMapping(t, "by-room=orders:${room}"), withKeyIndex(t))
			leadOrders(n)
			l, m := ledgerOf(n, tp), n.Replica.Mapping("by-room")
			epoch := fmt.Sprintf("{%v %v %d 0}", l.Topic(), l.Failover(), l.Head().Epoch)
			identity := fmt.Appendf(nil, `1 "by-room" 0 %s false false %q "orders" %v %v`, epoch, name, m.Fingerprint(), m.Revision())
			for _, want := range []port.Coverage{port.NotCovered, port.Sparse} {
				found, err := n.LocalKeyOffsets(Context(t), port.OffsetQuery{TP: tp, Key: []byte("other"), To: 1, Identity: identity})
				if err != nil || found.Coverage != want {
					t.Errorf("%s: %+v, %v", identity, found, err)
				}
				identity[0] = '0' + byte(port.CurrentRevision)
			}
		})
	}
}

// A new field in a schema of values must not cost a backfill of a topic whose keys stay the same.
func TestWhichChangesKeepTheKeyIndex(t *testing.T) {
	for _, c := range []struct {
		keys, values, template string
		want                   []string
	}{
		{"k1", "v1", "${room}", []string{"orders", "by-room"}},
		{"k1", "v2", "${room}", []string{"orders"}},
		{"k1", "v1", "${room}/x", []string{"orders"}},
		{"k2", "v1", "${room}", nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			k, r, index := NewKafka(), NewRaft(), withKeyIndexIn(t.TempDir())
			r.Counts = false
			k.Write(Orders0, "m1", `{"room":"lobby"}`)
			leader, before := r.AddNode(t, k, "n1"), r.AddNode(t, k, "n2", withFormats("k1", "v1"), WithMapping(t, "by-room=orders:${room}"), index)
			leadOrders(leader, before)
			before.Stop()
			after := r.HeldNode(t, k, "n2", withFormats(c.keys, c.values), WithMapping(t, "by-room=orders:"+c.template), index)
			after.TopicsChanged(TopicMap("orders", 1, 1))
			r.Join(t, after, leader)
			settle()
			var kept []string
			for _, topic := range []string{"orders", "by-room"} {
				tp := bridge.TopicPartition{Topic: topic}
				emptyCache(after, tp)
				if after.Candidates(Context(t), tp, []byte("m1"), false, ledgerOf(after, tp).BeforeAny(0), 0).Coverage == port.Sparse {
					kept = append(kept, topic)
				}
			}
			if !slices.Equal(kept, c.want) {
				t.Errorf("%+v: the index has kept %q", c, kept)
			}
		})
	}
}

// A larger index would not find the records from before the first start, unless MaxSince allows them.
func TestShortfallCountsOnlyServedRecords(t *testing.T) {
	for maxSince, want := range map[time.Duration][2]int64{0: {1, 2}, 36 * time.Hour: {3, 6}, 72 * time.Hour: {10, 16}} {
		synctest.Test(t, func(t *testing.T) {
			const limit = 40_000
			k, r := NewKafka(), NewRaft()
			write := func(n int) {
				k.Do(func() {
					for p := k.Part(Orders0); n > 0; n-- {
						p.Append(bridge.Record{Key: fmt.Append(nil, time.Now().Unix(), n), Timestamp: time.Now().UnixMilli()})
					}
				})
			}
			write(20_000)
			time.Sleep(24 * time.Hour)
			write(8000)
			time.Sleep(24 * time.Hour)
			n := r.AddNode(t, k, "n1", startAtTheEnd, withKeyIndex(t), func(c *bridge.Config) {
				c.MaxSince, c.KeyIndexBytes, c.KeyIndexFileEntries = maxSince, limit, 100
			})
			leadOrders(n)
			for range 30 {
				write(100)
				time.Sleep(2 * time.Second)
			}
			time.Sleep(6 * time.Minute)
			s := n.KeyIndexStatus().Shortfalls
			if len(s) != 1 || s[0].NeededLimit < want[0]*limit || s[0].NeededLimit > want[1]*limit {
				t.Errorf("with MaxSince %v, the shortfalls are %+v, want %d to %d times the limit", maxSince, s, want[0], want[1])
			}
		})
	}
}

// A voter that has just restarted may be behind its edges. If it said that it has no index, their clients would stop
// scrolling back for good.
func TestAVoterThatIsBehindWillCoverTheRange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, r := NewKafka(), NewRaft()
		k.Write(Orders0, "a", "v")
		n := r.AddNode(t, k, "n1", withKeyIndex(t))
		ask := func(when string) {
			found, err := n.LocalKeyOffsets(Context(t), port.OffsetQuery{TP: Orders0, Key: []byte("a"), To: 5, Newest: 1})
			if err != nil || found.Coverage != port.NotCovered || !found.IsBackfilling {
				t.Errorf("%s: %+v, %v", when, found, err)
			}
		}
		settle()
		ask("before the partition has started")
		leadOrders(n)
		ask("before the last records")
	})
}
