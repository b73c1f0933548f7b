package state_test

import (
	"context"
	"errors"
	"os"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
)

// missDeletion deletes an order while the cluster reads nothing, and lets Kafka forget that.
func (s *shop) missDeletion(key string) {
	s.leader.Depose()
	s.order(0, key, "")
	s.order(0, "9", "ben")
	time.Sleep(2 * s.keeps)
	s.compact()
}

// All nodes were down for long, and one has loaded its file before the cluster reads on. It took the
// holes that came then for new ones, and kept the deleted key for ever.
func TestStalenessThatShowsAfterTheStart(t *testing.T) {
	for _, later := range []time.Duration{0, time.Minute} { // while it waits for the cluster, and after that
		inShop(t, func(t *testing.T, s *shop) {
			s.threeOrders()
			dir := t.TempDir()
			n := s.start(dir, "", nil)
			(&app{topic: "orders"}).visit(n) // else it has no file yet
			n.Stop()
			s.missDeletion("1")
			n = s.start(dir, "", nil)
			time.Sleep(later)
			s.leader.TakeLead()
			time.Sleep(time.Minute)
			(&app{topic: "orders"}).want(n, whole, "2 3 9")
		})
	}
}

// A node without a file gets records from before a long gap from Raft's log. It used to index those,
// although Kafka no longer had them.
func TestOldEntriesDoNotBringKeysBack(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		time.Sleep(time.Second) // until the cluster reads the topic
		n := &shopNode{s: s}
		n.Node = s.raft.AddNode(t, s.k, "n1", func(c *bridge.Config) { c.StateDir, c.Policies = t.TempDir(), s })
		s.threeOrders()
		s.missDeletion("1")
		s.leader.TakeLead()
		n.WantNext(Orders0, 4)
		n.TopicsChanged(TopicMap("orders", 2, 1)) // only now does it build the index
		(&app{topic: "orders"}).want(n, whole, "2 3 9")
	})
}

// The mapping changes while the files are lost, as on nodes without lasting disks. Nothing says what it
// was before, and apps were told to keep their lists.
func TestMappingThatChangesWithoutAFile(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		later := func(c *bridge.Config) { c.Now = func() time.Time { return NumberOrigin.Add(time.Hour) } }
		time.Sleep(time.Second)
		s.leader.TakeLead() // the first epoch has no time
		s.threeOrders()
		n, all := s.start(t.TempDir(), "", nil), &app{topic: "mine"}
		all.visit(n)
		n.Stop()
		s.leader.Depose() // nobody compares settings
		n = s.start(t.TempDir(), ofSeller, nil, later)
		all.want(n, whole, "seller/1 seller/2 seller/3")
	})
}

// A release has left no files. Apps go on after the upgrade, but not after the files were lost.
func TestStateGoesOnAfterAnUpgrade(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		later := func(c *bridge.Config) {
			c.Restarted, c.Now = true, func() time.Time { return NumberOrigin.Add(time.Hour) }
		}
		time.Sleep(time.Second)
		s.leader.TakeLead() // the first epoch has no time
		s.threeOrders()
		n, all := s.start(t.TempDir(), "", nil), &app{topic: "mine"}
		all.visit(n)
		n.Stop()
		dir := t.TempDir()
		n = s.start(dir, "", nil, later)
		all.want(n, changes, "anna/1 anna/2 ben/3")
		n.Stop()
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		all.want(s.start(dir, "", nil, later), whole, "anna/1 anna/2 ben/3")
	})
}

type cuttingEncoder struct{ bridge.Encoder }

func (cuttingEncoder) Cuts(string) bool { return true }

// No release without files hid fields, so apps start again if the upgrade comes with a list of them.
func TestStateStartsAgainAfterAnUpgradeWithFields(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		time.Sleep(time.Second)
		s.leader.TakeLead() // the first epoch has no time
		s.threeOrders()
		n, all := s.start(t.TempDir(), "", nil), &app{topic: "mine"}
		all.visit(n)
		n.Stop()
		all.want(s.start(t.TempDir(), "", nil, func(c *bridge.Config) {
			c.Restarted, c.Now, c.Encoder = true, func() time.Time { return NumberOrigin.Add(time.Hour) }, cuttingEncoder{c.Encoder}
		}), whole, "anna/1 anna/2 ben/3")
	})
}

