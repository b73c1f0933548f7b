package replica

import (
	"time"

	"github.com/tidewire/tidewire/bridge/port"
)

// A cacheFill tracks the filling of one partition's log in the cache with older records. The filler does the reading.
// New records go into the log meanwhile. The partition's lock guards all fields. Invariants:
//
//  1. done is closed unless active is set.
//  2. A mapping with state has no job. It is active until its index has caught up: see Locked.OpenLog.
//  3. A job that is not this struct's was superseded, and changes nothing in the partition.
type cacheFill struct {
	// active is true while new readers must wait. The job may continue afterwards, in the background.
	active bool
	done   chan struct{}
	job    *fillJob      // job is nil once the fill has ended.
	head   port.Position // head is the ledger's head when the last fill began. It stays after the fill.
	// missesBefore is the time before which the log may lack records that neither have expired nor were evicted. It is
	// zero if the log lacks none.
	missesBefore time.Time
	// merges counts the merges of old epochs, and forgotten is the newest epoch whose records they have renumbered.
	merges    int
	forgotten port.Epoch
}

func newCacheFill() cacheFill {
	done := make(chan struct{})
	close(done)
	return cacheFill{done: done}
}

// blockReaders makes new readers wait. Those that wait for an earlier fill continue to wait.
func (f *cacheFill) blockReaders(head port.Position) {
	if !f.active {
		f.done = make(chan struct{})
	}
	f.active, f.head = true, head
}

// admitReaders ends the wait of readers, and reports whether there was one.
func (f *cacheFill) admitReaders() bool {
	if !f.active {
		return false
	}
	f.active = false
	close(f.done)
	return true
}

// emptyLog makes the log start at the ledger's head, and supersedes its fill. The caller holds mu.
func (p *Partition) emptyLog() {
	p.Log.Reset(p.ledger.Head())
	p.fill.job, p.fill.missesBefore = nil, time.Now()
}

// beginFill empties the log, and makes readers wait for its fill. The caller holds mu.
func (p *Partition) beginFill() {
	p.fill.blockReaders(p.ledger.Head())
	if p.MappedWithState() {
		p.emptyLog()
		return
	}
	p.fill.job, p.fill.missesBefore = newFillJob(p), time.Now()
}

// CacheReach returns how far back the cache has the records of all partitions, and how many partitions are still being
// filled. ok is false if the cache has no records. Mappings with state do not count, because they are never filled.
func (b *Replica) CacheReach() (reach time.Duration, filling int, ok bool) {
	reach, ok = b.cfg.Cache.Reach()
	for _, p := range b.Partitions() {
		p.mu.RLock()
		if p.fill.job != nil {
			filling++
		}
		if !p.fill.missesBefore.IsZero() && !p.MappedWithState() {
			reach = min(reach, max(0, time.Since(p.fill.missesBefore)))
		}
		p.mu.RUnlock()
	}
	return reach, filling, ok
}
