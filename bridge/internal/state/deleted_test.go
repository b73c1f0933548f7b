package state_test

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/port"
)

// hasOnDisk reports whether any file in a directory contains a text.
func hasOnDisk(t *testing.T, dir, text string) (has bool) {
	t.Helper()
	if err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		has = has || bytes.Contains(content, []byte(text))
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return has
}

// A Debezium delete event contains the deleted row, and need not be followed by a tombstone. Compaction must still
// remove it from the disk.
func TestDeleteEventLeavesTheDisk(t *testing.T) {
	events := &port.RecordFormat{Name: "events", Value: port.Decoded, Convert: func(_ port.TopicID, r port.Record, _ func(port.SchemaID, bool) port.ValueReader) (port.Record, error) {
		if bytes.Contains(r.Value, []byte("deleted")) {
			r.Value = nil
		}
		return r, nil
	}}
	format := func(c *bridge.Config) { c.Formats = func(string) *port.RecordFormat { return events } }
	inShop(t, func(t *testing.T, s *shop) {
		s.threeOrders()
		dir := t.TempDir()
		n, all := s.start(dir, "", nil, format), &app{topic: "orders"}
		all.sync(n)
		time.Sleep(time.Second) // Without this wait, the compaction after the first save might remove the event too early.
		s.order(0, "1", "deleted alone")
		s.order(0, "2", "deleted with a conflict") // Partition 1 has a conflicting record for this key.
		if time.Sleep(time.Minute); !hasOnDisk(t, dir, "deleted alone") {
			t.Fatal("the event was never on the disk")
		}
		time.Sleep(13 * time.Hour)
		if dir = n.crash(dir); hasOnDisk(t, dir, "deleted alone") {
			t.Error("the deleted row is still on the disk")
		}
		n = s.start(dir, ofSeller, nil, format)
		all.want(n, viaResume, "3")
		(&app{topic: "mine"}).want(n, viaResync, "seller/3")
		n.wantFetched("after the compaction", 0)
	})
}

// deleteMany writes more tombstones to a partition than fit into a megabyte of index memory.
func (s *shop) deleteMany(partition int32) {
	for i := range 40 {
		s.k.Do(func() {
			for k := range 80 {
				if key := fmt.Appendf(nil, "%d-%d-%0500d", k, i, 0); port.PartitionFor(key, 2) == partition {
					s.k.Part(orders(partition)).Append(bridge.Record{Key: key})
				}
			}
		})
		time.Sleep(time.Second)
	}
}

// A running node evicts tombstones when they do not fit into memory. A starting node must do so too, instead of
// disabling the state.
func TestTombstonesAreEvictedDuringABuild(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		s.order(port.PartitionFor([]byte("1"), 2), "1", "anna")
		dir := t.TempDir()
		n, all := s.start(dir, "", nil, withIndexMemory(512<<10)), &app{topic: "mine"}
		all.want(n, viaResync, "anna/1")
		s.deleteMany(0)
		time.Sleep(time.Minute)
		for _, dir := range []string{n.crash(dir), t.TempDir()} {
			n = s.start(dir, "", nil, withIndexMemory(512<<10))
			(&app{topic: "orders"}).want(n, viaResync, "1")
			(&app{topic: "mine"}).want(n, viaResync, "anna/1")
			n.Stop()
		}
	})
}

// Each connection leaves tombstones in the topic of presence. They are evicted although memory is free, both by a running
// node and by one that starts.
func TestTombstonesOfPresenceAreLimited(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		asPresence := func(c *bridge.Config) { c.Presence = "orders" }
		s.order(port.PartitionFor([]byte("1"), 2), "1", "anna")
		running := s.start(t.TempDir(), "", nil, withIndexMemory(4<<20), asPresence)
		s.deleteMany(0)
		starting := s.start(t.TempDir(), "", nil, withIndexMemory(4<<20), asPresence)
		control := s.start(t.TempDir(), "", nil, withIndexMemory(4<<20))
		time.Sleep(time.Minute)
		(&app{topic: "orders"}).want(running, viaResync, "1")
		(&app{topic: "orders"}).want(starting, viaResync, "1")
		if a, b, all := running.IndexMemory().Bytes, starting.IndexMemory().Bytes, control.IndexMemory().Bytes; max(a, b) > all/2 {
			t.Errorf("the indexes take %d and %d bytes, and %d with all tombstones", a, b, all)
		}
	})
}