// The gap is short when the node starts, and grows while it cannot reach Kafka.
func TestOutageThatContinuesAfterTheStart(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		dir := t.TempDir()
		n, all := s.start(dir, "", nil), &app{topic: "orders"}
		all.visit(n)
		n.Stop()
		s.order(0, "1", "")
		s.order(0, "9", "ben")
		s.k.Do(func() { s.k.Away = true })
		n = s.start(dir, "", nil)
		time.Sleep(2 * s.keeps)
		s.compact()
		s.k.Do(func() { s.k.Away = false })
		time.Sleep(time.Minute)
		all.want(n, whole, "2 3 9")
	})
}

// stallingReplays gives the first record of the first partition, and then calls stall, once.
type stallingReplays struct {
	bridge.Replayer
	stall func()
}

func (s *stallingReplays) Replay(ctx context.Context, r bridge.ReplayRange, emit func(bridge.Fetched) error) error {
	if r.TP != Orders0 || s.stall == nil {
		return s.Replayer.Replay(ctx, r, emit)
	}
	r.To = 1
	err := s.Replayer.Replay(ctx, r, emit)
	s.stall()
	s.stall = nil
	return err
}

// A new node has read an order when it loses Kafka, which forgets the order's deletion meanwhile.
func TestOutageWithinTheFirstBuild(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		s.order(0, "1", "")
		s.order(0, "9", "ben")
		n := s.start(t.TempDir(), "", nil, func(c *bridge.Config) {
			c.Replayer = &stallingReplays{c.Replayer, func() { time.Sleep(2 * s.keeps); s.compact() }}
		})
		time.Sleep(2*s.keeps + time.Minute)
		(&app{topic: "orders"}).want(n, whole, "2 3 9")
	})
}

// The same, but the node gets a snapshot before it reads on. That used to stop the clock.
func TestOutageAndSnapshotWithinTheFirstBuild(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		s.order(0, "1", "")
		s.order(0, "9", "ben")
		back := make(chan struct{})
		n := s.start(t.TempDir(), "", nil, func(c *bridge.Config) { c.Replayer = &stallingReplays{c.Replayer, func() { <-back }} })
		s.raft.Hold(0, n.ID, true)
		s.order(0, "8", "ben")
		time.Sleep(2 * s.keeps)
		s.compact()
		n.Join(s.leader.TakeSnapshot())
		close(back)
		time.Sleep(time.Minute)
		(&app{topic: "orders"}).want(n, whole, "2 3 8 9")
	})
}

// blindOffsets does not say where partitions end until a time.
type blindOffsets struct {
	bridge.Offsets
	until time.Time
}

func (b blindOffsets) Latest(ctx context.Context, tp bridge.TopicPartition) (bridge.Offset, error) {
	if time.Now().Before(b.until) {
		return 0, errors.New("Kafka is away")
	}
	return b.Offsets.Latest(ctx, tp)
}

// The first build has all records when the whole cluster loses Kafka. The hole comes through the ledger then.
func TestOutageAtTheEndOfTheFirstBuild(t *testing.T) {
	for _, blind := range []time.Duration{-time.Minute, time.Minute} { // the node finds Kafka before the cluster, and after it
		inShop(t, func(t *testing.T, s *shop) {
			s.threeOrders()
			n := s.start(t.TempDir(), "", nil, func(c *bridge.Config) {
				c.Offsets = blindOffsets{c.Offsets, time.Now().Add(2*s.keeps + blind)}
			})
			s.missDeletion("1")
			s.leader.TakeLead()
			time.Sleep(2 * time.Minute)
			(&app{topic: "orders"}).want(n, whole, "2 3 9")
		})
	}
}

// The node finds Kafka again before the gap is too long, and the cluster only after that.
func TestOutageThatContinuesAfterTheFirstBuild(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		n := s.start(t.TempDir(), "", nil, blindFor(s.keeps*9/10))
		s.leader.Depose()
		s.order(0, "1", "")
		s.order(0, "9", "ben")
		time.Sleep(s.keeps * 3 / 2)
		s.compact()
		s.leader.TakeLead()
		time.Sleep(2 * time.Minute)
		(&app{topic: "orders"}).want(n, whole, "2 3 9")
	})
}

// Kafka is away when a node starts, so only the file says how long it keeps deletions.
func TestStaleFileWhileKafkaIsUnreachable(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		dir := t.TempDir()
		n, all := s.start(dir, "", nil), &app{topic: "orders"}
		all.visit(n)
		n.Stop()
		s.order(0, "1", "")
		s.order(0, "9", "ben")
		time.Sleep(2 * s.keeps)
		s.compact()
		s.k.Do(func() { s.k.Away = true })
		n = s.start(dir, "", nil)
		time.Sleep(time.Minute)
		s.k.Do(func() { s.k.Away = false })
		time.Sleep(time.Minute)
		all.want(n, whole, "2 3 9")
	})
}
