package state_test

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/port"
)

// publishAsEve writes orders of 10 KB each that the user eve has published.
func (s *shop) publishAsEve(keys int) {
	s.k.Do(func() {
		for i := range keys {
			s.k.Part(Orders0).Append(bridge.Record{
				Key: fmt.Append(nil, "e", i), Value: fmt.Appendf(nil, `{"c":"eve","text":"%010000d"}`, i),
				Headers: []bridge.Header{{Key: port.HeaderUser, Value: []byte("eve")}},
			})
		}
	})
	time.Sleep(time.Minute)
}

// onLog calls f when a node logs a message that contains a text.
func onLog(text string, f func()) Option {
	return func(c *bridge.Config) {
		c.Log = zerolog.New(nil).Hook(zerolog.HookFunc(func(_ *zerolog.Event, _ zerolog.Level, message string) {
			if strings.Contains(message, text) {
				f()
			}
		}))
	}
}

// onQuotaWarning limits a node's disk to 4 MiB, and calls f when the node logs that a user is over the disk quota.
func onQuotaWarning(f func()) Option {
	return func(c *bridge.Config) {
		c.StateDiskBytes = 4 << 20
		onLog("more than a share of the disk", f)(c)
	}
}

// Only the records of the user who is over quota are read from Kafka. That user's lists are still complete, even after
// a crash.
func TestOneUserCannotFillTheDisk(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		dir, warned := t.TempDir(), make(chan struct{})
		small := onQuotaWarning(sync.OnceFunc(func() { close(warned) }))
		n := s.start(dir, "", nil, small)
		s.publishAsEve(600)
		<-warned
		s.publishAsEve(610) // These records come after the save that the warning triggers.
		s.order(0, "4", "anna")
		for _, when := range []string{"at first", "after a crash"} {
			time.Sleep(time.Minute)
			n.fetched.Store(0)
			new(app).mine("anna").want(n, viaResync, "anna/1 anna/2 anna/4")
			n.wantFetched(when, 0)
			eve := new(app).mine("eve")
			if eve.sync(n); len(eve.held) != 610 || n.fetched.Load() == 0 || n.StateTopics()[0].NoCopy != "" {
				t.Errorf("%s: eve has %d keys, %d from Kafka; %+v", when, len(eve.held), n.fetched.Load(), n.StateTopics())
			}
			dir = n.crash(dir)
			n = s.start(dir, "", nil, small)
		}
	})
}

// A user who keeps overwriting the same keys is over quota only until the next compaction.
func TestReplacedRowsFreeTheQuota(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		n := s.start(t.TempDir(), "", nil, onQuotaWarning(func() {}))
		for range 6 {
			s.publishAsEve(50)
		}
		n.fetched.Store(0)
		eve := new(app).mine("eve")
		if eve.sync(n); len(eve.held) != 50 {
			t.Errorf("eve has %d keys", len(eve.held))
		}
		n.wantFetched("after 3 MB of changes", 0)
	})
}

// One user has published an entire log that Kafka has not compacted. At a first start, the overwritten records must not
// use up that user's quota, or the newest records would be skipped.
func TestReplacedRowsFreeTheQuotaAtTheFirstStart(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		for range 7 {
			s.publishAsEve(40)
		}
		n, eve := s.start(t.TempDir(), "", nil, withDisk(4<<20)), new(app).mine("eve")
		time.Sleep(time.Minute)
		n.wantFetched("at the first start", 280)
		if eve.sync(n); len(eve.held) != 40 {
			t.Errorf("eve has %d keys", len(eve.held))
		}
		n.wantFetched("for her list", 0)
	})
}

// One overwritten record does not justify a compaction at each start. But frequent restarts must not postpone the full
// compaction that removes it.
func TestReplacedRowLeavesDespiteRestarts(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		dir := t.TempDir()
		s.order(0, "1", "forget-me")
		s.writeLargeOrders(100) // This overwrites the order.
		for hours := 0; hours <= 12; hours += 4 {
			n := s.start(dir, "", nil)
			time.Sleep(time.Hour)
			segments, _ := filepath.Glob(filepath.Join(dir, "*.rows", "*"))
			kept := slices.ContainsFunc(segments, func(name string) bool {
				b, _ := os.ReadFile(name)
				return strings.Contains(string(b), "forget-me")
			})
			if kept != (hours < 12) {
				t.Errorf("after %d hours the disk has it: %v", hours+1, kept)
			}
			time.Sleep(3*time.Hour - time.Minute)
			n.Stop()
		}
	})
}

