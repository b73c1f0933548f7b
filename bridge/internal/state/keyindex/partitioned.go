package keyindex

import (
	"iter"
	"sync"

	"github.com/tidewire/tidewire/bridge/internal/state/keytree"
)

// A partitioner sorts the keys of a View by partition, so that the lists of all partitions share one walk through
// them. The walk goes only as far as a list has needed, so a list with too many keys is refused early.
type partitioner struct {
	mu      sync.Mutex
	walk    keytree.Iterator
	subsets []keytree.Subset // subsets has, for each partition, the keys with a row in it that the walk has passed.
	visited int              // visited counts the keys that were decoded, in the walk or from a subset.
}

// inPartition yields the keys that have a row in a partition, in order and with their encoded rows. The loop
// runs with the partitioner's lock held, so it must neither wait nor list the View again.
func (m *View) inPartition(partition int32) iter.Seq2[[]byte, []byte] {
	return func(yield func(key, value []byte) bool) { m.eachInPartition(partition, yield) }
}

func (m *View) eachInPartition(partition int32, yield func(key, value []byte) bool) {
	p := &m.partitioner
	p.mu.Lock()
	defer p.mu.Unlock()
	// The subset has the keys that the walk has passed, and the walk then finds the others.
	if int(partition) < len(p.subsets) {
		wantsMore := m.keys.Each(p.subsets[partition], func(key, value []byte) bool {
			p.visited++
			return yield(key, value)
		})
		if !wantsMore {
			return
		}
	}
	rs := make(rows, 0, 1)
	for p.walk.Next() {
		p.visited++
		key, value := p.walk.Entry()
		if only, ok := onlyPartition(value); ok {
			rs = append(rs[:0], Row{Partition: only})
		} else {
			rs, _ = rs[:0].decode(value, key)
		}
		for i := range rs {
			p.add(rs[i].Partition, len(m.progress))
		}
		if rs.inPartition(partition) != nil && !yield(key, value) {
			return
		}
	}
}

// add adds the walk's current key to a partition's subset.
func (p *partitioner) add(partition int32, partitions int) {
	if lacking := max(partitions, int(partition)+1) - len(p.subsets); lacking > 0 {
		p.subsets = append(p.subsets, make([]keytree.Subset, lacking)...)
	}
	p.subsets[partition].Add(&p.walk)
}

// Shrink frees what the walk has collected, which is several times the size of the View. The next List walks again.
func (m *View) Shrink() {
	p := &m.partitioner
	p.mu.Lock()
	defer p.mu.Unlock()
	p.walk, p.subsets = m.keys.Iterator(), nil
}

// Visited returns how many keys the calls of List have decoded so far.
func (m *View) Visited() int {
	m.partitioner.mu.Lock()
	defer m.partitioner.mu.Unlock()
	return m.partitioner.visited
}
