package ledger

import "github.com/tidewire/tidewire/bridge/port"

// This file says which builds can read an entry or a snapshot, so that older ones refuse a data directory.

// EntryNeeds returns what a build must know to apply an entry, as far as a snapshot's format can express that.
func EntryNeeds(entry []byte) (needs port.Knowledge) {
	ops, _ := DecodeEntry(entry) // Every build skips a malformed entry.
	for _, o := range ops {
		var number port.Epoch
		switch o := o.(type) {
		case *RecoverOp:
			needs = max(needs, port.KnowsRecovery)
		case *MoveOp, *FailoverOp:
			needs = max(needs, port.KnowsMoves)
		case *SchemaOp:
			needs = max(needs, port.KnowsSchemas)
		case *StartOp:
			number = o.Number
		case *BatchOp:
			number = o.Number
		case *ResetOp:
			number = o.Number
		}
		if number != 0 {
			needs = max(needs, port.KnowsNumbers)
		}
	}
	return needs
}

// SnapshotFor encodes a snapshot again, in the oldest format that holds it and that builds without k refuse. Nil stands for
// the state before the first entry.
func SnapshotFor(snapshot []byte, k port.Knowledge) ([]byte, error) {
	format := byte(snapshotFormat)
	switch {
	case k >= port.KnowsRecovery:
		format = snapshotRecovery
	case k >= port.KnowsMoves:
		format = snapshotMoves
	case k >= port.KnowsSchemas:
		format = snapshotSchemas
	case k >= port.KnowsNumbers:
		format = snapshotNumbers
	}
	if snapshot == nil {
		return encodeSnapshot(format, nil, nil, nil), nil
	}
	ledgers, revoked, known, err := DecodeSnapshot(snapshot)
	if err != nil {
		return nil, err
	}
	return encodeSnapshot(format, ledgers, revoked, known), nil
}
