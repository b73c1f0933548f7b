// Package doubt decides which clients that come back must get the whole state.
//
// A vector says which records a client has got. It does not say whether the client has learned of a
// change that has no record, or with which settings it got them. So after such a change a node doubts
// every client that comes back. Other nodes may notice the change a little later, so the doubt stays
// open for a while. Then it closes at the partitions' heads: a client with any later position was
// connected afterwards, and was told if it had to be.
package doubt

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

// A Doubt is that of a node about one topic. It is saved as JSON. The zero Doubt covers nobody.
type Doubt struct {
	Open  bool
	Heads []port.Position // replaced, never changed
	// Changed is the last change of the settings on any node that this one knows of, in unix
	// milliseconds; 0: none.
	Changed int64 `json:",omitempty"`

	until time.Time // when it may close
}

// Time is how long a doubt stays open: several of the intervals in which nodes look for changes.
const Time = 6 * time.Second

// Raise opens the doubt.
func (d *Doubt) Raise() { d.Open, d.until = true, time.Now().Add(Time) }

// Learn takes a time at which the settings have changed. If that is news, and not after the time since
// which the node compares its settings with others, it opens the doubt and returns true: they may have
// been changed back since, and then nothing else shows it.
func (d *Doubt) Learn(changed, since int64) (missed bool) {
	if missed = changed > d.Changed && changed <= since; missed {
		d.Raise()
	}
	d.Changed = max(d.Changed, changed)
	return missed
}

// IsDue reports whether the doubt is open and may close.
func (d *Doubt) IsDue() bool { return d.Open && time.Now().After(d.until) }

// Close closes the doubt at the heads of all partitions.
func (d *Doubt) Close(heads []port.Position) { d.Open, d.Heads = false, heads }

// Never reports whether the doubt was never open.
func (d *Doubt) Never() bool { return !d.Open && d.Heads == nil }

// Covers reports whether a client with these positions must get the whole state.
func (d *Doubt) Covers(held map[int32]port.Position) bool {
	if d.Open || d.Heads == nil {
		return d.Open
	}
	for partition, at := range held {
		if int(partition) < len(d.Heads) && at.After(d.Heads[partition]) {
			return false
		}
	}
	return true
}

// Merge adds a doubt that was saved, or that of an edge node's voter.
func (d *Doubt) Merge(saved Doubt) {
	if saved.Open {
		d.Raise()
	}
	heads := slices.Clone(d.Heads)
	for i, head := range saved.Heads {
		if i == len(heads) {
			heads = append(heads, head)
		} else if head.After(heads[i]) {
			heads[i] = head
		}
	}
	d.Heads = heads
	d.Changed = max(d.Changed, saved.Changed)
}
