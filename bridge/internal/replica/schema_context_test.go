package replica_test

import (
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

// Without the registry, a group takes a schema from the other groups, unless they differ about it.
// The registry's answer corrects that.
func TestSchemaOfOtherGroupsWithoutRegistry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, r, f := NewKafka(), NewRaft(), NewSchemaRegistry("Right")
		f.Gone = true
		n := r.AddNode(t, k, "n1", WithSchemas(f))
		n.TopicsChanged(TopicMap("orders", 1, 1))
		logSchema(n, 1, 1, "A")
		logSchema(n, 2, 1, "A")
		logSchema(n, 1, 2, "B")
		logSchema(n, 2, 2, "Other")
		n.TakeLead()
		k.Write(Orders0, "", Written(1, "a"), Written(2, "b"))
		n.WantShown(Orders0, "A(a)@1,1", Written(2, "b")+"@1,2")

		f.Do(func() { f.Gone = false })
		schemas := n.Replica.Schemas()
		scoped := n.Replica.Decoder("orders").Scoped(false, bridge.NumberedSchema(1))
		Eventually(t, func() bool { return schemas.Knows(scoped) }, func() string { return "the registry is not asked again" })
		k.Write(Orders0, "", Written(1, "c"))
		n.WantShownLast(Orders0, "Right(c)@1,3")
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
			err := n.Replay(Context(t), Orders0, 0, 0, nil, func(run bridge.Replayed) error {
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
