package repeats_test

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

func inWorld(t *testing.T, f func(t *testing.T, w *world)) {
	simnet.Bubble(t, func(t *testing.T) { f(t, newWorld(t, false)) })
}

// One publish was written and one was not. Both are repeated after many others, and after what each
// case does.
func TestRepeatAfterTheLedgerHasForgotten(t *testing.T) {
	hasKey := func(key string) func(bridge.Record) bool {
		return func(r bridge.Record) bool { return string(r.Key) == key }
	}
	for name, tc := range map[string]struct {
		then          func(w *world)
		written, lost string
	}{
		"at once":                {func(*world) {}, "duplicate", "written"},
		"a week later":           {func(w *world) { w.pass(7 * 24 * time.Hour); w.publishOthers(many) }, "duplicate", "written"},
		"another coordinator":    {func(w *world) { w.nodes[1].TakeLead() }, "duplicate", "written"},
		"a node from a snapshot": {(*world).join, "duplicate", "written"},
		"more partitions":        {func(w *world) { w.partitions = 5; w.announce(); w.settle() }, "duplicate", "written"},
		"only for publishing":    {func(w *world) { w.exposed = false; w.announce() }, "duplicate", "written"},
		"attempts at an older node": {func(w *world) {
			for _, l := range w.letters {
				l.Tried = &port.Attempts{}
			}
		}, "duplicate", "written"},
		"retention of older records": {func(w *world) { w.Evict(Orders0, 5) }, "duplicate", "written"},
		"retention":                  {func(w *world) { w.Evict(Orders0, 20) }, "uncertain", "uncertain"},
		"holes of transactions":      {func(w *world) { w.remove(hasKey("other/12")); w.Write(Orders0, "lost", "new") }, "duplicate", "written"},
		"compaction of other keys":   {func(w *world) { w.compacted.Store(true); w.remove(hasKey("other/12")) }, "duplicate", "written"},
		"compaction of the record": {func(w *world) {
			w.compacted.Store(true)
			w.remove(hasKey("written"))
			w.Write(Orders0, "written", "newer")
		}, "uncertain", "written"},
		"compaction of its deletion": {func(w *world) {
			w.compacted.Store(true)
			w.remove(hasKey("written"))
			w.pass(25 * time.Hour)
		}, "uncertain", "uncertain"},
		"a damaged record": {func(w *world) { w.Damage(Orders0, 10, true) }, "uncertain", "uncertain"},
		"no right to read": {func(w *world) { w.forbidden.Store(true) }, "uncertain", "uncertain"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				w.publishOthers(10)
				w.pass(time.Hour)
				written, lost := w.letter("written"), w.letter("lost")
				w.lose(written, true, 0)
				w.lose(lost, false, 0)
				w.publishOthers(many)
				tc.then(w)
				w.want(written, tc.written, 1)
				w.want(lost, tc.lost, map[string]int{"written": 1}[tc.lost])
			})
		})
	}
}

// A search costs the minutes around the attempt, however much came later, and nothing if the ledger
// knows.
func TestSearchReadsLittle(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		old := w.letter("old")
		w.lose(old, false, 0)
		w.publishOthers(30)
		w.pass(10 * time.Minute)
		w.publishOthers(3 * many)
		w.pass(10 * time.Minute)
		recent := w.letter("recent")
		w.lose(recent, false, 0)
		w.publishOthers(500)
		for l, most := range map[*letter]int64{old: 12, recent: 1} {
			before := w.fetches.Load()
			if w.want(l, "written", 1); w.fetches.Load()-before > most {
				t.Errorf("%s: %d fetches", l.Key, w.fetches.Load()-before)
			}
		}
	})
}

func TestLongSearchContinuesWithTheNextRequest(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.publishOthers(100)
		l := w.letter("k")
		w.lose(l, true, 0)
		w.publishOthers(many)
		w.Do(func() { w.Slow = 400 * time.Millisecond })
		if _, err := w.nodes[1].Publish(t.Context(), l.PublishRequest); !errors.As(err, new(*port.SearchingError)) {
			t.Fatal(err)
		}
		w.want(l, "duplicate", 1)
	})
}

func TestBudgets(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		first, second, other := w.letter("a"), w.letter("b"), w.letter("c")
		other.User = "somebody else"
		w.lose(other, true, 0)
		w.lose(second, true, 0)
		w.lose(first, false, 0)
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

// An attempt that was under way arrives after the search, and so many publishes follow that the
// coordinator has forgotten it when it gets the repeat. The client must hear of it.
func TestAttemptThatOvertakesTheSearch(t *testing.T) {
	for others, outcome := range map[int]string{10: "duplicate", many: "uncertain"} {
		inWorld(t, func(t *testing.T, w *world) {
			l := w.letter("k")
			first := l.PublishRequest
			w.lose(l, false, 0)
			w.forwarding = func() {
				MustPublish(t, w.nodes[0].Bridge, first)
				w.publishOthers(others)
			}
			w.want(l, outcome, 1+others/many)
		})
	}
}

// A node has started again, and has not applied its log yet. Kafka alone would give the repeat no
// position, or no answer at all once the record is compacted.
func TestRepeatAtANodeWhoseLedgerHasNotStarted(t *testing.T) {
	for name, then := range map[string]func(w *world){
		"Kafka has the record": func(*world) {},
		"the record is compacted": func(w *world) {
			w.compacted.Store(true)
			w.remove(func(r bridge.Record) bool { return string(r.Key) == "written" })
			w.Write(Orders0, "written", "newer")
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				w.publishOthers(10)
				l := w.letter("written")
				l.Ack = bridge.AckReplicated
				first, err := w.send(l, w.nodes[0])
				if err != nil || first.Pos == (bridge.Position{}) {
					t.Fatalf("%+v, %v", first, err)
				}
				w.lose(l, false, 0)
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

// Only the ledgers say that keys have moved, so a node that has just started searched one partition.
func TestRepeatAtAStartingNodeAfterTheTopicHasGrown(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		for i := range 10 {
			w.lose(w.letter(fmt.Sprint("key", i)), true, 0)
		}
		w.publishOthers(many)
		w.partitions = 5
		w.announce()
		w.settle()

		w.nodes[1] = w.raft.HeldNode(t, w.Kafka, "n3", w.configure)
		w.announce()
		var wg sync.WaitGroup
		for _, l := range w.letters {
			wg.Go(func() { w.want(l, "duplicate", 1) })
		}
		synctest.Wait()
		w.raft.Hold(0, "n3", false)
		wg.Wait()
	})
}

// A node whose ledger is still that of a deleted topic must not answer with that topic's record.
func TestRepeatWhileItsTopicIsCreatedAgain(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		l := w.letter("written")
		w.lose(l, true, 0)
		w.settle()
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
