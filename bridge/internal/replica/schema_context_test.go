package replica_test

import (
	"context"
	"maps"
	"testing"
	"testing/synctest"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
)

func logSchema(n *Node, group bridge.GroupID, id uint32, text string) {
	n.Replica.Schemas().Apply(group, &ledger.SchemaOp{ID: bridge.NumberedSchema(id), Schema: bridge.Schema{Text: text}})
}

// Without the registry, old records get the schema in their own group's log. They used to get that
// of any group, where the number may be of another context.
func TestReplayWithoutRegistryKeepsItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, r, gone := NewKafka(), NewRaft(), NewSchemaRegistry()
		gone.Gone = true
		k.Write(Orders0, "", Written(1, "a"), Written(1, "b"), Written(1, "c"))
		n1, n2 := r.AddNode(t, k, "n1", WithSchemas(NewSchemaRegistry("A"))), r.AddNode(t, k, "n2", WithSchemas(gone))
		n1.TopicsChanged(TopicMap("orders", 1, 1))
		n2.TopicsChanged(TopicMap("orders", 1, 1))
		n1.TakeLead()
		want := []string{"A(a)@1,1", "A(b)@1,2", "A(c)@1,3"}
		n2.WantShown(Orders0, want...)
		for g := range bridge.GroupID(20) {
			logSchema(n2, 1+g, 1, "Other")
		}
		got := n2.StartReplay(0, 3)
		if err := <-got.Ended; err != nil || !got.Is(want) {
			t.Errorf("%q %v", got.Shown, err)
		}
	})
}

// contexts is a registry in which the topic invoices has a context of its own.
type contexts struct{ *SchemaRegistry }

func (c contexts) SchemaIn(ctx context.Context, subject string, id bridge.SchemaID) (bridge.Schema, error) {
	s, err := c.Schema(ctx, id)
	if subject == "invoices-value" {
		s.Text = "Invoice"
	}
	return s, err
}

// While the registry is down, an id that is new to a topic stays unknown, although another topic has it. That holds
// on each node, in a replay and after a Raft snapshot, whether or not the topics share a Raft group or a context.
func TestSchemaOfAnotherTopicDoesNotStandIn(t *testing.T) {
	for _, c := range []struct {
		other, schema string
		groups        int
	}{{"invoices", "Invoice", 1}, {"invoices", "Invoice", 8}, {"returns", "Order", 1}} {
		synctest.Test(t, func(t *testing.T) {
			k, r, f, gone := NewKafka(), NewRaft(), NewSchemaRegistry("Order"), NewSchemaRegistry()
			gone.Gone = true
			other, topics := bridge.TopicPartition{Topic: c.other}, TopicMap("orders", 1, 1)
			maps.Copy(topics, TopicMap(c.other, 1, 2))
			var groups []bridge.GroupID
			for g := range bridge.GroupID(c.groups) {
				groups = append(groups, g)
			}
			start := func(id bridge.NodeID, f *SchemaRegistry) *Node {
				n := r.AddNode(t, k, id, func(cfg *bridge.Config) {
					cfg.Schemas, cfg.SchemaTopics = contexts{f}, map[string]bool{"orders": true, c.other: true}
					cfg.Groups = c.groups
				})
				n.TopicsChanged(topics)
				return n
			}
			n, follower := start("n1", f), start("n2", gone)
			if isShared := n.Replica.GroupOf(other) == n.Replica.GroupOf(Orders0); isShared != (c.groups == 1) {
				t.Fatalf("with %d groups, the topics share one: %v", c.groups, isShared)
			}
			n.TakeLead(groups...)
			k.Write(other, "", Written(1, "a"))
			n.WantShown(other, c.schema+"(a)@1,1")

			f.Do(func() { f.Gone = true })
			k.Write(Orders0, "", Written(1, "b"))
			k.Write(other, "", Written(1, "c"))
			unknown := Written(1, "b") + "@1,1"
			for _, n := range []*Node{n, follower} {
				n.WantShown(Orders0, unknown)
				n.WantShownLast(other, c.schema+"(c)@1,2")
				got := n.StartReplay(0, 1)
				if err := <-got.Ended; err != nil || !got.Is([]string{unknown}) {
					t.Errorf("a replay gives %q, %v", got.Shown, err)
				}
			}

			f.Do(func() { f.Gone = false })
			Eventually(t, func() bool { return answers(n.Replica, 1) }, func() string { return "the registry is not asked again" })
			k.Write(Orders0, "", Written(1, "d"))
			follower.WantShown(Orders0, unknown, "Order(d)@1,2")
			if c.groups > 1 {
				return
			}

			// A coordinator that has never reached the registry knows from the Raft snapshot what was confirmed.
			fresh := r.HeldNode(t, k, "n3", func(cfg *bridge.Config) {
				cfg.Schemas, cfg.SchemaTopics = gone, map[string]bool{"orders": true, c.other: true}
			})
			fresh.TopicsChanged(topics)
			fresh.Join(n.TakeSnapshot())
			n.Depose()
			fresh.TakeLead()
			k.Write(Orders0, "", Written(1, "e"))
			fresh.WantShownLast(Orders0, "Order(e)@2,1")
		})
	}
}

