package presence

import (
	"github.com/tidewire/tidewire/bridge"
)

// A comparison is one walk through all keys of the topic's state. It finds the keys of this run that
// differ from the book, and those of silent runs. The book may change between its steps.
type comparison struct {
	book     *book
	patience int
	anyKeys  bool
	ghosts   [lanes][]string
	room     int // for more ghosts
}

// beginComparison must be called before the state is read.
func (b *book) beginComparison() *comparison {
	// Deletions stay in the book for one comparison, which may meet their keys although they are gone.
	for key, e := range b.entries {
		if e.value == nil && !e.pending && e.landedIn < b.comparison {
			delete(b.entries, key)
		}
	}
	b.comparison++
	b.roster.beginComparison()
	return &comparison{book: b, patience: b.roster.patience(), room: maxWaiting}
}

// meet takes a key that the state has, with the place of its record.
func (c *comparison) meet(key []byte, partition int32, offset bridge.Offset) {
	b := c.book
	owner, ok := runOf(key)
	if !ok {
		return
	}
	c.anyKeys = true
	if owner != b.roster.self {
		if b.roster.meet(owner, c.patience) && c.room > 0 {
			c.room--
			lane := b.laneOf(string(key))
			c.ghosts[lane] = append(c.ghosts[lane], string(key))
		}
		return
	}
	switch e := b.entries[string(key)]; {
	case e == nil && b.pending < maxWaiting:
		// A write that had timed out has landed after the deletion.
		e = &entry{key: string(key), tried: true}
		b.entries[e.key] = e
		b.repair(e)
	case e != nil && e.landed.Partition == partition && e.landed.Offset == offset:
		e.metIn = b.comparison
	}
}

// end follows the last key. heads says, by partition, how far the node had read before the first.
func (c *comparison) end(heads []bridge.Position) {
	b := c.book
	b.anyKeys = c.anyKeys
	b.roster.endComparison(c.anyKeys)
	for i := range b.lanes {
		b.lanes[i].ghosts = c.ghosts[i]
	}
	// If the others do not hear this run, they would delete its keys as fast as it writes them.
	if !b.roster.isHeard() {
		return
	}
	for _, e := range b.entries {
		if e.value != nil && e.metIn != b.comparison && c.shouldHaveMet(e, heads) && b.pending < maxWaiting {
			b.repair(e)
		}
	}
}

// shouldHaveMet reports whether the state had got an entry's last write when the comparison began.
// Positions rise even if Kafka loses records or the topic is created again, which offsets do not.
func (c *comparison) shouldHaveMet(e *entry, heads []bridge.Position) bool {
	if e.pending || e.landedIn == c.book.comparison {
		return false
	}
	partition := int(e.landed.Partition)
	return partition >= len(heads) || !e.landed.Pos.After(heads[partition])
}

func (b *book) repair(e *entry) {
	b.repairs++
	b.enqueue(e)
}
