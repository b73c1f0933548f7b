package replica_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
)

// Every node shows the same, whether or not it can reach the registry: only the coordinator asks
// it, once for each schema.
func TestValuesWithSchemas(t *testing.T) {
	k, r, f, nobody := NewKafka(), NewRaft(), NewSchemaRegistry("A", "B", "broken"), NewSchemaRegistry()
	k.Write(Orders0, "", Written(1, "a"), "plain", Written(1, "odd"), Written(2, "b"), Written(3, "c"), Written(9, "d"), Written(1, "e"))
	n1, n2 := r.AddNode(t, k, "n1", WithSchemas(f)), r.AddNode(t, k, "n2", WithSchemas(nobody))
	for _, n := range []*Node{n1, n2} {
		n.TopicsChanged(TopicMap("orders", 1, 1))
	}
	n1.TakeLead()
	want := []string{"A(a)@1,1", "plain@1,2", Written(1, "odd") + "@1,3", "B(b)@1,4", Written(3, "c") + "@1,5", Written(9, "d") + "@1,6", "A(e)@1,7"}
	n1.WantShown(Orders0, want...)
	n2.WantShown(Orders0, want...)
	lacks := f.Questions(9)
	k.Write(Orders0, "", Written(9, "x"), Written(2, "y"))
	n2.WantShown(Orders0, append(slices.Clone(want), Written(9, "x")+"@1,8", "B(y)@1,9")...)
	if f.Questions(1) != 1 || f.Questions(2) != 1 || f.Questions(9) != lacks || len(nobody.Asked) != 0 {
		t.Errorf("requests to the registries: %v and %v", f.Asked, nobody.Asked)
	}

	// Replays from Kafka show the same, and so does a node that has the schemas only from a
	// snapshot.
	got := n2.StartReplay(0, 9)
	if err := <-got.Ended; err != nil || !got.Is(append(slices.Clone(want), Written(9, "x")+"@1,8", "B(y)@1,9")) {
		t.Errorf("%q %v", got.Shown, err)
	}
	fresh := r.HeldNode(t, k, "n3", WithSchemas(nobody))
	fresh.Join(n1.TakeSnapshot())
	fresh.WantShown(Orders0, append(slices.Clone(want), Written(9, "x")+"@1,8", "B(y)@1,9")...)
}

// A registry that is unreachable or slow delays a partition by two seconds, once, and other
// partitions not at all. When it answers again new records are decoded.
func TestRegistryThatDoesNotAnswer(t *testing.T) {
	for _, slow := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			t.Logf("slow %v", slow)
			k, r, f := NewKafka(), NewRaft(), NewSchemaRegistry("A", "B", "C")
			f.Gone, f.Slow = !slow, slow
			n := r.AddNode(t, k, "n1", WithSchemas(f))
			n.TopicsChanged(TopicMap("orders", 2, 1))
			n.TakeLead()
			other := bridge.TopicPartition{Topic: "orders", Partition: 1}
			k.Write(Orders0, "", Written(1, "a"))
			k.Write(other, "", "b")
			n.WantShown(other, "b@1,1")
			n.WantShown(Orders0, Written(1, "a")+"@1,1")
			k.Write(Orders0, "", Written(2, "c"))
			n.WantShown(Orders0, Written(1, "a")+"@1,1", Written(2, "c")+"@1,2")
			f.Do(func() { f.Gone, f.Slow = false, false })
			if slow { // the request has not ended yet
				return
			}
			k.Write(Orders0, "", Written(3, "d"))
			n.WantNext(Orders0, 3) // decoded or not: that depends on when the registry last failed to answer
			Eventually(t, func() bool { return f.Questions(3) == 1 }, func() string { return "there was no request to the registry" })
			k.Write(Orders0, "", Written(3, "e"))
			n.WantShownLast(Orders0, "C(e)@1,4")
		})
	}
}

func TestSchemaNamedByGUID(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	n := r.AddNode(t, k, "n1", WithSchemas(NewSchemaRegistry("A")))
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	k.Write(Orders0, "", "\x01\xcc"+strings.Repeat("\x00", 14)+"\x01a")
	n.WantShown(Orders0, "A(a)@1,1")
}

