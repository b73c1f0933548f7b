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

// missDeletion deletes an order while the cluster is not consuming, and lets Kafka remove the tombstone.
func (s *shop) missDeletion(key string) {
	s.leader.Depose()
	s.order(0, key, "")
	s.order(0, "9", "ben")
	time.Sleep(2 * s.deleteRetention)
	s.compact()
}

// All nodes were down for a long time, and one loads its file before the cluster resumes consuming. It must still count
// as beyond delete retention when the offset gaps arrive, or it would keep the deleted key for ever.
func TestStalenessThatShowsAfterTheStart(t *testing.T) {
	// The cluster resumes either during the node's build or after it.
	for _, later := range []time.Duration{0, time.Minute} {
		inShop(t, func(t *testing.T, s *shop) {
			s.threeOrders()
			dir := t.TempDir()
			n := s.start(dir, "", nil)
			(&app{topic: "orders"}).sync(n) // This waits for the build. Otherwise the node would have no file yet.
			n.Stop()
			s.missDeletion("1")
			n = s.start(dir, "", nil)
			time.Sleep(later)
			s.leader.TakeLead()
			time.Sleep(time.Minute)
			(&app{topic: "orders"}).want(n, viaResync, "2 3 9")
		})
	}
}

// A node without a file replays records from the Raft log that date from before a long outage. It must not index them,
// because Kafka may have deleted their keys since.
func TestOldEntriesDoNotBringKeysBack(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		time.Sleep(time.Second) // This waits until the cluster consumes the topic.
		n := &shopNode{s: s}
		n.Node = s.raft.AddNode(t, s.k, "n1", func(c *bridge.Config) { c.StateDir, c.Policies = t.TempDir(), s })
		s.threeOrders()
		s.missDeletion("1")
		s.leader.TakeLead()
		n.WantNext(Orders0, 4)
		n.TopicsChanged(TopicMap("orders", 2, 1)) // The node starts to build the index only now.
		(&app{topic: "orders"}).want(n, viaResync, "2 3 9")
	})
}

// The mapping changes while the files are lost, as on nodes with ephemeral disks. The old settings are unknown, so
// clients must resync.
func TestMappingThatChangesWithoutAFile(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		later := func(c *bridge.Config) { c.Now = func() time.Time { return NumberOrigin.Add(time.Hour) } }
		time.Sleep(time.Second)
		s.leader.TakeLead() // This starts a second epoch, because the first has no start time.
		s.threeOrders()
		n, all := s.start(t.TempDir(), "", nil), &app{topic: "mine"}
		all.sync(n)
		n.Stop()
		s.leader.Depose() // Without a leader, no node compares settings.
		n = s.start(t.TempDir(), ofSeller, nil, later)
		all.want(n, viaResync, "seller/1 seller/2 seller/3")
	})
}

// After an upgrade from a release without a disk store, clients resume normally. But they must resync if the files are
// lost later.
func TestStateGoesOnAfterAnUpgrade(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		later := func(c *bridge.Config) {
			c.Restarted, c.Now = true, func() time.Time { return NumberOrigin.Add(time.Hour) }
		}
		time.Sleep(time.Second)
		s.leader.TakeLead() // This starts a second epoch, because the first has no start time.
		s.threeOrders()
		n, all := s.start(t.TempDir(), "", nil), &app{topic: "mine"}
		all.sync(n)
		n.Stop()
		dir := t.TempDir()
		n = s.start(dir, "", nil, later)
		all.want(n, viaResume, "anna/1 anna/2 ben/3")
		n.Stop()
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		all.want(s.start(dir, "", nil, later), viaResync, "anna/1 anna/2 ben/3")
	})
}

type projectingEncoder struct{ bridge.Encoder }

func (projectingEncoder) Cuts(string) bool { return true }

// Releases without a disk store could not project fields. So if the upgrade also configures a projection, the settings
// have changed and clients must resync.
func TestStateStartsAgainAfterAnUpgradeWithFields(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		time.Sleep(time.Second)
		s.leader.TakeLead() // This starts a second epoch, because the first has no start time.
		s.threeOrders()
		n, all := s.start(t.TempDir(), "", nil), &app{topic: "mine"}
		all.sync(n)
		n.Stop()
		all.want(s.start(t.TempDir(), "", nil, func(c *bridge.Config) {
			c.Restarted, c.Now, c.Encoder = true, func() time.Time { return NumberOrigin.Add(time.Hour) }, projectingEncoder{c.Encoder}
		}), viaResync, "anna/1 anna/2 ben/3")
	})
}

