package delivery

import (
	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
)

// A partition has a gap before each record that follows a missed one, and most of those records are of other subjects.
// An app may reload for each gap, so a subscription gets only the first of several with none of its records in between.

// A queuedGap is the last gap of a cursor, for as long as no record has followed it. The zero value is none.
type queuedGap struct {
	reason string
	epoch  bridge.Epoch
	// head is the partition's head from before the gap was queued. A reload that the gap causes may miss later records.
	head bridge.Position
}

func newQueuedGap(gap cache.Gap, head bridge.Position) queuedGap {
	return queuedGap{reason: gap.Reason, epoch: gap.At.Epoch, head: head}
}

// covers reports whether a later gap would tell the client nothing new.
func (q queuedGap) covers(gap cache.Gap) bool {
	return q.reason == gap.Reason && q.epoch == gap.At.Epoch && !gap.At.After(q.head)
}
