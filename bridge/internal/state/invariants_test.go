package state_test

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/internal/state"
	"github.com/tidewire/tidewire/bridge/port"
)

// Some invariants in doc.go concern races that random histories rarely hit. Each test here forces one of those races.

// This tests invariant 1. The hook Config.Arriving is called right before records go into the cache.
func TestIndexChangesBeforeTheCache(t *testing.T) {
	for _, topic := range []string{"orders", "mine"} {
		t.Run(topic, func(t *testing.T) {
			inShop(t, func(t *testing.T, s *shop) {
				tp := bridge.TopicPartition{Topic: topic}
				var check atomic.Pointer[func()]
				n := s.start("", "", nil, func(c *bridge.Config) {
					c.Arriving = func(in bridge.TopicPartition, records []bridge.Record, _ []bridge.Position) {
						if in == tp && len(records) > 0 {
							(*check.Load())()
						}
					}
				})
				(&app{topic: topic}).want(n, viaResync, "")

				p := n.Replica.StartedPartition(tp)
				indexedKeys := serviceOf(n).IndexedKeys(topic)
				var indexed []int
				check.Store(new(func() {
					indexed = append(indexed, indexedKeys())
					if locked, ok := p.TryLock(); ok {
						locked.Unlock()
						t.Error("a record goes into the cache without the partition's lock")
					}
				}))
				s.order(0, "1", "anna")
				s.order(0, "3", "ben")
				synctest.Wait()
				if !slices.Equal(indexed, []int{1, 2}) {
					t.Errorf("when two new keys went into the cache, the index had %v keys", indexed)
				}
			})
		})
	}
}

// This tests invariant 2. The index gets records from Kafka, then from the recent batches, and then from the applier.
func TestRecordsThatArriveDuringTheBuild(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		kafka := &blockingReplayer{Replayer: s.k, tp: Orders0}
		release := kafka.hold()
		n := s.start("", "", nil, func(c *bridge.Config) { c.Replayer = kafka })
		time.Sleep(time.Second)
		s.order(0, "4", "anna")
		s.order(0, "1", "ben")
		s.order(0, "1", "carl")
		release()

		all := &app{topic: "mine"}
		all.want(n, viaResync, "anna/2 anna/4 ben/3 carl/1")
		s.order(0, "4", "")
		all.want(n, viaResume, "anna/2 ben/3 carl/1")
	})
}

// This tests invariant 3. Readers start before a truncation, and continue when their offsets hold other records.
func TestReadersOfAnEndedGeneration(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		// The node has a disk store, because a fetch from Kafka would detect the truncation by itself.
		n := s.start(t.TempDir(), "", nil)
		query := bridge.StateQuery{TP: Orders0, Prefix: true, Most: 10}
		list, err := n.State(Context(t), query)
		if err != nil {
			t.Fatal(err)
		}
		release := serviceOf(n).HoldScans()
		page := make(chan error)
		go func() {
			_, err := n.StateKeys(t.Context(), port.KeyQuery{Topic: "orders", Partitions: []int32{0}, Prefix: true, Order: port.ByChange, Most: 10})
			page <- err
		}()
		synctest.Wait()

		s.k.Truncate(Orders0, 1)
		time.Sleep(time.Minute)
		s.order(0, "3", "carl")
		release()

		wantUnavailable := func(what string, err error) {
			t.Helper()
			if !errors.As(err, new(*bridge.UnavailableError)) {
				t.Errorf("%s: %v, want unavailable", what, err)
			}
		}
		wantUnavailable("a page", <-page)
		query.With = list
		_, err = n.State(Context(t), query)
		wantUnavailable("a list of the same moment", err)
		wantUnavailable("the records of a list", list.Read(Context(t), nil, func(batch bridge.Replayed) error {
			return fmt.Errorf("the reader got %d records", len(batch.Records))
		}))
	})
}

