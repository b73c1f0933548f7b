package state_test

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/state"
	"github.com/tidewire/tidewire/bridge/internal/state/rowfile"
)

func (s *shop) threeOrders() {
	s.order(0, "1", "anna")
	s.order(1, "2", "anna")
	s.order(0, "3", "ben")
}

// A first start reads the topic from Kafka once for all its mappings, and queries read nothing from Kafka. A restart
// reads only what the node has missed. Clients then get only the changes, even though Kafka has removed the tombstones.
func TestRestartReadsWhatItMissed(t *testing.T) {
	for _, crashes := range []bool{false, true} {
		inShop(t, func(t *testing.T, s *shop) {
			s.threeOrders()
			dir := t.TempDir()
			n := s.start(dir, "", nil)
			all, anna := &app{topic: "orders"}, &app{topic: "mine", prefix: "anna/"}
			all.want(n, viaResync, "1 2 3")
			anna.want(n, viaResync, "anna/1 anna/2")
			n.wantFetched("at the first start", 3)
			s.order(0, "1", "ben")
			s.order(1, "2", "")
			s.order(1, "4", "anna")
			time.Sleep(time.Minute)
			if crashes {
				dir = n.crash(dir)
			}
			n.Stop()
			s.compact()
			s.order(0, "5", "anna")
			n = s.start(dir, "", nil)
			all.want(n, viaResume, "1 3 4 5")
			anna.want(n, viaResume, "anna/4 anna/5")
			n.wantFetched("after the restart", 1)
		})
	}
}

// Rows are committed soon after they are appended, not only when the indexes are saved.
func TestRowsSurviveACrash(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		dir := t.TempDir()
		n := s.start(dir, "", nil)
		time.Sleep(time.Minute)
		s.writeLargeOrders(3)
		time.Sleep(10 * time.Second)
		f, err := rowfile.NewDir(n.crash(dir), 0).Open("orders")
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		if rows := f.Header().Partitions[0].Rows; rows != 3 {
			t.Errorf("the file has %d rows", rows)
		}
	})
}

// An order changes its customer twice while a node is down, and Kafka compacts the log. The node never sees the
// intermediate customer, whose client got the order from another node. That client must resync.
func TestOrderThatMovedWhileANodeWasDown(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		dir := t.TempDir()
		down, other := s.start(dir, "", nil), s.start(t.TempDir(), "", nil)
		new(app).mine("anna").want(down, viaResync, "anna/1 anna/2")
		down.Stop()
		s.order(0, "1", "carl")
		carl := new(app).mine("carl")
		carl.want(other, viaResync, "carl/1")
		s.order(0, "1", "dora")
		s.compact()
		carl.want(s.start(dir, "", nil), viaResync, "")
	})
}

func (a *app) mine(customer string) *app { a.topic, a.prefix = "mine", customer+"/"; return a }

// However the file is damaged or outdated, the node reads Kafka again and serves correct lists.
func TestFilesThatCannotBeUsed(t *testing.T) {
	for name, spoil := range map[string]func(s *shop, file []byte) []byte{
		"empty":   func(*shop, []byte) []byte { return nil },
		"cut":     func(_ *shop, b []byte) []byte { return b[:40_000] },
		"zeros":   func(_ *shop, b []byte) []byte { return make([]byte, len(b)) },
		"a value": func(_ *shop, b []byte) []byte { return bytes.ReplaceAll(b, []byte(`"anna"`), []byte(`"carl"`)) },
		"a key":   func(_ *shop, b []byte) []byte { return bytes.ReplaceAll(b, []byte(`anna/`), []byte(`carl/`)) },
		"truncated": func(s *shop, b []byte) []byte {
			s.k.Truncate(orders(0), 1)
			time.Sleep(time.Minute)
			s.order(0, "3", "carl")
			return b
		},
	} {
		t.Run(name, func(t *testing.T) {
			inShop(t, func(t *testing.T, s *shop) {
				s.threeOrders()
				dir := t.TempDir()
				n := s.start(dir, "", nil)
				new(app).mine("ben").want(n, viaResync, "ben/3")
				n.Stop()
				files, _ := filepath.Glob(filepath.Join(dir, "*.db"))
				if name == "a value" {
					files, _ = filepath.Glob(filepath.Join(dir, "*.rows", "*"))
				}
				b, err := os.ReadFile(files[0])
				if err != nil || os.WriteFile(files[0], spoil(s, b), 0o600) != nil {
					t.Fatal(err)
				}
				n = s.start(dir, "", nil)
				new(app).mine("anna").want(n, viaResync, "anna/1 anna/2")
				time.Sleep(time.Minute)
				n.fetched.Store(0)
				new(app).mine("anna").want(n, viaResync, "anna/1 anna/2")
				new(app).mine("carl").want(n, viaResync, map[bool]string{true: "carl/3"}[name == "truncated"])
				n.wantFetched("when the file was written again", 0)
			})
		})
	}
}

