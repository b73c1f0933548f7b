package state_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/state"
	"github.com/tidewire/tidewire/internal/testutil/race"
)

func withDisk(bytes int64) Option { return func(c *bridge.Config) { c.StateDiskBytes = bytes } }

// A lazy compaction skips the segment with an order, but removes that order's tombstone from another segment. A new
// mapping must not build its index from the remaining rows, or the order would reappear.
func TestCompactedTombstoneResurrectsNoOrder(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		dir := t.TempDir()
		n := s.start(dir, "", nil)
		s.order(0, "deleted", "ben")
		s.publishAsEve(4200)
		s.order(0, "deleted", "")
		if serviceOf(n).EvictTombstones("orders") != 1 {
			t.Fatal("no tombstone")
		}
		for range 10 {
			s.writeLargeOrders(300)
		}
		time.Sleep(time.Minute)
		if size := n.StateTopics()[0].DiskBytes; size > 60<<20 {
			t.Fatalf("no compaction: 45 MB of records take %d bytes", size)
		}
		n.Stop()
		new(app).mine("seller").want(s.start(dir, ofSeller, nil), viaResync, "")
	})
}

// Kafka has not compacted a log that is several times as large as the disk, but the state itself fits. The disk store
// must cope, both at a first start and when it is rebuilt after a disk failure.
func TestLogThatIsLongerThanTheDisk(t *testing.T) {
	for _, failed := range []bool{false, true} {
		inShop(t, func(t *testing.T, s *shop) {
			for range 20 {
				s.writeLargeOrders(100)
			}
			dir := filepath.Join(t.TempDir(), "state")
			if failed && os.WriteFile(dir, nil, 0o600) != nil {
				t.Fatal("cannot block the directory")
			}
			n := s.start(dir, "", nil, withDisk(4<<20))
			new(app).mine("ben").sync(n)
			if n.wantFetched("at the first start", 2000); failed && os.Remove(dir) != nil {
				t.Fatal("cannot unblock the directory")
			}
			time.Sleep(state.StoreRetryInterval + time.Minute)
			n.fetched.Store(0)
			for _, when := range []string{"for a list", "after a restart"} {
				anna := new(app).mine("anna")
				if anna.sync(n); len(anna.held) != 100 || n.StateTopics()[0].NoCopy != "" {
					t.Errorf("%s: %d keys; %+v", when, len(anna.held), n.StateTopics())
				}
				n.wantFetched(when, 0)
				n.Stop()
				n = s.start(dir, "", nil, withDisk(4<<20))
			}
		})
	}
}

// On a disk that is always nearly full, clients must get the correct state after any sequence of writes, compactions
// and crashes.
func TestTightDiskAgainstModel(t *testing.T) {
	for seed := range race.Less[uint64](12, 2) {
		inShop(t, func(t *testing.T, s *shop) {
			r, dir, disk := rand.New(rand.NewPCG(seed, 37)), t.TempDir(), withDisk(6<<20)
			s.deleteRetention = []time.Duration{20 * time.Second, time.Hour}[seed%2]
			owners, field := map[string][2]string{}, 0
			write := func(records int) {
				s.k.Do(func() {
					for range records {
						key := r.IntN(80)
						rec, to := bridge.Record{Key: fmt.Append(nil, key), Timestamp: time.Now().UnixMilli()}, [2]string{fmt.Sprint("u", r.IntN(3)), fmt.Sprint("u", r.IntN(3))}
						if delete(owners, string(rec.Key)); r.IntN(4) > 0 {
							owners[string(rec.Key)], rec.Value = to, fmt.Appendf(nil, `{"c":%q,"s":%q,"text":"%010000d"}`, to[0], to[1], 0)
						}
						s.k.Part(orders(int32(key % 2))).Append(rec)
					}
				})
				time.Sleep(time.Duration(1+r.IntN(3)*r.IntN(25)) * time.Second)
			}
			n, apps := s.start(dir, "", nil, disk), []*app{new(app).mine("u0"), new(app).mine("u1"), new(app).mine("u2")}
			for step := range 12 {
				switch write(r.IntN(400)); r.IntN(5) {
				case 0:
					serviceOf(n).EvictTombstones("orders")
				case 1:
					s.compactUntil(time.Now().Add(-s.deleteRetention).UnixMilli())
				case 2, 3:
					dir = n.crash(dir)
					write(r.IntN(2) * r.IntN(400))
					if r.IntN(2) == 0 {
						s.compactUntil(time.Now().Add(-s.deleteRetention).UnixMilli())
					}
					field = (field + r.IntN(3)/2) % 2
					n = s.start(dir, []string{ofCustomer, ofSeller}[field], nil, disk)
				}
				a := apps[r.IntN(3)]
				a.sync(n)
				want := map[string]bool{}
				for key, to := range owners {
					if to[field]+"/" == a.prefix {
						want[a.prefix+key] = true
					}
				}
				if !maps.Equal(a.held, want) || n.StateTopics()[0].NoCopy != "" {
					t.Fatalf("seed %d, step %d: an app holds %v, want %v; %+v", seed, step, slices.Sorted(maps.Keys(a.held)), slices.Sorted(maps.Keys(want)), n.StateTopics())
				}
			}
		})
	}
}

// Kafka truncates a record while the writer is blocked on the disk. The writer must not then append records of the new
// log, or the file would keep the lost record while its checkpoint looked valid.
func TestTruncationWhileTheWriterWaits(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.order(1, "1", "anna")
		s.order(1, "lost", "anna")
		hangs, goOn := make(chan struct{}), make(chan struct{})
		n := s.start(t.TempDir(), "", nil, onQuotaWarning(sync.OnceFunc(func() { close(hangs); <-goOn })))
		s.publishAsEve(300)
		<-hangs
		s.k.Truncate(orders(1), 1)
		time.Sleep(time.Minute)
		s.order(1, "2", "anna")
		s.order(1, "3", "anna")
		close(goOn)
		time.Sleep(time.Minute)
		new(app).mine("anna").want(n, viaResync, "anna/1 anna/2 anna/3")
	})
}

// An edge node logs a warning when its voter provides no rows, so that the operator learns why lists are slow.
func TestEdgeSaysThatItsVoterGivesNoRows(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		var said []string
		voter := s.start(t.TempDir(), "", nil)
		edge := s.start("", "", voter, onLog("cannot get the records of lists", func() { said = append(said, "it") }))
		new(app).mine("anna").want(edge, viaResync, "anna/1 anna/2")
		said = append(said, "stop")
		voter.Stop()
		new(app).mine("anna").want(edge, viaResync, "anna/1 anna/2")
		if got := strings.Join(said, " "); got != "stop it" {
			t.Errorf("in order: %s", got)
		}
	})
}