func TestSchemaSetIsBounded(t *testing.T) {
	b := bridge.New(bridge.Config{Log: NoLog, Now: time.Now})
	text := strings.Repeat("x", bridge.MaxSchema)
	for i := range uint32(replica.MaxSchemaBytes/bridge.MaxSchema + 3) {
		b.Replica().Schemas().Apply(1, &ledger.SchemaOp{ID: bridge.NumberedSchema(i), Schema: bridge.Schema{Text: text}})
	}
	if n := len(b.Replica().Schemas().List(1)); n != replica.MaxSchemaBytes/bridge.MaxSchema {
		t.Errorf("%d schemas are kept", n)
	}
	for i := range uint32(replica.MaxSchemas + 3) {
		b.Replica().Schemas().Apply(2, &ledger.SchemaOp{ID: bridge.NumberedSchema(i)})
	}
	if n := len(b.Replica().Schemas().List(2)); n != replica.MaxSchemas {
		t.Errorf("%d schemas are kept", n)
	}
	// With random bytes as schema ids the registry is asked for some of them, and the stored
	// answers stay limited.
	for i := range uint32(3 * replica.MaxSchemaAnswers) {
		if _, coming := b.Replica().Schemas().Request(bridge.NumberedSchema(i)); coming != nil {
			<-b.Replica().Schemas().Requests()
			b.Replica().Schemas().Answered(bridge.NumberedSchema(i), bridge.Schema{}, bridge.ErrNoSchema)
		}
	}
	if n := b.Replica().Schemas().Answers(); n > replica.MaxSchemaAnswers {
		t.Errorf("%d answers are kept", n)
	}
}

// The registry failed to answer once, hours ago. The first record with a new schema is still
// decoded.
func TestRegistryThatIsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, r, f := NewKafka(), NewRaft(), NewSchemaRegistry("A", "B")
		f.Gone = true
		n, n2 := r.AddNode(t, k, "n1", WithSchemas(f)), r.AddNode(t, k, "n2", WithSchemas(f))
		n.TopicsChanged(TopicMap("orders", 2, 1))
		n2.TopicsChanged(TopicMap("orders", 2, 1))
		n.TakeLead()
		k.Write(Orders0, "", Written(1, "a"))
		n.WantShown(Orders0, Written(1, "a")+"@1,1")
		Eventually(t, n.Replica.Schemas().IsUnreachable, func() string { return "the registry does not count as unreachable" })
		f.Do(func() { f.Gone = false })
		// No record arrives. The request is still repeated, and its answer shows that the registry
		// works again.
		Eventually(t, func() bool { return answers(n.Replica, 1) }, func() string { return "the registry is not asked again" })
		other := bridge.TopicPartition{Topic: "orders", Partition: 1}
		k.Write(other, "", Written(2, "b"))
		n.WantShown(other, "B(b)@1,1")
		k.Write(Orders0, "", Written(1, "c"))
		n.WantShown(Orders0, Written(1, "a")+"@1,1", "A(c)@1,2")
		// No client has read from the other node yet. It shows the same.
		n2.WantShown(Orders0, Written(1, "a")+"@1,1", "A(c)@1,2")
	})
}

func answers(r *replica.Replica, id uint32) bool {
	return r.Schemas().Knows(r.Decoder("orders").Scoped(false, bridge.NumberedSchema(id)))
}

// If a registry fails for a moment, as when it is restarted behind a proxy, all records are still
// decoded.
func TestRegistryThatFailsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, r, f := NewKafka(), NewRaft(), NewSchemaRegistry("A")
		f.Fails = 2
		n := r.AddNode(t, k, "n1", WithSchemas(f))
		n.TopicsChanged(TopicMap("orders", 1, 1))
		n.TakeLead()
		k.Write(Orders0, "", Written(1, "a"))
		n.WantShown(Orders0, "A(a)@1,1")
	})
}

// One instance of a registry may lack a schema for a moment that another instance has just stored.
func TestSchemaThatARegistryLacksAtFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, r, f := NewKafka(), NewRaft(), NewSchemaRegistry()
		n := r.AddNode(t, k, "n1", WithSchemas(f))
		n.TopicsChanged(TopicMap("orders", 1, 1))
		n.TakeLead()
		k.Write(Orders0, "", Written(1, "a"))
		const perAttempt = 2 // The last attempt asks with the subject, and then without it.
		Eventually(t, func() bool { return f.Questions(1) == 1 }, func() string { return "there was no request to the registry" })
		time.Sleep(50 * time.Millisecond)
		f.Do(func() { f.By[1] = "A" })
		n.WantShown(Orders0, "A(a)@1,1")

		// A schema that it never had delays records only once.
		k.Write(Orders0, "", Written(2, "b"))
		n.WantNext(Orders0, 2)
		before := f.Questions(2)
		time.Sleep(replica.SchemaFailureTTL)
		k.Write(Orders0, "", Written(2, "c"))
		n.WantNext(Orders0, 3)
		if more := f.Questions(2) - before; more != perAttempt {
			t.Errorf("%d more requests to the registry", more)
		}
	})
}

