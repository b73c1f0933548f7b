package replica

import "github.com/tidewire/tidewire/bridge/internal/ledger"

// A Locked is a partition whose lock the caller holds, until it calls Unlock. No entry is applied to
// the partition meanwhile, so an Observer can change what its Tap uses. To only look at a ledger, use
// Partition.View.
type Locked struct{ p *Partition }

// Lock locks the partition. A caller that needs a source and its mapped partitions locks the source
// first.
func (p *Partition) Lock() Locked {
	p.mu.Lock()
	return Locked{p}
}

// TryLock locks the partition if that needs no wait, and reports whether it has.
func (p *Partition) TryLock() (Locked, bool) {
	if !p.mu.TryLock() {
		return Locked{}, false
	}
	return Locked{p}, true
}

// Unlock unlocks the partition.
func (l Locked) Unlock() { l.p.mu.Unlock() }

// Ledger returns the ledger, which the caller must not change or keep.
func (l Locked) Ledger() *ledger.Ledger { return &l.p.ledger }

// Filling reports whether readers must wait for the partition's log in the cache.
func (l Locked) Filling() bool { return l.p.fill.active }

// BeginFill stops the cached log of a mapping with state. It gets no records, and new readers wait,
// until OpenLog.
func (l Locked) BeginFill() { l.p.fill.blockReaders(l.p.ledger.Head()) }

// OpenLog makes the cached log of a mapping with state begin at the ledger's head. Only from now on
// does it have a deletion for each key that leaves a subject, so it is never filled with older records.
func (l Locked) OpenLog() {
	l.p.emptyLog()
	l.p.fill.admitReaders()
}