// writeLargeOrders writes values of 10 KB for some keys.
func (s *shop) writeLargeOrders(keys int) {
	s.k.Do(func() {
		for i := range keys {
			value := fmt.Appendf(nil, `{"c":"anna","text":"%010000d"}`, i)
			s.k.Part(Orders0).Append(bridge.Record{Key: fmt.Append(nil, i), Value: value})
		}
	})
	time.Sleep(time.Second)
}

// A topic that does not fit on the disk is served from Kafka, and the status says so. The node must still detect a
// changed mapping after a restart.
func TestStoreThatDoesNotFit(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		small := func(c *bridge.Config) { c.StateDiskBytes = 1 << 20 }
		dir := t.TempDir()
		n, anna := s.start(dir, "", nil, small), new(app).mine("anna")
		s.writeLargeOrders(200)
		time.Sleep(time.Minute)
		if anna.sync(n); len(anna.held) != 200 || n.fetched.Load() == 0 {
			t.Errorf("%d keys, %d records from Kafka", len(anna.held), n.fetched.Load())
		}
		if st := n.StateTopics()[0]; !strings.Contains(st.NoCopy, "TIDEWIRE_STATE_DISK_BYTES") {
			t.Errorf("the status is %+v", st)
		}
		n.Stop()
		time.Sleep(time.Minute)
		anna.want(s.start(dir, ofSeller, nil, small), viaResync, "")
	})
}

// While the disk fails, the node serves lists without its disk store. It rebuilds the store when the disk works again.
func TestDiskThatFails(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		dir := filepath.Join(t.TempDir(), "state")
		if err := os.WriteFile(dir, nil, 0o600); err != nil { // A plain file blocks the path of the directory.
			t.Fatal(err)
		}
		n := s.start(dir, "", nil)
		new(app).mine("anna").want(n, viaResync, "anna/1 anna/2")
		if st := n.StateTopics()[0]; !strings.Contains(st.NoCopy, "check the disk") {
			t.Errorf("the status is %+v", st)
		}
		if err := os.Remove(dir); err != nil {
			t.Fatal(err)
		}
		time.Sleep(state.StoreRetryInterval + time.Minute)
		s.order(1, "4", "ben")
		n.fetched.Store(0)
		new(app).mine("ben").want(n, viaResync, "ben/3 ben/4")
		if n.wantFetched("with the disk", 0); n.StateTopics()[0].NoCopy != "" {
			t.Errorf("the status is %+v", n.StateTopics())
		}
	})
}

// The file does not keep growing when the same keys are overwritten, and a start after the compactions finds all keys
// in it.
func TestReplacedRowsAreCompacted(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		dir := t.TempDir()
		n := s.start(dir, "", nil)
		for range 25 { // This writes 75 MB.
			s.writeLargeOrders(300)
			time.Sleep(time.Minute)
			s.compact()
		}
		if size := n.StateTopics()[0].DiskBytes; size > 40<<20 {
			t.Errorf("3 MB of records take %d bytes", size)
		}
		n = s.start(n.crash(dir), ofSeller, nil)
		all := &app{topic: "orders"}
		if all.sync(n); len(all.held) != 300 {
			t.Errorf("%d keys", len(all.held))
		}
		n.wantFetched("after the compactions", 0)
	})
}