// While the writer is blocked, as on a disk that hangs, the node keeps serving correct lists.
func TestStoreThatHangs(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		hangs, goOn := make(chan struct{}), make(chan struct{})
		defer close(goOn)
		// The writer logs this warning with the store's lock held, so blocking in the hook blocks the store.
		n := s.start(t.TempDir(), "", nil, withCache(8<<20), onQuotaWarning(sync.OnceFunc(func() { close(hangs); <-goOn })))
		anna := new(app).mine("anna")
		anna.want(n, viaResync, "anna/1 anna/2")
		s.publishAsEve(300)
		<-hangs
		s.order(0, "4", "anna")
		s.publishAsEve(4000) // This overflows the buffer of recent batches.
		s.order(0, "1", "")
		n.fetched.Store(0)
		if anna.want(n, viaResume, "anna/2 anna/4"); n.fetched.Load() == 0 {
			t.Error("order 4 was still in memory")
		}
	})
}

// A reader may keep the records that it gets. Their memory is reused only if it has set Borrow.
func TestOnlyBorrowedRecordsAreUsedAgain(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.order(0, "1", "anna")
		n := s.start(t.TempDir(), "", nil)
		for _, borrow := range []bool{false, true} {
			state, err := n.State(Context(t), bridge.StateQuery{TP: Orders0, Prefix: true, Most: 10, Borrow: borrow})
			if err != nil {
				t.Fatal(err)
			}
			const order = `{"c":"anna","s":"seller"}`
			var kept []byte
			var records []bridge.ReplayedRecord
			err = state.Read(Context(t), nil, func(batch bridge.Replayed) error {
				if records, kept = batch.Records, batch.Records[0].Value; string(kept) != order {
					t.Errorf("the order is %q", kept)
				}
				return nil
			})
			if err != nil || (string(kept) == order) == borrow || (string(records[0].Value) == order) == borrow {
				t.Errorf("borrowed %v: afterwards the order is %q, and in its record %q; %v", borrow, kept, records[0].Value, err)
			}
		}
	})
}

// The file has skipped some of eve's records that are newer than the saved indexes. After a crash the node fetches only
// those from Kafka, and clients resume. But if Kafka may have removed a tombstone since the save, clients must resync.
func TestCrashAfterRecordsWereSkipped(t *testing.T) {
	for _, later := range []time.Duration{0, 6 * time.Minute} { // The next save would come after ten minutes.
		inShop(t, func(t *testing.T, s *shop) {
			s.deleteRetention = 5 * time.Minute
			s.threeOrders()
			dir, small := t.TempDir(), onQuotaWarning(func() {})
			n, anna := s.start(dir, "", nil, small), new(app).mine("anna")
			s.publishAsEve(600) // The quota warning triggers a save.
			anna.sync(n)
			s.order(0, "1", "")
			s.publishAsEve(100)
			time.Sleep(later)
			if dir = n.crash(dir); later > s.deleteRetention {
				s.compact()
			}
			n = s.start(dir, "", nil, small)
			time.Sleep(time.Second)
			// The save covers at least the 200 records that fit into the quota.
			if got := n.fetched.Load(); later < s.deleteRetention && got > 600 {
				t.Errorf("%d of 704 records were read from Kafka", got)
			}
			anna.want(n, later < s.deleteRetention, "anna/2")
		})
	}
}

// Eve has taken half of the disk while it was empty. When the shop's own orders need more than the rest, only her
// records must be evicted, not everybody's.
func TestEarlyUserIsEvictedFromAFullDisk(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		n := s.start(t.TempDir(), "", nil, onQuotaWarning(func() {}))
		s.publishAsEve(300)
		s.k.Do(func() {
			for i := range 280 {
				s.k.Part(Orders0).Append(bridge.Record{Key: fmt.Append(nil, i), Value: fmt.Appendf(nil, `{"c":"anna","text":"%010000d"}`, i)})
			}
		})
		time.Sleep(time.Minute)
		n.fetched.Store(0)
		anna, eve := new(app).mine("anna"), new(app).mine("eve")
		anna.sync(n)
		n.wantFetched("for anna", 0)
		if eve.sync(n); len(anna.held) != 280 || len(eve.held) != 300 {
			t.Errorf("anna has %d keys, eve %d", len(anna.held), len(eve.held))
		}
	})
}

// In a burst a partition is locked most of the time. The writer must write the other partitions meanwhile, or it would
// fall behind.
func TestWriterSkipsALockedPartition(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		n := s.start(t.TempDir(), "", nil)
		new(app).mine("anna").want(n, viaResync, "")
		s.order(0, "1", "anna")
		s.order(1, "2", "anna")
		synctest.Wait()
		states, complete := serviceOf(n), make(chan bool)
		if states.StoredRows(orders(1)) != 0 {
			t.Fatal("the writer has woken by itself")
		}
		locked := n.Replica.Lookup(orders(0)).Lock()
		go func() { complete <- states.Flush("orders") }()
		// The test spins, because virtual time does not advance while a goroutine waits for a mutex.
		for spins := 0; states.StoredRows(orders(1)) == 0; spins++ {
			if runtime.Gosched(); spins == 300_000_000 {
				t.Error("the writer waits for the locked partition")
				break
			}
		}
		if locked.Unlock(); !<-complete || states.StoredRows(orders(0)) != 1 {
			t.Error("the writer has not come back to the locked partition")
		}
	})
}
