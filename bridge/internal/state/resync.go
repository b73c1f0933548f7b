package state

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/port"
)

// A resyncPoint decides which clients that resume must get the whole state of a topic or mapping.
//
// A client's vector (its position in each partition) says which records it has got. It does not say whether
// the client has learned of a change that has no record, or with which settings it got them. So after such a
// change a node doubts every client that resumes. Other nodes may notice the change a little later, so the
// doubt stays open for a while. Then it closes at the partitions' heads: a client with any later position was
// connected afterwards, and was told if it had to be.
//
// The zero doubt covers nobody. The lock of its index guards it, and it is saved in the note.
type resyncPoint struct {
	IsOpen bool `json:"Open"`
	// Heads has each partition's head at the time when the doubt last closed. Copies of the doubt share the
	// slice, so it is never changed in place.
	Heads []port.Position `json:"Heads"`
	// SettingsChangedAt is the last change of the settings on any node that this one knows of, in Unix
	// milliseconds, or 0.
	SettingsChangedAt int64 `json:"Changed,omitempty"`

	openUntil time.Time // when it may close
}

// resyncOpenTime is how long a raised doubt covers every client that resumes. Nodes look at retention and
// compare their settings every watchInterval, so within this time the others have noticed the same change.
const resyncOpenTime = 3 * watchInterval

// open opens the doubt, or keeps it open for longer.
func (p *resyncPoint) open() {
	p.IsOpen = true
	p.openUntil = time.Now().Add(resyncOpenTime)
}

// noteSettingsChange notes that some node's settings changed at the time changed. This node has compared its settings with
// the others' since comparesSince; both times are in Unix milliseconds. If the change is new to the doubt and
// not later than comparesSince, the node has missed it. The settings may have been changed back since, and
// then nothing else shows the change. So learn raises the doubt, and returns true.
func (p *resyncPoint) noteSettingsChange(changed, comparesSince int64) (missed bool) {
	missed = changed > p.SettingsChangedAt && changed <= comparesSince
	if missed {
		p.open()
	}
	p.SettingsChangedAt = max(p.SettingsChangedAt, changed)
	return missed
}

// mayClose reports whether the doubt is open and its time is over.
func (p *resyncPoint) mayClose() bool { return p.IsOpen && time.Now().After(p.openUntil) }

// close closes the doubt at the heads of all partitions.
func (p *resyncPoint) close(heads []port.Position) {
	p.IsOpen = false
	p.Heads = heads
}

func (p *resyncPoint) wasNeverOpened() bool { return !p.IsOpen && p.Heads == nil }

// covers reports whether a client with these positions must get the whole state.
func (p *resyncPoint) covers(held map[int32]port.Position) bool {
	if p.IsOpen || p.Heads == nil {
		return p.IsOpen
	}
	for partition, at := range held {
		if int(partition) < len(p.Heads) && at.After(p.Heads[partition]) {
			return false
		}
	}
	return true
}

// merge makes the doubt cover the clients of another too: a saved one, or that of an edge node's voter.
func (p *resyncPoint) merge(other resyncPoint) {
	if other.IsOpen {
		p.open()
	}
	heads := slices.Clone(p.Heads)
	for i, head := range other.Heads {
		if i == len(heads) {
			heads = append(heads, head)
		} else if head.After(heads[i]) {
			heads[i] = head
		}
	}
	p.Heads = heads
	p.SettingsChangedAt = max(p.SettingsChangedAt, other.SettingsChangedAt)
}

func (x *index) openResyncPoint() {
	x.update(func(*keyindex.Index) { x.resync.open() })
}

func (x *index) mergeResyncPoint(other resyncPoint) {
	x.update(func(*keyindex.Index) { x.resync.merge(other) })
}

func (x *index) currentResyncPoint() resyncPoint {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.resync
}

// closeResyncPoint closes the doubt of an index if its time is over.
func (g *generation) closeResyncPoint(x *index) {
	if p := x.currentResyncPoint(); !p.mayClose() || g.ctx.Err() != nil {
		return
	}
	heads := make([]port.Position, len(g.partitions))
	for i, source := range g.partitions {
		x.partitionOf(source).View(func(l *ledger.Ledger) {
			if l.Started() {
				heads[i] = l.Head()
			}
		})
	}
	// The order of locks forbids holding mu while the heads are read, so the doubt may have been raised again.
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.resync.mayClose() && g.ctx.Err() == nil {
		x.resync.close(heads)
	}
}
