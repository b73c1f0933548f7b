package dedup_test

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

func withCluster(t *testing.T, f func(t *testing.T, w *cluster)) {
	simnet.Bubble(t, func(t *testing.T) { f(t, newCluster(t, false)) })
}

// One publish was written and one was lost. Both are retried after their ids have left the deduplication
// window, and after the event that each case describes.
func TestRetryOutsideTheDeduplicationWindow(t *testing.T) {
	hasKey := func(key string) func(bridge.Record) bool {
		return func(r bridge.Record) bool { return string(r.Key) == key }
	}
	for name, tc := range map[string]struct {
		then          func(w *cluster)
		written, lost string
	}{
		"at once":                {func(*cluster) {}, "duplicate", "written"},
		"a week later":           {func(w *cluster) { w.advance(7 * 24 * time.Hour); w.publishOthers(many) }, "duplicate", "written"},
		"another coordinator":    {func(w *cluster) { w.nodes[1].TakeLead() }, "duplicate", "written"},
		"a node from a snapshot": {(*cluster).join, "duplicate", "written"},
		"more partitions":        {func(w *cluster) { w.partitions = 5; w.announce(); w.waitConsumed() }, "duplicate", "written"},
		"only for publishing":    {func(w *cluster) { w.exposed = false; w.announce() }, "duplicate", "written"},
		"attempts at an older node": {func(w *cluster) {
			for _, l := range w.outbox {
				l.Tried = &port.Attempts{}
			}
		}, "duplicate", "written"},
		"retention of older records": {func(w *cluster) { w.Evict(Orders0, 5) }, "duplicate", "written"},
		"retention":                  {func(w *cluster) { w.Evict(Orders0, 20) }, "uncertain", "uncertain"},
		"holes of transactions":      {func(w *cluster) { w.remove(hasKey("other/12")); w.Write(Orders0, "lost", "new") }, "duplicate", "written"},
		"compaction of other keys":   {func(w *cluster) { w.compacted.Store(true); w.remove(hasKey("other/12")) }, "duplicate", "written"},
		"compaction of the record": {func(w *cluster) {
			w.compacted.Store(true)
			w.remove(hasKey("written"))
			w.Write(Orders0, "written", "newer")
		}, "uncertain", "written"},
		"compaction of its deletion": {func(w *cluster) {
			w.compacted.Store(true)
			w.remove(hasKey("written"))
			w.advance(25 * time.Hour)
		}, "uncertain", "uncertain"},
		"a damaged record": {func(w *cluster) { w.Damage(Orders0, 10, true) }, "uncertain", "uncertain"},
		"no right to read": {func(w *cluster) { w.forbidden.Store(true) }, "uncertain", "uncertain"},
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, w *cluster) {
				w.publishOthers(10)
				w.advance(time.Hour)
				written, lost := w.newPublish("written"), w.newPublish("lost")
				w.attemptWithoutAck(written, true, 0)
				w.attemptWithoutAck(lost, false, 0)
				w.publishOthers(many)
				tc.then(w)
				w.want(written, tc.written, 1)
				w.want(lost, tc.lost, map[string]int{"written": 1}[tc.lost])
			})
		})
	}
}

// A search reads only the minutes around the attempt, however much was written later, and next to nothing if
// the ledger's window covers the attempt.
func TestSearchReadsLittle(t *testing.T) {
	withCluster(t, func(t *testing.T, w *cluster) {
		old := w.newPublish("old")
		w.attemptWithoutAck(old, false, 0)
		w.publishOthers(30)
		w.advance(10 * time.Minute)
		w.publishOthers(3 * many)
		w.advance(10 * time.Minute)
		recent := w.newPublish("recent")
		w.attemptWithoutAck(recent, false, 0)
		w.publishOthers(500)
		for l, most := range map[*outboxEntry]int64{old: 12, recent: 1} {
			before := w.fetches.Load()
			if w.want(l, "written", 1); w.fetches.Load()-before > most {
				t.Errorf("%s: %d fetches", l.Key, w.fetches.Load()-before)
			}
		}
	})
}

func TestLongSearchContinuesWithTheNextRequest(t *testing.T) {
	withCluster(t, func(t *testing.T, w *cluster) {
		w.publishOthers(100)
		l := w.newPublish("k")
		w.attemptWithoutAck(l, true, 0)
		w.publishOthers(many)
		w.Do(func() { w.Slow = 400 * time.Millisecond })
		if _, err := w.nodes[1].Publish(t.Context(), l.PublishRequest); !errors.As(err, new(*port.SearchingError)) {
			t.Fatal(err)
		}
		w.want(l, "duplicate", 1)
	})
}

