package state_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/state"
	"github.com/tidewire/tidewire/cache"
)

// The record with the later timestamp wins, in whichever partition it is. A mapping shows only the subjects of that
// winner.
func TestKeyInTwoPartitions(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.order(1, "1", "anna")
		s.order(0, "1", "ben")
		s.order(0, "2", "anna")
		s.order(1, "2", "")
		n, all, ben := s.start(t.TempDir(), "", nil), &app{topic: "orders"}, new(app).mine("ben")
		if all.want(n, viaResync, "1"); all.got != 1 || n.StateTopics()[1].Scattered != 2 {
			t.Errorf("%d records; %+v", all.got, n.StateTopics())
		}
		new(app).mine("anna").want(n, viaResync, "")
		ben.want(n, viaResync, "ben/1")
		s.order(1, "1", "carl")
		ben.want(n, viaResync, "")
		all.want(n, viaResume, "1")
		if view, _ := n.Topic("orders"); !view.Strays || n.invalidatedKeys() != "" {
			t.Errorf("%+v, outdated %s", view, n.invalidatedKeys())
		}
		// A producer whose clock is behind makes the older record win again.
		s.k.Do(func() { s.k.Part(orders(1)).Append(bridge.Record{Key: []byte("1"), Value: []byte(`{}`), Timestamp: 1}) })
		time.Sleep(time.Second)
		if ben.want(n, viaResync, "ben/1"); n.invalidatedKeys() != "mine[ben/1 carl/1] orders[1]" {
			t.Errorf("outdated: %s", n.invalidatedKeys())
		}
	})
}

// A key that retention has deleted disappears within seconds for new, connected and resuming clients. That also holds
// on a node that was down or is new.
func TestRetention(t *testing.T) {
	for _, node := range []string{"running", "restarted", "new"} {
		t.Run(node, func(t *testing.T) {
			inShop(t, func(t *testing.T, s *shop) {
				s.threeOrders()
				dir := t.TempDir()
				n, all, anna := s.start(dir, "", nil), &app{topic: "orders"}, new(app).mine("anna")
				all.sync(n)
				anna.sync(n)
				if node != "running" {
					n.Stop()
				}
				s.k.Evict(Orders0, 1)
				time.Sleep(2 * state.WatchInterval)
				switch node {
				case "running":
					if n.invalidatedKeys() != "mine[anna/1] orders[1]" {
						t.Errorf("outdated: %s", n.invalidatedKeys())
					}
				case "new":
					n = s.start(t.TempDir(), "", nil)
				default:
					n = s.start(dir, "", nil)
				}
				time.Sleep(time.Minute)
				if node == "running" { // The resync point must survive a crash.
					n = s.start(n.crash(dir), "", nil)
					time.Sleep(time.Minute)
				}
				s.order(1, "4", "ben")
				all.want(n, viaResync, "2 3 4")
				anna.want(n, viaResync, "anna/2")
				all.want(n, viaResume, "2 3 4")
			})
		})
	}
}

// A key is written and then deleted by retention while a node is down, and a client gets it from another node. The
// client must resync on the first node, even though none of that node's own keys has expired.
func TestRetentionOfAKeyThatANodeNeverHad(t *testing.T) {
	for _, interrupted := range []bool{false, true} {
		inShop(t, func(t *testing.T, s *shop) {
			s.order(1, "3", "ben")
			s.order(0, "1", "anna")
			dir, all, anna := t.TempDir(), &app{topic: "orders"}, new(app).mine("anna")
			n := s.start(dir, "", nil)
			new(app).mine("anna").want(n, viaResync, "anna/1")
			n.Stop()
			s.order(0, "2", "anna")
			s.order(0, "1", "anna")
			other := s.start(t.TempDir(), "", nil)
			all.want(other, viaResync, "1 2 3")
			anna.want(other, viaResync, "anna/1 anna/2")
			other.Stop()
			s.k.Evict(Orders0, 2)
			if interrupted { // The node's file advances past the deleted records, but its build does not finish.
				n = s.start(dir, "", nil, func(c *bridge.Config) { c.Replayer = emptyReplays{c.Replayer, "orders"} })
				time.Sleep(time.Minute)
				n.Stop()
			}
			n = s.start(dir, "", nil)
			time.Sleep(time.Minute)
			all.want(n, viaResync, "1 3")
			anna.want(n, viaResync, "anna/1")
		})
	}
}

