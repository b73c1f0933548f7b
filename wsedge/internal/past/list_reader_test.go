package past

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/mono"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// listOf returns a list whose batches take a millisecond each. If fetched is not 0, each batch comes from Kafka
// and costs that many bytes.
func listOf(runs, fetched int) *bridge.State {
	head := bridge.Position{Epoch: 1, Seqno: bridge.Seqno(runs)}
	return bridge.NewState(bridge.TopicPartition{}, bridge.TopicID{}, head, nil, func(ctx context.Context, before func(context.Context) error, emit func(bridge.Replayed) error) error {
		for i := range runs {
			if fetched > 0 {
				if err := before(ctx); err != nil {
					return err
				}
			}
			time.Sleep(time.Millisecond)
			run := bridge.Replayed{At: bridge.Position{Epoch: 1, Seqno: bridge.Seqno(i + 1)}, Fetched: fetched, Records: make([]bridge.ReplayedRecord, 256)}
			if err := emit(run); err != nil {
				return err
			}
		}
		return nil
	})
}

func readList(t *testing.T, r *ListReader, list *bridge.State) error {
	defer r.Release()
	return r.read(t.Context(), list, func(bridge.Replayed) error { return nil })
}

// Short lists complete in order of arrival, with all their partitions, and overtake a long list that arrived
// earlier.
func TestShortListsAreReadInOrderOfArrival(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		svc := newRoom(t).svc
		svc.cpu.SetStrict()
		var wg sync.WaitGroup
		var mu sync.Mutex
		var done []string
		for i, records := range []int{maxShortList + 1, 50, 50, 50, 50} {
			place, began := priorityOf(records), mono.Now()
			wg.Go(func() {
				var partitions sync.WaitGroup
				for range 2 {
					partitions.Go(func() {
						for range 3 {
							r := svc.newListReader(rights.User{}, place)
							_ = readList(t, r, listOf(3, 0))
						}
					})
				}
				partitions.Wait()
				mu.Lock()
				defer mu.Unlock()
				done = append(done, fmt.Sprint(i, time.Duration(mono.Now()-began) < time.Duration(i)*20*time.Millisecond+10*time.Millisecond))
			})
			time.Sleep(time.Microsecond)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Millisecond)
		defer cancel()
		if svc.permit(rights.User{}, priorityOf(1)).Acquire(ctx) == nil {
			t.Error("a reader has passed the others")
		}
		if wg.Wait(); strings.Join(done, ", ") != "1 true, 2 true, 3 true, 4 true, 0 false" || svc.cpu.Held() > 0 {
			t.Errorf("the lists were complete in the order %v, and %d permits are held", done, svc.cpu.Held())
		}
	})
}

// Only the bytes that a list fetches from Kafka count towards the replay rate limit. Local reads are free.
func TestOnlyFetchesOfAListCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		room := newRoom(t)
		svc := room.svc
		room.setRate(100_000)
		for _, fetched := range []int{0, 200_000} {
			r, begun := svc.newListReader(rights.User{}, listPriority{}), time.Now()
			_ = readList(t, r, listOf(11, fetched))
			_ = readList(t, r, listOf(1, min(fetched, 1))) // This one waits for the last fetch's bytes.
			if took := time.Since(begun); took.Round(time.Second) != time.Duration(11*fetched/100_000)*time.Second {
				t.Errorf("with fetches of %d bytes: %v", fetched, took)
			}
		}
	})
}

// brokerPerTopic has a broker for each topic, with the topic's name.
type brokerPerTopic struct{ oneTopic }

func (brokerPerTopic) Leader(tp bridge.TopicPartition) string { return tp.Topic }

// Many lists wait for a broker that is slow, or pauses for its quota. Those of another broker must not wait with them.
func TestListsDoNotWaitForAnotherBroker(t *testing.T) {
	for name, pause := range map[string]time.Duration{"slow": 0, "paused": 10 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			svc := newRoom(t).svc
			svc.Backend = brokerPerTopic{}
			pauseEnds := map[string]time.Time{name: time.Now().Add(pause)}
			read := func(user, broker string, delay time.Duration) {
				head, tp := bridge.Position{Epoch: 1, Seqno: 1}, bridge.TopicPartition{Topic: broker}
				fetch := fetchqueue.Fetch{Broker: broker, Pace: func() time.Duration { return time.Until(pauseEnds[broker]) }}
				list := bridge.NewState(tp, bridge.TopicID{}, head, nil, func(ctx context.Context, before func(context.Context) error, emit func(bridge.Replayed) error) error {
					ticket := svc.Limits.Fetches.NewInternalTicket()
					err := cmp.Or(before(ctx), ticket.Start(ctx, fetch))
					time.Sleep(delay)
					ticket.End()
					return cmp.Or(err, emit(bridge.Replayed{At: head, Fetched: 1000}))
				})
				if err := readList(t, svc.newListReader(rights.User{Name: user}, priorityOf(50)), list); err != nil {
					t.Error(err)
				}
			}
			var lists sync.WaitGroup
			for i := range 200 {
				lists.Go(func() { read(fmt.Sprint(i), name, time.Second) })
			}
			time.Sleep(500 * time.Millisecond)
			began := time.Now()
			if read("anna", "healthy", 0); time.Since(began) > 100*time.Millisecond {
				t.Errorf("beside a %s broker, a list took %v", name, time.Since(began))
			}
			if lists.Wait(); svc.Limits.Fetches.PermitsHeld() > 0 {
				t.Error("permits are left")
			}
		})
	}
}