// An edge node reads nothing from Kafka, and needs one call to its voter for a short list. It knows the deletions from
// before its own start. If its settings differ from the voter's, it reads the topic itself.
func TestEdgeGetsTheStateFromItsVoter(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		voter, anna := s.start(t.TempDir(), "", nil), new(app).mine("anna")
		anna.want(voter, viaResync, "anna/1 anna/2")
		s.order(0, "1", "")
		s.compact()
		edge := s.start("", "", voter)
		s.order(0, "4", "anna")
		anna.want(edge, viaResume, "anna/2 anna/4")
		edge.calls.Store(0)
		new(app).mine("anna").want(edge, viaResync, "anna/2 anna/4")
		if edge.wantFetched("on the edge", 0); edge.calls.Load() != 1 {
			t.Errorf("%d calls for one list", edge.calls.Load())
		}
		voter.Stop()
		new(app).mine("ben").want(edge, viaResync, "ben/3")
		new(app).mine("seller").want(s.start("", ofSeller, s.start(t.TempDir(), "", nil)), viaResync, "seller/2 seller/3 seller/4")
	})
}

// Without a disk store, records in different Kafka record batches are fetched in parallel, and adjacent records in one
// fetch.
func TestFetchesOfAList(t *testing.T) {
	for apart, most := range map[int]int{100: 12, 1: 15} {
		inShop(t, func(t *testing.T, s *shop) {
			s.k.Do(func() {
				for i := range 40 * apart {
					customer := map[bool]string{true: "anna", false: "ben"}[i%apart == 0]
					s.k.Part(Orders0).Append(bridge.Record{Key: fmt.Append(nil, i), Value: fmt.Appendf(nil, `{"c":%q}`, customer)})
				}
			})
			n, anna := s.start("", "", nil), new(app).mine("anna")
			new(app).mine("nobody").sync(n)
			s.k.Do(func() { s.k.Slow = time.Second })
			begun := time.Now()
			if anna.sync(n); len(anna.held) != 40 || time.Since(begun) > time.Duration(most)*time.Second {
				t.Errorf("%d orders that are %d apart took %v", len(anna.held), apart, time.Since(begun))
			}
		})
	}
}

// A first build is interrupted after it has read one partition. The node must remember that it may have missed that
// partition's tombstones.
func TestBuildThatIsInterrupted(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		all := &app{topic: "orders"}
		all.sync(s.start(t.TempDir(), "", nil))
		s.order(0, "1", "")
		s.compact()
		kafka := &blockingReplayer{Replayer: s.k, tp: orders(1)}
		release := kafka.hold()
		n := s.start("", "", nil, func(c *bridge.Config) { c.Replayer = kafka })
		time.Sleep(time.Second)
		serviceOf(n).Interrupt("orders")
		time.Sleep(time.Second)
		release()
		all.want(n, viaResync, "2 3")
	})
}

// While a table is being rebuilt, a mapping's cached log must get no records, because their deletions cannot be
// generated.
func TestMappingWaitsForItsIndex(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		kafka, mine := &blockingReplayer{Replayer: s.k, tp: Orders0}, bridge.TopicPartition{Topic: "mine"}
		n := s.start("", "", nil, func(c *bridge.Config) { c.Replayer = kafka })
		new(app).mine("anna").sync(n)
		defer kafka.hold()()
		s.k.Truncate(orders(1), 0)
		time.Sleep(time.Minute)
		s.order(0, "1", "ben")
		if shown := n.Shown(mine); len(shown) > 0 {
			t.Errorf("the log has %q", shown)
		}
	})
}

// otherFormat simulates a voter of a release with another index format.
type otherFormat struct{ statePeers }

func (otherFormat) Index(_ context.Context, _ string, _ uint64, emit func([]byte) error) error {
	return cmp.Or(emit([]byte(`{"Format":1000}`)), emit([]byte("?")))
}

// If the voter has another index format, as during an upgrade, an edge node reads Kafka at once instead of retrying for
// a minute.
func TestEdgeOfAVoterWithAnotherFormat(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		edge := s.start("", "", nil, func(c *bridge.Config) { c.Peers = otherFormat{c.Peers.(statePeers)} })
		began := time.Now()
		if (&app{topic: "orders"}).want(edge, viaResync, "1 2 3"); time.Since(began) > time.Second {
			t.Errorf("after %v", time.Since(began))
		}
	})
}