// Kafka removes a tombstone that the node has not read, because the node was down or the cluster was not consuming.
func TestDeletionThatNobodySaw(t *testing.T) {
	for _, down := range []string{"the node", "the cluster", "neither"} {
		for _, away := range []time.Duration{time.Minute, 2 * time.Hour} {
			inShop(t, func(t *testing.T, s *shop) {
				s.threeOrders()
				dir := t.TempDir()
				n, all := s.start(dir, "", nil), &app{topic: "orders"}
				all.sync(n)
				if down != "neither" {
					n.Stop()
				}
				s.leader.Depose()
				s.order(0, "1", "")
				s.order(0, "4", "ben")
				s.order(0, "4", "ben")
				time.Sleep(away)
				if away > s.deleteRetention {
					s.compact()
				} else { // An offset gap alone, without a long lag, must not cause a rebuild.
					s.k.Do(func() { p := s.k.Part(Orders0); p.Records = append(p.Records[:3:3], p.Records[4]) })
				}
				if down == "the cluster" { // The node loads its file before the coordinator resumes consuming.
					n = s.start(dir, "", nil)
					time.Sleep(time.Second)
				}
				s.leader.TakeLead()
				if time.Sleep(time.Second); down == "the node" {
					n = s.start(dir, "", nil)
				}
				all.want(n, away < s.deleteRetention, "2 3 4")
			})
		}
	}
}

// After a mapping has changed, clients must resync on the node that restarted with it. They must also resync on every
// node for as long as the nodes' mappings differ, whatever positions they reach meanwhile.
func TestMappingThatChanges(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		dirs := []string{t.TempDir(), t.TempDir()}
		first, second := s.start(dirs[0], "", nil), s.start(dirs[1], "", nil)
		prefetched, late, all := &app{topic: "mine"}, &app{topic: "mine"}, &app{topic: "orders"}
		prefetched.sync(first)
		all.sync(first)
		first.Stop()
		first = s.start(dirs[0], ofSeller, nil)
		prefetched.want(first, viaResync, "seller/1 seller/2 seller/3")
		first.wantFetched("for another mapping", 0)
		time.Sleep(time.Minute)
		s.order(0, "4", "ben")
		late.want(second, viaResync, "anna/1 anna/2 ben/3 ben/4")
		second.Stop()
		time.Sleep(time.Minute)
		s.order(0, "4", "")
		late.want(first, viaResync, "seller/1 seller/2 seller/3")
		late.want(first, viaResume, "seller/1 seller/2 seller/3")
		all.want(first, viaResume, "1 2 3")
	})
}

// A single node detects from its own disk that its mapping has changed.
func TestMappingThatChangesOnOneNode(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		dir := t.TempDir()
		n, anna := s.start(dir, "", nil), new(app).mine("anna")
		anna.sync(n)
		n.Stop()
		s.leader.Depose() // Without a leader, no node compares settings.
		anna.want(s.start(dir, ofSeller, nil), viaResync, "")
	})
}