// On an edge node, lists fetch from the voter concurrently and without a CPU permit, up to maxPrefetches at a time.
func TestListsWaitForTheVoterWithoutAPermit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const voter = 100 * time.Millisecond
		svc := newRoom(t).svc
		svc.cpu.SetStrict()
		var wg sync.WaitGroup
		var asked atomic.Int64
		for range 2 * maxPrefetches {
			list, r := listOf(1, 0), svc.newListReader(rights.User{}, priorityOf(50))
			list.Ask = func(context.Context) { asked.Add(1); time.Sleep(voter) }
			wg.Go(func() { _ = readList(t, r, list) })
		}
		if time.Sleep(voter / 2); asked.Load() != maxPrefetches {
			t.Errorf("%d lists wait for the voter, want %d", asked.Load(), maxPrefetches)
		}
		if wg.Wait(); svc.cpu.Held() > 0 || svc.prefetches.InUse() > 0 {
			t.Errorf("%d permits and %d permits to prefetch are held", svc.cpu.Held(), svc.prefetches.InUse())
		}
	})
}

// slowPager returns a list of one batch for any keys.
type slowPager struct{ Pager }

func (slowPager) StateOfKeys(context.Context, bridge.TopicPartition, [][]byte) (*bridge.State, error) {
	return listOf(1, 0), nil
}

// A page that reads many records to satisfy a filter is scheduled as a long list, so short lists overtake it.
func TestFilteredPageIsScheduledAsALongList(t *testing.T) {
	r := newPageReader(t.Context(), newRoom(t).svc, slowPager{}, "t", []int32{0}, nil)
	keys := slices.Repeat([]bridge.ListedKey{{Key: []byte("k")}}, maxShortList*2/3)
	for i, short := range []bool{true, false} {
		if _, err := r.read(t.Context(), keys, maxPageBytes); err != nil || r.lists.isShort() != short {
			t.Errorf("read %d: priority %d, %v", i, r.lists.cpu.Began, err)
		}
	}
}

// slowList takes a second to return its positions, and records how many such calls run concurrently.
type slowList struct {
	port.StateList
	now, most *atomic.Int32
}

func (l slowList) Positions() []bridge.Position {
	if now := l.now.Add(1); now > l.most.Load() {
		l.most.Store(now)
	}
	time.Sleep(time.Second)
	l.now.Add(-1)
	return nil
}

// Many clients request long lists over HTTP. Only a few ETags may be computed at a time, since each keeps its
// keys in memory.
func TestConcurrentETagsOfLongListsAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		svc := newRoom(t).svc
		var now, most atomic.Int32
		var wg sync.WaitGroup
		for range 10 * runtime.GOMAXPROCS(0) {
			wg.Go(func() {
				list := listOf(1, 0)
				list.List = slowList{list.List, &now, &most}
				r := &currentReader{ListReader: svc.newListReader(rights.User{}, priorityOf(maxShortList+1))}
				if _, err := r.etag(t.Context(), []*bridge.State{list}); err != nil {
					t.Error(err)
				}
			})
		}
		if wg.Wait(); int(most.Load()) > max(2, runtime.GOMAXPROCS(0)) {
			t.Errorf("%d at a time", most.Load())
		}
	})
}

// One user requests a thousand lists at once. Another user's list must not wait for all of them.
func TestFloodOfListsLetsOthersPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		svc := newRoom(t).svc
		svc.cpu.SetStrict()
		read := func(user string) {
			r := svc.newListReader(rights.User{Name: user}, priorityOf(50))
			if err := readList(t, r, listOf(1, 0)); err != nil {
				t.Error(err)
			}
		}
		var wg sync.WaitGroup
		for range 1000 {
			wg.Go(func() { read("eve") })
		}
		time.Sleep(100 * time.Millisecond)
		begun := time.Now()
		if read("anna"); time.Since(begun) > 5*time.Millisecond {
			t.Errorf("anna's list took %v", time.Since(begun))
		}
		if wg.Wait(); svc.cpu.Held() > 0 || svc.cpu.Waiting(sched.ShortRead) > 0 {
			t.Errorf("%d permits are held, and %d wait", svc.cpu.Held(), svc.cpu.Waiting(sched.ShortRead))
		}
	})
}

