package bridge_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
)

// The disks of all nodes are restored from a copy that is a few failovers old. 28 of 64 subscribers
// used to lose records without a gap.
func TestDisksFromABackup(t *testing.T) {
	k, r, clock := NewKafka(), NewRaft(), tickingClock() // the clock does not go back with the disks
	r.Counts = false
	n := r.AddNode(t, k, "n1", clock)
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	k.Write(Orders0, "", "a", "b")
	n.WantNext(Orders0, 2)
	backup, term := n.TakeSnapshot(), r.Group(0).Term
	had := []bridge.Position{n.Head()} // the head after each number of records
	for i, v := range []string{"c", "d", "e"} {
		n.TakeLead()
		k.Write(Orders0, "", v)
		n.WantNext(Orders0, bridge.Offset(3+i))
		had = append(had, n.Head())
	}
	n.Depose()

	r = NewRaft()
	r.Counts = false
	r.Group(0).Term = term
	n = r.AddNode(t, k, "n1", clock)
	if err := n.Restore(0, backup, nil); err != nil {
		t.Fatal(err)
	}
	n.TopicsChanged(TopicMap("orders", 1, 1))
	n.TakeLead()
	k.Write(Orders0, "", "f")
	n.WantNext(Orders0, 6)
	for i, p := range had {
		res, err := n.Resolve(Context(t), Orders0, p)
		if known := i == 0; err != nil || known != (res.Verdict != bridge.Lost) {
			t.Errorf("a reader of %d records at %v: %+v %v", i+2, p, res, err)
		}
		// The reader continues at the start of the backup's epoch, because the ledger cannot tell
		// whether that epoch has grown since the restore.
		if got := fmt.Sprint(Replay(t, n.Bridge, Orders0, 2, 4)); res.Verdict == bridge.Lost && (res.Offset != 0 || len(got) == 0) {
			t.Errorf("a reader of %d records continues at %d", i+2, res.Offset)
		}
	}
}

// tickingClock advances by a second at each call.
func tickingClock() Option {
	begun := time.Now()
	return func(c *bridge.Config) {
		c.Now = func() time.Time { return NumberOrigin.AddDate(1, 0, 0).Add(1000 * time.Since(begun)) }
	}
}