// This tests invariant 3. An edge node is one record ahead of its voter, and the voter's generation ends while it waits
// for that record.
func TestRowsOfAnEndedGeneration(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		voter := s.start(t.TempDir(), "", nil)
		_, head := voter.StateOf(t, bridge.StateQuery{TP: Orders0, Prefix: true})
		head.Seqno++
		answer := make(chan error)
		go func() {
			_, err := serviceOf(voter).Rows(Context(t), "orders", []port.RowsWanted{{Head: head, Offsets: []port.Offset{0}}}, 1<<20)
			answer <- err
		}()
		synctest.Wait()
		serviceOf(voter).Interrupt("orders")
		s.order(0, "4", "ben")
		if err := <-answer; !errors.Is(err, replica.ErrLogChanged) {
			t.Errorf("the answer is %v, want %v", err, replica.ErrLogChanged)
		}
	})
}

// This tests invariant 5. The voter has not learned of a truncation, so an edge node must reject its index. The voter
// got all records of that partition live, so the checkpoint there was set by the tap alone.
func TestIndexOfAVoterWithAnotherLog(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.order(1, "3", "ben")
		voter := s.start(t.TempDir(), "", nil)
		new(app).mine("ben").want(voter, viaResync, "ben/3")
		s.order(0, "4", "ben")
		s.order(0, "lost", "ben")
		s.raft.Hold(0, voter.ID, true)
		s.k.Truncate(Orders0, 1)
		time.Sleep(time.Minute)
		s.order(0, "5", "ben")

		edge := s.start("", "", voter)
		time.Sleep(5 * time.Minute) // The edge node retries each index for a minute, and then reads Kafka.
		s.raft.Hold(0, voter.ID, false)
		new(app).mine("ben").want(edge, viaResync, "ben/3 ben/4 ben/5")
	})
}

// This tests invariant 7. A reader resumes at the very moment at which it is told to subscribe again.
func TestResyncPointOpensBeforeReadersAreNotified(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		n := s.start("", "", nil)
		told := make(chan struct{})
		resumed := make(chan struct{})
		defer close(resumed)
		n.OnOutdated(func(topic string, _ [][]byte) {
			if topic == "orders" {
				close(told)
				<-resumed
			}
		})
		all := &app{topic: "orders"}
		all.want(n, viaResync, "1 2 3")
		all.want(n, viaResume, "1 2 3")

		s.k.Evict(Orders0, 1)
		select {
		case <-told:
			all.want(n, viaResync, "2 3")
		case <-time.After(2 * state.WatchInterval):
			t.Error("the readers were not told")
		}
	})
}

// This tests invariant 9. A node saves its indexes when it stops, before the writer would have appended the last
// record.
func TestRowsReachAsFarAsTheSavedIndexes(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		dir := t.TempDir()
		n := s.start(dir, "", nil)
		new(app).mine("ben").want(n, viaResync, "ben/3")
		synctest.Wait()
		s.order(0, "4", "ben")
		if rows := serviceOf(n).StoredRows(Orders0); rows != 2 {
			t.Fatalf("the file has %d rows before the stop, want 2", rows)
		}
		n.Stop()

		n = s.start(dir, "", nil)
		new(app).mine("ben").want(n, viaResync, "ben/3 ben/4")
		n.wantFetched("after the restart", 0)
	})
}

// This tests invariant 10. The same indexes fit if they take 85 percent of the cache's budget, but not at 90 percent.
func TestCacheShrinksForIndexes(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.k.Do(func() {
			for i := range 1000 {
				s.k.Part(Orders0).Append(bridge.Record{Key: fmt.Append(nil, i), Value: []byte(`{"c":"anna"}`)})
			}
		})
		query := bridge.StateQuery{TP: bridge.TopicPartition{Topic: "mine"}, Key: []byte("anna/1"), Most: 1}
		large := s.start("", "", nil)
		large.StateOf(t, query)
		needed := large.Store.Stats().Reserved

		if _, err := s.start("", "", nil, withCache(needed*100/85)).State(Context(t), query); err != nil {
			t.Errorf("at 85 percent: %v", err)
		}
		_, err := s.start("", "", nil, withCache(needed*100/90)).State(Context(t), query)
		var none *bridge.NoStateError
		if !errors.As(err, &none) || none.Reason != state.StateTooLarge {
			t.Errorf("at 90 percent: %v, want no state", err)
		}
	})
}
