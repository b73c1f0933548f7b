package delivery

import (
	"testing"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
)

func TestQueuedGapCoversOnlyItsKindOfOlderLosses(t *testing.T) {
	gap := func(epoch bridge.Epoch, seqno bridge.Seqno, reason string) cache.Gap {
		return cache.Gap{At: bridge.Position{Epoch: epoch, Seqno: seqno}, Reason: reason}
	}
	head := bridge.Position{Epoch: 2, Seqno: 5}
	for name, c := range map[string]struct {
		queued, later cache.Gap
		covers        bool
	}{
		"up to the head": {gap(2, 1, bridge.ReasonUnreadable), gap(2, 5, bridge.ReasonUnreadable), true},
		"after the head": {gap(2, 1, bridge.ReasonUnreadable), gap(2, 6, bridge.ReasonUnreadable), false},
		"another reason": {gap(2, 1, bridge.ReasonUnreadable), gap(2, 5, bridge.ReasonEvicted), false},
		"another epoch":  {gap(1, 0, bridge.ReasonTruncated), gap(2, 0, bridge.ReasonTruncated), false},
	} {
		if got := newQueuedGap(c.queued, head).covers(c.later); got != c.covers {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