// The registry's answer that it lacks a schema arrives late, when it has the schema already. That
// answer used to count, and values were not decoded for ten seconds.
func TestLateAnswerThatASchemaIsMissing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, r, f := NewKafka(), NewRaft(), NewSchemaRegistry()
		f.Takes = 300 * time.Millisecond
		n := r.AddNode(t, k, "n1", WithSchemas(f))
		n.TopicsChanged(TopicMap("orders", 1, 1))
		n.TakeLead()
		k.Write(Orders0, "", Written(1, "a"))
		Eventually(t, func() bool { return f.Questions(1) == 2 }, func() string { return "there was no second request to the registry" })
		f.Do(func() { f.By[1] = "A" })
		n.WantShown(Orders0, "A(a)@1,1")
	})
}

// If the proposal of a schema fails, as while leadership is transferred, it is proposed again with
// its records.
func TestSchemaIsProposedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, r, f := NewKafka(), NewRaft(), NewSchemaRegistry("A")
		n := r.AddNode(t, k, "n1", WithSchemas(f))
		n.TopicsChanged(TopicMap("orders", 1, 1))
		n.TakeLead()
		n.WantNext(Orders0, 0)
		over := time.Now().Add(time.Second)
		r.Locked(func() {
			r.Refuse = func(bridge.GroupID, []ledger.Op) (fail, commit bool) { return time.Now().Before(over), false }
		})
		k.Write(Orders0, "", Written(1, "a"))
		n.WantShown(Orders0, "A(a)@1,1")
	})
}

// A partition waits for each new schema, even if several come soon after each other.
func TestNewSchemasOneAfterTheOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, r, f := NewKafka(), NewRaft(), NewSchemaRegistry("A", "B", "C")
		f.Takes = 20 * time.Millisecond
		n := r.AddNode(t, k, "n1", WithSchemas(f))
		n.TopicsChanged(TopicMap("orders", 1, 1))
		n.TakeLead()
		k.Write(Orders0, "", Written(1, "a"))
		n.WantShown(Orders0, "A(a)@1,1")
		time.Sleep(replica.SchemaTimeout)
		k.Write(Orders0, "", Written(2, "b"))
		n.WantShown(Orders0, "A(a)@1,1", "B(b)@1,2")
		k.Write(Orders0, "", Written(3, "c"))
		n.WantShown(Orders0, "A(a)@1,1", "B(b)@1,2", "C(c)@1,3")
	})
}

// A request may have timed out while the node was suspended, so the registry is asked at least twice.
func TestSuspendedNodeAsksTheRegistryAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const still = 10 * time.Second
		f := NewSchemaRegistry("A")
		b := bridge.New(bridge.Config{Log: NoLog, Now: time.Now, Replicator: Replicator{Raft: NewRaft(), Node: "n1"}, Schemas: f, SchemaTopics: map[string]bool{"orders": true}})
		f.Takes, f.Fails = still, 1
		if s, err := b.Replica().Schemas().Fetch(t.Context(), bridge.NumberedSchema(1)); s.Text != "A" {
			t.Errorf("%+v %v", s, err)
		}
		f.Gone = true
		if _, err := b.Replica().Schemas().Fetch(t.Context(), bridge.NumberedSchema(1)); err == nil || f.Questions(1) != 4 {
			t.Errorf("%d requests to the registry, %v", f.Questions(1), err)
		}
	})
}

