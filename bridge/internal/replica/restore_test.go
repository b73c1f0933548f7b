package replica_test

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
)

// A snapshot replaces everything that a group had. A partition that was not in the snapshot used to
// keep its old ledger. So it did not start with the others, and assigned other positions than the
// other nodes.
func TestSnapshotReplacesWhatItDoesNotHave(t *testing.T) {
	k := NewKafka()
	_, _, snapshot := history(t, k)
	n := NewRaft().AddNode(t, k, "n2")
	n.TopicsChanged(TopicMap("orders", 1, 1))
	if err := n.Restore(0, snapshot, nil); err != nil {
		t.Fatal(err)
	}
	if err := n.Restore(0, ledger.EncodeSnapshot(nil, nil), nil); err != nil {
		t.Fatal(err)
	}
	if n.Replica.StartedPartition(Orders0) != nil || len(n.Shown(Orders0)) > 0 {
		t.Errorf("the partition still exists, with %v", n.Shown(Orders0))
	}
	begin := &ledger.StartOp{TP: Orders0, Partitions: 1, AtStart: 1, First: 7}
	read := &ledger.BatchOp{TP: Orders0, From: 7, Next: 8, Records: []bridge.Record{{Offset: 7, Value: []byte("new")}}}
	for _, r := range n.Apply(0, 9, 1, EncodeOps([]ledger.Op{begin, read}), time.Now()).([]replica.OpResult) {
		if r.Refused {
			t.Errorf("%+v", r)
		}
	}
	n.WantShown(Orders0, "new@1,1")
}