// A mapping is changed and then changed back, and a client has got its list in between. A voter that was down the whole
// time must learn of that from another voter. A voter whose files were replaced by older ones must learn of it from its
// saved settings.
func TestMappingThatChangesBack(t *testing.T) {
	for _, voter := range []string{"was down", "has old files"} {
		inShop(t, func(t *testing.T, s *shop) {
			s.threeOrders()
			dir, other := filepath.Join(t.TempDir(), "state"), t.TempDir()
			n := s.start(dir, "", nil)
			time.Sleep(time.Minute)
			old := n.crash(dir)
			if voter == "was down" {
				s.start(other, "", nil).Stop()
			} else {
				other = dir
			}
			n = s.start(other, ofSeller, nil)
			all := &app{topic: "mine"}
			all.want(n, viaResync, "seller/1 seller/2 seller/3")
			n.Stop()
			if voter == "was down" {
				s.start(other, "", nil)
				time.Sleep(time.Minute)
			} else {
				s.leader.Depose() // Without a leader, no node compares settings.
				if err := errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(old))); err != nil {
					t.Fatal(err)
				}
			}
			n = s.start(dir, "", nil)
			if all.want(n, viaResync, "anna/1 anna/2 ben/3"); voter == "was down" { // The client must have to resync only once.
				time.Sleep(time.Minute)
				s.order(0, "4", "ben")
				all.sync(n)
				n.Stop()
				all.want(s.start(dir, "", nil), viaResume, "anna/1 anna/2 ben/3 ben/4")
			}
		})
	}
}

// While Kafka does not say which topics it compacts, clients are told to try again, not that there is
// no state.
func TestStateWhileKafkaDoesNotAnswer(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		s.k.Do(func() { s.k.Away = true })
		n := s.start(t.TempDir(), "", nil)
		time.Sleep(time.Minute)
		if _, err := n.State(Context(t), bridge.StateQuery{TP: Orders0, Prefix: true, Most: 9}); !errors.As(err, new(*bridge.UnavailableError)) {
			t.Errorf("without Kafka: %v", err)
		}
		s.k.Do(func() { s.k.Away = false })
		time.Sleep(2 * state.WatchInterval)
		(&app{topic: "orders"}).want(n, viaResync, "1 2 3")
	})
}

func withCache(bytes int64) Option {
	return func(c *bridge.Config) { c.Cache = cache.NewStore(cache.Config{Budget: bytes}) }
}

// withIndexMemory sizes a node's cache so that its indexes may take the given number of bytes.
func withIndexMemory(bytes int64) Option { return withCache(bytes / 7 * 8) }

// A user who publishes long keys is rejected before the topic's state is disabled. Other users can still publish, and
// that user can still change existing keys.
func TestOneUserCannotFillTheIndex(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		n := s.start(t.TempDir(), "", nil, withIndexMemory(512<<10))
		publish := func(user, key string, value []byte) error {
			_, err := n.Publish(Context(t), bridge.PublishRequest{Topic: "orders", Key: []byte(key), Value: value, User: user})
			time.Sleep(10 * time.Millisecond)
			return err
		}
		long := func(i int) string { return fmt.Sprint(i, strings.Repeat("x", 2000)) }
		for _, user := range []string{"eve", ""} {
			for i := 0; publish(user, long(i)+user, []byte(`{"c":"eve"}`)) != bridge.ErrOverShare; i++ {
				if i == 1000 {
					t.Fatalf("%q is never refused", user)
				}
			}
		}
		time.Sleep(time.Minute)
		if err := errors.Join(publish("anna", "4", []byte(`{"c":"anna"}`)), publish("eve", long(0)+"eve", nil)); err != nil {
			t.Error(err)
		}
		new(app).mine("anna").want(n, viaResync, "anna/1 anna/2 anna/4")
	})
}

// Tombstones are evicted before a topic's state is disabled, and cached records are evicted to make room for the index.
func TestIndexesReclaimMemory(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		n, all := s.start(t.TempDir(), "", nil, withIndexMemory(512<<10)), &app{topic: "orders"}
		all.sync(n)
		s.writeLargeOrders(300) // This is more than the cache can hold.
		for i := range 40 {
			s.k.Do(func() {
				for k := range 1000 {
					s.k.Part(orders(1)).Append(bridge.Record{Key: fmt.Appendf(nil, "gone-%d-%d", k, i)})
				}
			})
			time.Sleep(time.Second)
		}
		if recovered := all.sync(n); recovered || len(all.held) != 300 {
			t.Errorf("%d keys, by changes %v", len(all.held), recovered)
		}
	})
}