// withOlderCoordinator returns a node whose coordinator proposes no markers. That coordinator proposes no schemas
// either, so the test applies them.
func withOlderCoordinator(t *testing.T, r *Raft, k *Kafka, opts ...Option) *Node {
	older, n := r.AddNode(t, k, "n1"), r.AddNode(t, k, "n2", opts...)
	older.TopicsChanged(TopicMap("orders", 1, 1))
	n.TopicsChanged(TopicMap("orders", 1, 1))
	older.TakeLead()
	return n
}

func goneRegistry() *SchemaRegistry {
	f := NewSchemaRegistry()
	f.Gone = true
	return f
}

// The log of an earlier release has no markers. A topic keeps the ids that it has used there, also on a node that
// copies its records from a cache, but an id that is new to it needs the registry.
func TestSchemaWithoutAMarker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, r := NewKafka(), NewRaft()
		n := withOlderCoordinator(t, r, k, WithSchemas(goneRegistry()))
		r.Followed = n.LocalCached
		logSchema(n, 0, 1, "A")
		logSchema(n, 0, 2, "Invoice")
		k.Write(Orders0, "", Written(1, "a"))
		n.WantNext(Orders0, 1)
		n.TakeLead()
		k.Write(Orders0, "", Written(2, "b"), Written(1, "c"))
		n.WantNext(Orders0, 3)
		want := []string{"A(a)@1,1", Written(2, "b") + "@2,1", "A(c)@2,2"}
		n.AddFollower("n3", WithSchemas(goneRegistry())).WantShown(Orders0, want...) // No frame has been made yet.
		n.WantShown(Orders0, want...)

		restarted := r.HeldNode(t, k, "n4", WithSchemas(goneRegistry()))
		restarted.Join(n.TakeSnapshot())
		got := restarted.StartReplay(0, 3)
		if err := <-got.Ended; err != nil || !got.Is(want) {
			t.Errorf("after a snapshot, a replay gives %q, %v", got.Shown, err)
		}
	})
}

// No coordinator has checked the records from before the first start, so the lack of a marker means nothing.
func TestSchemaOfAnotherTopicDoesNotStandInForOldRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := NewKafka()
		k.Write(Orders0, "", Written(1, "a"))
		n := NewRaft().AddNode(t, k, "n1", WithSchemas(goneRegistry()), func(c *bridge.Config) { c.Start = bridge.StartPolicy{} })
		n.TopicsChanged(TopicMap("orders", 1, 1))
		n.TakeLead()
		n.WantNext(Orders0, 1)
		logSchema(n, 0, 1, "Invoice")
		old := []bridge.Record{{Value: []byte(Written(1, "a"))}}
		got := n.Replica.Schemas().Decode(t.Context(), n.Replica.StartedPartition(Orders0), bridge.TopicID{}, old)
		if string(got[0].Value) != Written(1, "a") {
			t.Errorf("the record is decoded as %q", got[0].Value)
		}
	})
}

// A coordinator collects several partitions' records for one entry, but proposes each schema at once. So a record whose
// id no log had when it was checked may follow another topic's schema.
func TestSchemaOfAnotherTopicThatOvertakesARecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := NewKafka()
		n := withOlderCoordinator(t, NewRaft(), k, WithSchemas(NewSchemaRegistry("Invoice")))
		schemas, id := n.Replica.Schemas(), n.Replica.Decoder("invoices").Scoped(false, bridge.NumberedSchema(1))
		_, answered := schemas.Request(id)
		<-answered
		for _, op := range schemas.ToPropose(0, id) {
			schemas.Apply(0, op)
		}
		k.Write(Orders0, "", Written(1, "a"))
		n.WantShown(Orders0, Written(1, "a")+"@1,1")
	})
}

// A replay says whether it has lacked a schema, so that its records are not kept for readers that could decode them.
func TestReplayReportsAMissingSchema(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, f := NewKafka(), NewSchemaRegistry("A")
		f.Gone = true
		k.Write(Orders0, "", Written(1, "a"))
		n := NewRaft().AddNode(t, k, "n1", WithSchemas(f))
		n.TopicsChanged(TopicMap("orders", 1, 1))
		n.TakeLead()
		n.WantShown(Orders0, Written(1, "a")+"@1,1")
		wantReplayed := func(value string, lacksSchema bool) {
			t.Helper()
			err := n.Replay(Context(t), Orders0, 0, bridge.FetchOptions{}, func(run bridge.Replayed) error {
				if got := string(run.Records[0].Value); got != value || run.LacksSchema != lacksSchema {
					t.Errorf("got %q, and a schema is missing: %v; want %q and %v", got, run.LacksSchema, value, lacksSchema)
				}
				return bridge.ErrStop
			})
			if err != nil {
				t.Fatal(err)
			}
		}
		wantReplayed(Written(1, "a"), true)
		f.Do(func() { f.Gone = false })
		Eventually(t, func() bool { return answers(n.Replica, 1) }, func() string { return "the registry is not asked again" })
		wantReplayed("A(a)", false)
	})
}