// The node is not yet beyond delete retention when it starts, but gets there while it cannot reach Kafka.
func TestOutageThatContinuesAfterTheStart(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		dir := t.TempDir()
		n, all := s.start(dir, "", nil), &app{topic: "orders"}
		all.sync(n)
		n.Stop()
		s.order(0, "1", "")
		s.order(0, "9", "ben")
		s.k.Do(func() { s.k.Away = true })
		n = s.start(dir, "", nil)
		time.Sleep(2 * s.deleteRetention)
		s.compact()
		s.k.Do(func() { s.k.Away = false })
		time.Sleep(time.Minute)
		all.want(n, viaResync, "2 3 9")
	})
}

// stallingReplays returns only the first record of the first partition, and then calls stall. Later replays work
// normally.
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

// A new node has read an order when it loses its connection to Kafka. During the outage Kafka removes that order's
// tombstone.
func TestOutageWithinTheFirstBuild(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		s.order(0, "1", "")
		s.order(0, "9", "ben")
		n := s.start(t.TempDir(), "", nil, func(c *bridge.Config) {
			c.Replayer = &stallingReplays{c.Replayer, func() { time.Sleep(2 * s.deleteRetention); s.compact() }}
		})
		time.Sleep(2*s.deleteRetention + time.Minute)
		(&app{topic: "orders"}).want(n, viaResync, "2 3 9")
	})
}

// This is like the test above, but the node also gets a Raft snapshot during the outage. The new generation must not
// reset the measurement of its lag.
func TestOutageAndSnapshotWithinTheFirstBuild(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		s.order(0, "1", "")
		s.order(0, "9", "ben")
		back := make(chan struct{})
		n := s.start(t.TempDir(), "", nil, func(c *bridge.Config) { c.Replayer = &stallingReplays{c.Replayer, func() { <-back }} })
		s.raft.Hold(0, n.ID, true)
		s.order(0, "8", "ben")
		time.Sleep(2 * s.deleteRetention)
		s.compact()
		n.Join(s.leader.TakeSnapshot())
		close(back)
		time.Sleep(time.Minute)
		(&app{topic: "orders"}).want(n, viaResync, "2 3 8 9")
	})
}

// failingOffsets fails all requests for end offsets until a given time.
type failingOffsets struct {
	bridge.Offsets
	until time.Time
}

func (b failingOffsets) Latest(ctx context.Context, tp bridge.TopicPartition) (bridge.Offset, error) {
	if time.Now().Before(b.until) {
		return 0, errors.New("Kafka is away")
	}
	return b.Offsets.Latest(ctx, tp)
}

// The first build has read all records when the whole cluster loses Kafka. The offset gap then arrives as a live batch,
// through the ledger.
func TestOutageAtTheEndOfTheFirstBuild(t *testing.T) {
	// The node reaches Kafka again either before the cluster does or after it.
	for _, blind := range []time.Duration{-time.Minute, time.Minute} {
		inShop(t, func(t *testing.T, s *shop) {
			s.threeOrders()
			n := s.start(t.TempDir(), "", nil, func(c *bridge.Config) {
				c.Offsets = failingOffsets{c.Offsets, time.Now().Add(2*s.deleteRetention + blind)}
			})
			s.missDeletion("1")
			s.leader.TakeLead()
			time.Sleep(2 * time.Minute)
			(&app{topic: "orders"}).want(n, viaResync, "2 3 9")
		})
	}
}

// The node reaches Kafka again within delete.retention.ms, but the cluster resumes consuming only after that time.
func TestOutageThatContinuesAfterTheFirstBuild(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		n := s.start(t.TempDir(), "", nil, failOffsetsFor(s.deleteRetention*9/10))
		s.leader.Depose()
		s.order(0, "1", "")
		s.order(0, "9", "ben")
		time.Sleep(s.deleteRetention * 3 / 2)
		s.compact()
		s.leader.TakeLead()
		time.Sleep(2 * time.Minute)
		(&app{topic: "orders"}).want(n, viaResync, "2 3 9")
	})
}

// Kafka is unreachable when a node starts, so the node knows delete.retention.ms only from its manifest.
func TestStaleFileWhileKafkaIsUnreachable(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		dir := t.TempDir()
		n, all := s.start(dir, "", nil), &app{topic: "orders"}
		all.sync(n)
		n.Stop()
		s.order(0, "1", "")
		s.order(0, "9", "ben")
		time.Sleep(2 * s.deleteRetention)
		s.compact()
		s.k.Do(func() { s.k.Away = true })
		n = s.start(dir, "", nil)
		time.Sleep(time.Minute)
		s.k.Do(func() { s.k.Away = false })
		time.Sleep(time.Minute)
		all.want(n, viaResync, "2 3 9")
	})
}