// The schemas of one group serve the other groups too, without the registry.
func TestSchemaOfAnotherGroup(t *testing.T) {
	k, r, f := NewKafka(), NewRaft(), NewSchemaRegistry("A")
	n := r.AddNode(t, k, "n1", WithSchemas(f), func(c *bridge.Config) { c.Groups = 2 })
	n.TopicsChanged(TopicMap("orders", 2, 1))
	n.TakeLead(0, 1)
	k.Write(Orders0, "", Written(1, "a"))
	n.WantShown(Orders0, "A(a)@1,1")
	other := bridge.TopicPartition{Topic: "orders", Partition: 1}
	n.WantNext(other, 0) // started in this term
	fresh := r.HeldNode(t, k, "n2", WithSchemas(NewSchemaRegistry()), func(c *bridge.Config) { c.Groups = 2 })
	for _, g := range []bridge.GroupID{0, 1} {
		r.Hold(g, "n2", false)
	}
	fresh.TopicsChanged(TopicMap("orders", 2, 1))
	fresh.TakeLead(0, 1)
	k.Write(other, "", Written(1, "b"))
	fresh.WantShown(other, "A(b)@2,1")
}

// If a group has no room for a schema, the schema is not proposed again with each record that needs
// it.
func TestFullGroupGetsNoMoreSchemas(t *testing.T) {
	k, r, f := NewKafka(), NewRaft(), NewSchemaRegistry("A")
	n := r.AddNode(t, k, "n1", WithSchemas(f))
	n.TopicsChanged(TopicMap("orders", 1, 1))
	for i := range uint32(replica.MaxSchemas) {
		n.Replica.Schemas().Apply(0, &ledger.SchemaOp{ID: bridge.NumberedSchema(100 + i)})
	}
	n.TakeLead()
	k.Write(Orders0, "", Written(1, "a"))
	n.WantShown(Orders0, Written(1, "a")+"@1,1")
	before := len(r.Entries(0))
	for i := range bridge.Offset(5) {
		k.Write(Orders0, "", Written(1, "b"))
		n.WantNext(Orders0, i+2)
	}
	if more := len(r.Entries(0)) - before; more != 5 {
		t.Errorf("%d entries for 5 records", more)
	}
}

// A node that has stored the maximum number of answers still asks for new schemas.
func TestAnswersMakeRoom(t *testing.T) {
	b := bridge.New(bridge.Config{Log: NoLog, Now: time.Now})
	for i := range uint32(2 * replica.MaxSchemaAnswers) {
		if _, coming := b.Replica().Schemas().Request(bridge.NumberedSchema(i)); coming == nil {
			t.Fatalf("schema %d is not requested", i)
		}
		<-b.Replica().Schemas().Requests()
		b.Replica().Schemas().Answered(bridge.NumberedSchema(i), bridge.Schema{Text: "x"}, nil)
	}
	if n := b.Replica().Schemas().Answers(); n > replica.MaxSchemaAnswers {
		t.Errorf("%d answers are kept", n)
	}
}

// Many large schemas that are new at the same time fit into the log.
func TestManyLargeSchemasAtOnce(t *testing.T) {
	var texts, values, want []string
	for i := range bridge.MaxEntry/bridge.MaxSchema + 2 {
		texts = append(texts, strings.Repeat("x", bridge.MaxSchema-100))
		values = append(values, Written(uint32(i+1), "a"))
		want = append(want, fmt.Sprintf("x@1,%d", i+1))
	}
	k, r, f := NewKafka(), NewRaft(), NewSchemaRegistry(texts...)
	f.Short = true
	k.Write(Orders0, "", values...)
	n := r.AddNode(t, k, "n1", WithSchemas(f))
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	n.WantShown(Orders0, want...)
	for _, size := range r.Entries(0) {
		if size > bridge.MaxEntry {
			t.Errorf("an entry of %d bytes", size)
		}
	}
}

// Only few frames with schemas are made in one go. Decoding a value may take 30 µs, and other
// clients wait meanwhile.
func TestFewValuesAreDecodedAtOnce(t *testing.T) {
	k, r, f := NewKafka(), NewRaft(), NewSchemaRegistry("A")
	n := r.AddNode(t, k, "n1", WithSchemas(f))
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	for range 10 * replica.MaxUndecoded {
		k.Write(Orders0, "", Written(1, "a"))
	}
	n.WantNext(Orders0, 10*replica.MaxUndecoded)
	log, _ := n.Replica.Cfg().Cache.Lookup("orders", 0)
	if c := log.ReadAll(log.Bounds().Start, 1<<20); !c.Made || c.Count() > replica.MaxUndecoded {
		t.Errorf("the read has %d records, and frames were made: %v", c.Count(), c.Made)
	}
}
