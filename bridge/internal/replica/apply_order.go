package replica

import (
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/cache"
)

// One record can both remove a key from a permission table and carry data that this key protected, such as the
// update that moves a ticket to another team. So no reader may see a batch before every permission table that
// is made from it has the batch in its index (guarantee I8).
//
// A partition updates its own index before its cache, which is enough for a table that is a topic. For a table
// that is a mapping, the source and these mappings keep their locks until all have applied the batch, and write
// to the cache only then. Queries of the state and replays take one of these locks, so they wait too.

// applyWithMappings applies a committed operation to a source partition and to all that are mapped from it.
func (p *Partition) applyWithMappings(term port.Term, o ledger.Op, appended time.Time) OpResult {
	_, isBatch := o.(*ledger.BatchOp)
	together := isBatch && len(p.permissionTables) > 0
	var res OpResult
	if together {
		res = p.applyWithPermissionTables(term, o, appended)
	} else {
		res = p.apply(term, o, appended)
	}
	for _, mapped := range p.mapped {
		if !together || !mapped.mappedView.isPermissionTable {
			mapped.apply(term, o, appended)
		}
	}
	return res
}

// Applied returns the offset in Kafka up to which a partition has read.
func (p *Partition) Applied() (next port.Offset) {
	p.View(func(l *ledger.Ledger) {
		if l.Started() {
			next = p.Scale.Kafka(l.Next())
		}
	})
	return next
}

// AppliedEverywhere returns the offset in Kafka up to which a source partition and all its mappings have read.
func (p *Partition) AppliedEverywhere() port.Offset {
	next := p.Applied()
	for _, mapped := range p.mapped {
		next = min(next, mapped.Applied())
	}
	return next
}

func (p *Partition) applyWithPermissionTables(term port.Term, o ledger.Op, appended time.Time) OpResult {
	p.deferCacheWrites()
	defer p.flushCacheWrites()
	res := p.applyLocked(term, o, appended)
	last := len(p.permissionTables) - 1
	for _, table := range p.permissionTables[:last] {
		table.deferCacheWrites()
		defer table.flushCacheWrites()
		table.applyLocked(term, o, appended)
	}
	// All other indexes have the batch now. So the last table need not keep its decoded values in memory.
	p.permissionTables[last].apply(term, o, appended)
	return res
}

// A cacheWrite is a change of a partition's log in the cache: a gap if it has one, else the records.
type cacheWrite struct {
	gap     cache.Gap
	records ledger.Stamped
	arrived arrival
}

// deferCacheWrites locks the partition, and makes writeCache collect the writes until flushCacheWrites.
func (p *Partition) deferCacheWrites() {
	p.mu.Lock()
	p.deferring = true
}

// flushCacheWrites carries out the deferred writes, and unlocks the partition.
func (p *Partition) flushCacheWrites() {
	defer p.mu.Unlock()
	p.deferring = false
	for _, w := range p.deferred {
		p.writeCache(w)
	}
	p.deferred = nil
}

// writeCache changes the log, now or in flushCacheWrites. The caller holds mu, unless the write is staged.
func (p *Partition) writeCache(w cacheWrite) {
	log := p.Log
	if w.arrived.staged != nil {
		log = w.arrived.staged.log
	} else if p.deferring {
		p.deferred = append(p.deferred, w)
		return
	}
	if w.gap.Reason != "" {
		log.AppendGap(w.gap)
	} else {
		p.put(log, w.records, w.arrived)
	}
}