// busyPager answers one index query at a time, and takes a second for each. Every partition has a key that
// changed after the partition's head.
type busyPager struct {
	oneTopic
	busy    chan struct{}
	waiting *atomic.Int32
}

func (p busyPager) StateKeys(ctx context.Context, q bridge.KeyQuery) (*bridge.KeyList, error) {
	if _, err := p.StateOfKeys(ctx, bridge.TopicPartition{Topic: q.Topic, Partition: slices.Max(q.Partitions)}, nil); err != nil {
		return nil, err
	}
	p.waiting.Add(1)
	defer p.waiting.Add(-1)
	p.busy <- struct{}{}
	time.Sleep(time.Second)
	<-p.busy
	list := &bridge.KeyList{Parts: make([]bridge.ListedPart, len(q.Partitions))}
	for i := range q.Partitions {
		list.Parts[i].Next, list.Keys = 3, append(list.Keys, bridge.ListedKey{Key: []byte{byte(i)}, Part: i, Offset: 7})
	}
	return list, nil
}

func (busyPager) StateOfKeys(ctx context.Context, tp bridge.TopicPartition, keys [][]byte) (*bridge.State, error) {
	// The topic has gained a partition that is not indexed yet.
	if tp.Topic == "building" && tp.Partition > 0 {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	at := bridge.Position{Epoch: 1, Seqno: 8}
	return bridge.NewState(tp, bridge.TopicID{}, at, []bridge.Position{at}, func(_ context.Context, _ func(context.Context) error, emit func(bridge.Replayed) error) error {
		return emit(bridge.Replayed{At: at, Records: []bridge.ReplayedRecord{{Record: bridge.Record{Key: keys[0], Value: []byte("1")}, Pos: at}}})
	}), nil
}

// One user requests many pages. Only a few are built at a time, and another user's page waits for only a few of
// them.
func TestFloodOfPagesLetsOthersPass(t *testing.T) {
	for order, maxWaits := range map[bridge.Order]int{bridge.ByKey: maxPages/2 + 1, bridge.ByChange: min(max(2, runtime.GOMAXPROCS(0)/2), maxPages/2+1)} {
		synctest.Test(t, func(t *testing.T) {
			svc, pager := newRoom(t).svc, busyPager{busy: make(chan struct{}, 1), waiting: new(atomic.Int32)}
			svc.Backend = pager
			ask := func(user string) *page {
				subject := &protocol.Subject{Topic: "t", Kind: protocol.TopicPattern}
				p, oe := svc.buildPage(rights.WithUser(t.Context(), rights.User{Name: user}), subject, nil, protocol.Page{Limit: 1, Order: order}, bridge.TopicView{Partitions: 2})
				if oe != nil {
					t.Error(oe)
				}
				return p
			}
			var wg sync.WaitGroup
			defer wg.Wait()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			// These requests wait for the index without holding a permit.
			for range maxPages {
				wg.Go(func() {
					_, _ = svc.buildPage(ctx, &protocol.Subject{Topic: "building", Kind: protocol.TopicPattern}, nil, protocol.Page{Limit: 1, Order: order}, bridge.TopicView{Partitions: 2})
				})
			}
			synctest.Wait()
			for range 100 {
				wg.Go(func() { ask("eve") })
			}
			if synctest.Wait(); int(pager.waiting.Load()) >= maxWaits {
				t.Errorf("order %d: %d pages are being made", order, pager.waiting.Load())
			}
			begun := time.Now()
			p := ask("anna")
			if took := time.Since(begun); took > time.Duration(maxWaits)*time.Second {
				t.Errorf("order %d: anna's page took %v", order, took)
			}
			if want := protocol.BeforeOffsets([]bridge.Offset{8, 7}); order == bridge.ByChange && p.Next != want {
				t.Errorf("the next page is %s, not %s, and lacks a key", p.Next, want)
			}
		})
	}
}

// A long list waits for a client that does not read. The list must be freed after maxListWait, because it pins
// an old version of the index.
func TestWaitingListIsFreed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := List{result: listOf(1, 0)}
		list := weak.Make(l.result)
		l.KeepDuring(func() {
			for _, kept := range []bool{true, false} {
				time.Sleep(maxListWait * 2 / 3)
				if runtime.GC(); (list.Value() != nil) != kept {
					t.Errorf("it should be kept: %v", kept)
				}
			}
		})
		runtime.KeepAlive(&l)
	})
}