func TestReadQuotas(t *testing.T) {
	withCluster(t, func(t *testing.T, w *cluster) {
		first, second, other := w.newPublish("a"), w.newPublish("b"), w.newPublish("c")
		other.User = "somebody else"
		w.attemptWithoutAck(other, true, 0)
		w.attemptWithoutAck(second, true, 0)
		w.attemptWithoutAck(first, false, 0)
		w.publishOthers(many)
		w.fetchBytes.Store(100 << 20)
		if w.want(first, "uncertain", 0); w.fetches.Load() > 11 {
			t.Errorf("%d fetches of 100 MiB", w.fetches.Load())
		}
		var wait *port.SearchingError
		before := w.fetches.Load()
		if _, err := w.nodes[1].Publish(t.Context(), second.PublishRequest); !errors.As(err, &wait) || w.fetches.Load() != before {
			t.Fatalf("the same user searches on: %v", err)
		}
		w.want(other, "duplicate", 1)
		time.Sleep(wait.RetryAfter)
		w.want(second, "duplicate", 1)
	})
}

// A delayed attempt reaches Kafka after the search. If so many publishes follow that its id has left the
// coordinator's window when the retry arrives, the record is written twice, and the client must be told
// "uncertain".
func TestAttemptThatOvertakesTheSearch(t *testing.T) {
	for others, outcome := range map[int]string{10: "duplicate", many: "uncertain"} {
		withCluster(t, func(t *testing.T, w *cluster) {
			l := w.newPublish("k")
			first := l.PublishRequest
			w.attemptWithoutAck(l, false, 0)
			w.forwarding = func() {
				MustPublish(t, w.nodes[0].Bridge, first)
				w.publishOthers(others)
			}
			w.want(l, outcome, 1+others/many)
		})
	}
}

// A node has restarted and has not applied its Raft log yet. It must wait for its ledger: from Kafka alone the
// retry would get no position, and no definite answer once compaction has removed the record.
func TestRetryAtANodeWhoseLedgerHasNotStarted(t *testing.T) {
	for name, then := range map[string]func(w *cluster){
		"Kafka has the record": func(*cluster) {},
		"the record is compacted": func(w *cluster) {
			w.compacted.Store(true)
			w.remove(func(r bridge.Record) bool { return string(r.Key) == "written" })
			w.Write(Orders0, "written", "newer")
		},
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, w *cluster) {
				w.publishOthers(10)
				l := w.newPublish("written")
				l.Ack = bridge.AckReplicated
				first, err := w.send(l, w.nodes[0])
				if err != nil || first.Pos == (bridge.Position{}) {
					t.Fatalf("%+v, %v", first, err)
				}
				w.attemptWithoutAck(l, false, 0)
				then(w)

				n := w.raft.HeldNode(t, w.Kafka, "n3", w.configure)
				w.nodes[1] = n
				w.announce()
				if res, err := n.Publish(t.Context(), l.PublishRequest); !errors.As(err, new(*port.UnavailableError)) {
					t.Errorf("without a ledger: %+v, %v", res, err)
				}
				w.raft.Hold(0, "n3", false)
				if res, err := w.send(l, n); err != nil || !res.Duplicate || res.Pos != first.Pos || l.writes != 1 {
					t.Errorf("%+v, %v after %d writes; want a duplicate at %v", res, err, l.writes, first.Pos)
				}
			})
		})
	}
}

// Only the ledgers record that keys have moved to other partitions. A node that has just started must wait for
// them, or it would search a single partition.
func TestRetryAtAStartingNodeAfterTheTopicHasGrown(t *testing.T) {
	withCluster(t, func(t *testing.T, w *cluster) {
		for i := range 10 {
			w.attemptWithoutAck(w.newPublish(fmt.Sprint("key", i)), true, 0)
		}
		w.publishOthers(many)
		w.partitions = 5
		w.announce()
		w.waitConsumed()

		w.nodes[1] = w.raft.HeldNode(t, w.Kafka, "n3", w.configure)
		w.announce()
		var wg sync.WaitGroup
		for _, l := range w.outbox {
			wg.Go(func() { w.want(l, "duplicate", 1) })
		}
		synctest.Wait()
		w.raft.Hold(0, "n3", false)
		wg.Wait()
	})
}

// A node whose ledger is still that of a deleted topic must not answer with that topic's record.
func TestRetryWhileItsTopicIsCreatedAgain(t *testing.T) {
	withCluster(t, func(t *testing.T, w *cluster) {
		l := w.newPublish("written")
		w.attemptWithoutAck(l, true, 0)
		w.waitConsumed()
		n := w.nodes[1]
		w.raft.Hold(0, n.ID, true)
		w.Do(func() { w.Parts[Orders0] = new(KafkaPartition) })
		for _, n := range w.nodes {
			n.TopicsChanged(TopicMap("orders", 1, 2))
		}
		if res, err := n.Publish(t.Context(), l.PublishRequest); !errors.As(err, new(*port.UnavailableError)) {
			t.Errorf("with the old ledger: %+v, %v", res, err)
		}
		w.raft.Hold(0, n.ID, false)
		w.want(l, "written", 2)
	})
}
