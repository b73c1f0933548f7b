package state

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/state/keyindex"
	"github.com/tidewire/tidewire/bridge/port"
)

// A resyncPoint decides which resuming clients must resync, that is, get the whole state of a topic or mapping instead
// of only the changes.
//
// Some changes of a state have no record in the log: retention deletes a key, or the settings change. A client's
// positions do not show whether it has learned of such a change. So the node opens the resync point, and while that is
// open every resuming client must resync. It stays open for a few seconds, because other nodes may notice the change a
// little later. Then it closes at the current head of each partition. A client with a later position in any partition
// was connected after that, and has been notified if necessary. All other clients must still resync.
//
// The zero value makes no client resync. The lock of its index guards it, and it is saved in the manifest.
type resyncPoint struct {
	IsOpen bool `json:"Open"`
	// Heads has the position of each partition's last record at the time when the resync point last closed. Copies of
	// the struct share the slice, so it is never changed in place.
	Heads []port.Position `json:"Heads"`
	// SettingsChangedAt is the time of the latest change of settings on any node, as far as this node knows, in Unix
	// milliseconds. It is 0 if there was none.
	SettingsChangedAt int64 `json:"Changed,omitempty"`
	// IsOpenForSettings and SettingsHeads are like IsOpen and Heads, but only for changes of settings that are known to
	// have happened. Those may have taken rows from a mapping's subjects, which also concerns readers without state.
	IsOpenForSettings bool            `json:"SettingsOpen,omitempty"`
	SettingsHeads     []port.Position `json:"SettingsHeads,omitempty"`

	openUntil time.Time // openUntil is the earliest time at which the resync point may close.
}

// resyncOpenTime is how long a resync point stays open. Nodes check retention and compare their settings every
// watchInterval, so within this time the other nodes have noticed the same change.
const resyncOpenTime = 3 * watchInterval

// open opens the resync point, or extends the time for which it stays open.
func (p *resyncPoint) open() {
	p.IsOpen = true
	p.openUntil = time.Now().Add(resyncOpenTime)
}

// openForSettings is open for a change of the settings or of the decoder's revision.
func (p *resyncPoint) openForSettings() {
	p.open()
	p.IsOpenForSettings = true
}

// noteSettingsChange records that some node's settings changed at the time changed. This node has been comparing its
// settings with the others' since comparesSince. Both times are in Unix milliseconds.
//
// If the change was unknown so far and is not later than comparesSince, this node has missed it. The settings may have
// been changed back since, in which case no comparison would reveal it. So the method opens the resync point, and
// returns true.
func (p *resyncPoint) noteSettingsChange(changed, comparesSince int64) (missed bool) {
	missed = changed > p.SettingsChangedAt && changed <= comparesSince
	if missed {
		p.openForSettings()
	}
	p.SettingsChangedAt = max(p.SettingsChangedAt, changed)
	return missed
}

// mayClose reports whether the resync point is open and has been for long enough.
func (p *resyncPoint) mayClose() bool { return p.IsOpen && time.Now().After(p.openUntil) }

// close closes the resync point at the given heads, which are indexed by partition.
func (p *resyncPoint) close(heads []port.Position) {
	if p.IsOpenForSettings {
		p.SettingsHeads = heads
	}
	p.IsOpen, p.IsOpenForSettings = false, false
	p.Heads = heads
}

// covers reports whether a client that resumes from these positions must resync.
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

// coversSettings reports whether a client that resumes from these positions may have rows from other settings.
func (p *resyncPoint) coversSettings(held map[int32]port.Position) bool {
	return (&resyncPoint{IsOpen: p.IsOpenForSettings, Heads: p.SettingsHeads}).covers(held)
}

// merge extends the resync point to also cover the clients that another one covers. The other one comes from the disk
// store, or from an edge node's voter.
func (p *resyncPoint) merge(other resyncPoint) {
	if other.IsOpen {
		p.open()
	}
	p.IsOpenForSettings = p.IsOpenForSettings || other.IsOpenForSettings
	p.Heads = laterHeads(p.Heads, other.Heads)
	p.SettingsHeads = laterHeads(p.SettingsHeads, other.SettingsHeads)
	p.SettingsChangedAt = max(p.SettingsChangedAt, other.SettingsChangedAt)
}

// laterHeads returns the later position of each partition.
func laterHeads(own, other []port.Position) []port.Position {
	heads := slices.Clone(own)
	for i, head := range other {
		if i == len(heads) {
			heads = append(heads, head)
		} else if head.After(heads[i]) {
			heads[i] = head
		}
	}
	return heads
}

func (x *index) openResyncPointForSettings() {
	x.update(func(*keyindex.Index) { x.resync.openForSettings() })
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

// closeResyncPoint closes the resync point of an index if it has been open for long enough.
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
	// The lock order forbids holding mu while the heads are read, so the resync point may have been opened again since.
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.resync.mayClose() && g.ctx.Err() == nil {
		x.resync.close(heads)
	}
}
