package bridge_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
)

// This file tests what an unclean election in Kafka does to a log that was read, and how the ledger
// handles it. The fake answers as Kafka does (KIP-320, KIP-279).

// The new leader's log ends before our offset, and grows beyond it before the next fetch. So our
// offset 5 is in range again, although the records before it have changed. X, Y and Z used never to
// be shown.
func TestTruncatedAndGrownAgain(t *testing.T) {
	k, _, n := Electing(t)
	k.Change(func() {
		k.Elect(Orders0, 2)
		k.Write(Orders0, "", "X", "Y", "Z", "W", "V")
	})
	n.WantShown(Orders0, append(slices.Clone(OldAtoE), "GAP:truncated@2,0", "X@2,1", "Y@2,2", "Z@2,3", "W@2,4", "V@2,5")...)
	res, err := n.Resolve(Context(t), Orders0, At(1, 1))
	if err != nil || res.Verdict != bridge.FromCache { // the cache has b to e, and the gap
		t.Errorf("%+v %v", res, err)
	}
	for p, want := range map[bridge.Position]ledger.Onward{
		At(1, 1): {Next: 1, Truncated: true, LostFrom: At(1, 3), LostTo: At(1, 5)},
		At(1, 4): {Next: 2, Truncated: true, LostFrom: At(1, 5), LostTo: At(1, 5)},
		At(1, 5): {Next: 2},
	} {
		n.Replica.StartedPartition(Orders0).View(func(l *ledger.Ledger) {
			if got, ok := l.Epochs().Resolve(p); !ok || got != want {
				t.Errorf("%v: %+v %v, want %+v", p, got, ok, want)
			}
		})
	}
}

// The new log has a new record, but is still shorter than our offset. The new epoch used to start
// at the end of the log, so X was never shown.
func TestTruncatedAndGrownALittle(t *testing.T) {
	k, _, n := Electing(t)
	k.Change(func() {
		k.Elect(Orders0, 2)
		k.Write(Orders0, "", "X")
	})
	n.WantShown(Orders0, append(slices.Clone(OldAtoE), "GAP:truncated@2,0", "X@2,1")...)
}

// The log is truncated while no coordinator reads it: the next one knows from the ledger what was
// read.
func TestTruncatedBetweenCoordinators(t *testing.T) {
	k, r, n := Electing(t)
	n.Depose()
	n2 := r.AddNode(t, k, "n2")
	n2.TopicsChanged(TopicMap("orders", 1, 1))
	if err := n2.Restore(0, n.TakeSnapshot(), nil); err != nil {
		t.Fatal(err)
	}
	r.Group(0).Applied["n2"] = len(r.Entries(0))
	k.Elect(Orders0, 3)
	k.Write(Orders0, "", "X", "Y", "Z")
	n2.TakeLead()
	n.WantShown(Orders0, append(slices.Clone(OldAtoE), "GAP:truncated@2,0", "X@2,1", "Y@2,2", "Z@2,3")...)
}

// A clean election has no effect.
func TestCleanElections(t *testing.T) {
	k, _, n := Electing(t)
	want := slices.Clone(OldAtoE)
	for i := range 3 * maxLeaders {
		k.Elect(Orders0, bridge.Offset(5+i))
		k.Write(Orders0, "", fmt.Sprint(i))
		want = append(want, fmt.Sprintf("%d@1,%d", i, 6+i))
	}
	n.WantShown(Orders0, want...)
	n.Replica.StartedPartition(Orders0).View(func(l *ledger.Ledger) {
		if len(l.Leaders()) != maxLeaders || l.Leaders().Last() != 3*maxLeaders {
			t.Errorf("leaders %v", l.Leaders())
		}
	})
}

// There are two unclean elections. B leads after A, with a shorter log, which is read. Then A leads
// again, with records that only A had. The logs differ from the start of B's records, not from the
// end of A's.
func TestTruncatedToAnOlderLog(t *testing.T) {
	k, _, n := Electing(t) // A has a to e, and B has them all
	k.Elect(Orders0, 5)    // B
	k.Write(Orders0, "", "f", "g")
	n.WantNext(Orders0, 7)
	k.Change(func() { // A had two more records, and leads again with the records of its epoch and new ones
		k.Truncate(Orders0, 5)
		k.Do(func() { k.Part(Orders0).Leaders = ledger.LeaderList{{Leader: 0, First: 0}} })
		k.Write(Orders0, "", "F", "G", "H", "I")
		k.Do(func() { k.Part(Orders0).Leaders = ledger.LeaderList{{Leader: 0, First: 0}, {Leader: 2, First: 8}} })
	})
	n.WantShown(Orders0, append(slices.Clone(OldAtoE), "f@1,6", "g@1,7", "GAP:truncated@2,0", "F@2,1", "G@2,2", "H@2,3", "I@2,4")...)
}

// Kafka is restored from a backup: its log is shorter, and continues in an epoch below the last one
// that was read.
func TestRestoredFromABackup(t *testing.T) {
	k, _, n := Electing(t)
	k.Elect(Orders0, 5)
	k.Elect(Orders0, 5)
	k.Write(Orders0, "", "f", "g")
	n.WantNext(Orders0, 7)
	k.Change(func() {
		k.Truncate(Orders0, 3)
		k.Do(func() { k.Part(Orders0).Leaders = ledger.LeaderList{{Leader: 0, First: 0}, {Leader: 1, First: 3}} })
		k.Write(Orders0, "", "X", "Y", "Z", "W", "V")
	})
	n.WantShown(Orders0, append(slices.Clone(OldAtoE), "f@1,6", "g@1,7", "GAP:truncated@2,0", "X@2,1", "Y@2,2", "Z@2,3", "W@2,4", "V@2,5")...)
}

// The backup is older than all records that were read, so the ledger knows none of its leader
// epochs. X and Y used never to be shown.
func TestRestoredFromABackupOlderThanTheFirstRead(t *testing.T) {
	k, r := NewKafka(), NewRaft()
	k.Elect(Orders0, 0)
	k.Write(Orders0, "", "a", "b", "c", "d", "e")
	k.Elect(Orders0, 5)
	k.Elect(Orders0, 5)
	n := r.AddNode(t, k, "n1", func(c *bridge.Config) { c.Start = bridge.StartPolicy{} })
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	n.WantNext(Orders0, 5)
	k.Write(Orders0, "", "f", "g")
	n.WantNext(Orders0, 7)
	k.Change(func() {
		k.Truncate(Orders0, 3)
		k.Do(func() { k.Part(Orders0).Leaders = ledger.LeaderList{{Leader: 0, First: 0}, {Leader: 1, First: 3}} })
		k.Write(Orders0, "", "X", "Y", "Z")
	})
	n.WantShown(Orders0, "f@1,1", "g@1,2", "GAP:truncated@2,0", "X@2,1", "Y@2,2", "Z@2,3")
}

// Kafka deletes records that were not read, and its leader changes among them. The next record does
// not directly follow those that were read, so the logs cannot be compared there.
func TestEvictedOverAnElection(t *testing.T) {
	k, _, n := Electing(t)
	k.Change(func() {
		k.Write(Orders0, "", "f", "g")
		k.Elect(Orders0, 7)
		k.Write(Orders0, "", "h", "i", "j")
		k.Evict(Orders0, 9)
	})
	n.WantShown(Orders0, append(slices.Clone(OldAtoE), "GAP:evicted@2,0", "j@2,1")...)
	n.TakeLead()
	k.Write(Orders0, "", "k")
	n.WantShown(Orders0, append(slices.Clone(OldAtoE), "GAP:evicted@2,0", "j@2,1", "k@3,1")...)
}
