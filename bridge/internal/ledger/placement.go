package ledger

import "github.com/tidewire/tidewire/bridge/port"

// Placement is what a ledger knows of how producers have chosen its partition for their keys.
type Placement struct {
	// Partitions is the topic's size according to the last note, and AtStart its size when the cluster first read this
	// partition.
	Partitions, AtStart int32
	// IsScattered means that the records of one key may be in several partitions.
	IsScattered bool
}

// HasMisplacedKeys reports whether the partition may have any key. That is so if it is scattered for another reason
// than a growth since its start. Such a ledger keeps its original size, so this needs no field in any stored format.
func (p Placement) HasMisplacedKeys() bool { return p.IsScattered && p.Partitions == p.AtStart }

// MisplacedKeysNote returns the note after which HasMisplacedKeys is true.
func MisplacedKeysNote(tp port.TopicPartition, p Placement) NoteOp {
	return NoteOp{TP: tp, Partitions: p.AtStart, Scattered: true}
}

// After returns the placement that results from a note.
func (p Placement) After(op NoteOp) Placement {
	// If a topic has fewer partitions than before, it was created again. Partitions that it gets
	// later are added ones.
	return Placement{Partitions: op.Partitions, AtStart: min(p.AtStart, op.Partitions), IsScattered: p.IsScattered || op.Scattered}
}

// Placement returns what the ledger knows of its keys.
func (l *Ledger) Placement() Placement {
	return Placement{Partitions: l.partitions, AtStart: l.atStart, IsScattered: l.scattered}
}