// A build evicts a tombstone, and then finds an older record of that key in another partition. It must read the topic a
// second time and serve the correct state, whether or not it knew beforehand that keys may be in several partitions.
func TestBuildThatEvictedATombstoneGivesNoWrongState(t *testing.T) {
	decoded := &port.RecordFormat{Name: "keys", Key: port.Decoded, Convert: func(_ port.TopicID, r port.Record, _ func(port.SchemaID, bool) port.ValueReader) (port.Record, error) {
		return r, nil
	}}
	for name, setting := range map[string]Option{
		"found late":   func(*bridge.Config) {},
		"librdkafka":   func(c *bridge.Config) { c.Librdkafka = true },
		"decoded keys": func(c *bridge.Config) { c.Formats = func(string) *port.RecordFormat { return decoded } },
	} {
		t.Run(name, func(t *testing.T) {
			inShop(t, func(t *testing.T, s *shop) {
				s.leader.Depose()
				own := port.PartitionFor([]byte("1"), 2)
				s.order(1-own, "1", "anna")
				s.order(own, "1", "")
				s.order(own, "2", "anna")
				s.deleteMany(own)
				// The cluster starts consuming after these records, so the coordinator sees no mispartitioned record.
				s.k.Do(func() {
					for tp, p := range s.k.Parts {
						s.k.Commits[tp] = bridge.CommitOffset{Offset: p.End}
					}
				})
				s.leader.TakeLead()
				var told atomic.Int32
				n := s.start(t.TempDir(), "", nil, withIndexMemory(512<<10), setting, onLog("a second time", func() { told.Add(1) }),
					func(c *bridge.Config) { c.Replayer = delayedReplays{c.Replayer, 1 - own} })
				time.Sleep(2 * time.Minute)
				(&app{topic: "orders"}).want(n, viaResync, "2")
				(&app{topic: "mine"}).want(n, viaResync, "anna/2")
				if told.Load() != 1 {
					t.Errorf("the log gives the reason for a second pass %d times", told.Load())
				}
			})
		})
	}
}

// delayedReplays delays the replays of one partition.
type delayedReplays struct {
	bridge.Replayer
	partition int32
}

func (l delayedReplays) Replay(ctx context.Context, r bridge.ReplayRange, emit func(bridge.Fetched) error) error {
	if r.TP.Partition == l.partition {
		time.Sleep(20 * time.Second)
	}
	return l.Replayer.Replay(ctx, r, emit)
}

// A few tombstones are not the reason why memory is full, so they do not justify reading a topic again. But the
// tombstones of all indexes count together, because each index may have few while their sum keeps a topic from fitting.
func TestWhenTombstonesAreWorthASecondPass(t *testing.T) {
	inShop(t, func(t *testing.T, s *shop) {
		const room = 2 << 20
		n := s.start(t.TempDir(), "", nil, withIndexMemory(room))
		for i := 0; !serviceOf(n).IsWorthSecondPass(); i++ {
			key := fmt.Sprintf("%d-%0500d", i, 0)
			s.order(0, key, "anna")
			if s.order(0, key, ""); i == 1000 {
				t.Fatalf("never: %+v", n.StateTopics())
			}
		}
		if all := n.StateTopics(); max(all[0].Bytes, all[1].Bytes) > room/16 || all[0].Bytes+all[1].Bytes < room/16 {
			t.Errorf("at %+v", all)
		}
	})
}
