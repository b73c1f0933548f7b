package state_test

import (
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/state"
)

// Readers never get the duplicate of a publish. But Kafka's log compaction keeps the duplicate and removes the
// original, so the indexes must point to the duplicate.
func TestDuplicatePublishIsIndexed(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		n := s.start("", "", nil)
		new(app).mine("anna").want(n, viaResync, "")
		publish := MidRecord(0, "anna", "m1")
		publish.Value = []byte(`{"c":"anna"}`)
		for range 2 {
			s.k.Do(func() { s.k.Part(Orders0).Append(publish) })
			time.Sleep(time.Second)
		}
		if shown := n.Shown(bridge.TopicPartition{Topic: "mine"}); len(shown) != 1 {
			t.Fatalf("readers got %q, want one record", shown)
		}
		s.compact()
		(&app{topic: "orders"}).want(n, viaResync, "k")
		new(app).mine("anna").want(n, viaResync, "anna/k")
	})
}

// A batch may end with an offset that has no record, such as a transaction marker.
func TestStateEndsWhereTheBatchEnds(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		n := s.start("", "", nil)
		new(app).mine("anna").want(n, viaResync, "")
		s.k.Do(func() {
			p := s.k.Part(Orders0)
			p.Append(bridge.Record{Key: []byte("1"), Value: []byte(`{"c":"anna"}`)})
			p.End++
		})
		n.WantNext(Orders0, 2)
		if _, head := n.StateOf(t, bridge.StateQuery{TP: Orders0, Prefix: true}); head != n.Head() {
			t.Errorf("the state ends at %v, and the ledger at %v", head, n.Head())
		}
	})
}

// The indexes and the disk store skip an unreadable record together with the ledger, and neither fetches it from Kafka.
func TestStateMovesPastAnUnreadableRecord(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		kafka := &blockingReplayer{Replayer: s.k, tp: Orders0}
		n := s.start(t.TempDir(), "", nil, func(c *bridge.Config) { c.Replayer = kafka })
		ben := new(app).mine("ben")
		ben.want(n, viaResync, "ben/3")
		defer kafka.hold()()

		s.k.Damage(Orders0, 2, true)
		s.order(0, "4", "ben")
		time.Sleep(state.SkippedCheckInterval - time.Minute)
		n.WantNext(Orders0, 3)
		if _, head := n.StateOf(t, bridge.StateQuery{TP: Orders0, Prefix: true}); head != n.Head() {
			t.Errorf("the state ends at %v, and the ledger at %v", head, n.Head())
		}
		if kafka.held.Load() > 0 {
			t.Error("the node has asked Kafka for the record")
		}
		s.order(0, "5", "ben")
		ben.want(n, viaResume, "ben/3 ben/5")
	})
}

// After a ledger jumps, the next batch may arrive before the runner has reacted. It must not reach the index or the
// recent batches of the old log.
func TestJumpDetachesAtOnce(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		n := s.start(t.TempDir(), "", nil)
		new(app).mine("anna").want(n, viaResync, "")
		time.Sleep(time.Second)
		s.order(0, "1", "anna")

		p := n.Replica.StartedPartition(Orders0)
		locked := p.Lock()
		defer locked.Unlock()
		if serviceOf(n).RecentBytes() == 0 {
			t.Fatal("there is no recent batch before the jump")
		}
		p.Tap().Jumped()
		if serviceOf(n).RecentBytes() != 0 {
			t.Error("the recent batches are still there")
		}
		if indexing := p.Tap().Begin(locked.Ledger(), 1, nil, nil); indexing {
			t.Error("the index still gets records")
		}
		p.Tap().End()
	})
}

// Two nodes each buffer ten megabytes of recent batches: one for its writer, and the other for its build. Only the
// first may pause its applier.
func TestApplierPausesOnlyForTheWriter(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		goOn := make(chan struct{})
		defer close(goOn)
		writing := s.start(t.TempDir(), "", nil, withCache(8<<20), onQuotaWarning(sync.OnceFunc(func() { <-goOn })))
		new(app).mine("ben").want(writing, viaResync, "ben/3")
		s.publishAsEve(300) // The writer logs a quota warning for these, and blocks in the hook.

		kafka := &blockingReplayer{Replayer: s.k, tp: Orders0}
		defer kafka.hold()()
		building := s.start("", "", nil, withCache(8<<20), func(c *bridge.Config) { c.Replayer = kafka })
		time.Sleep(time.Second)
		s.publishAsEve(1000)

		pauseOf := func(n *shopNode) (pause time.Duration) {
			p := n.Replica.StartedPartition(Orders0)
			p.View(func(*ledger.Ledger) { pause = p.Tap().Pause(time.Millisecond) })
			return pause
		}
		if pauseOf(writing) == 0 {
			t.Error("the applier does not pause for the writer")
		}
		if pause := pauseOf(building); pause != 0 {
			t.Errorf("the applier pauses for %v during the build", pause)
		}
	})
}
