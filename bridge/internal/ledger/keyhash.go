package ledger

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/tidewire/tidewire/bridge/port"
)

// A KeyHash stands for the key of a published record, so that a retry can be told from a publish of the same message
// id to another subject. The zero value means that the key is unknown.
//
// No operation of a ledger depends on it. Entries and snapshots lack it, because older builds must read them. It is
// stored beside the snapshots (recordkeys.go), so HashKey must never change.
type KeyHash struct {
	// Schema is the hash of the first bytes if they look like the id of a schema, and Rest that of the others.
	Schema, Rest uint64
}

// HashKey returns the hash of a key as Kafka has it.
func HashKey(key []byte) KeyHash {
	if key == nil { // A null key and an empty one are different subjects.
		return KeyHash{Rest: 1}
	}
	_, rest, ok := port.SplitSchema(key)
	if !ok {
		rest = key
	}
	return KeyHash{Schema: shortHash(key[:len(key)-len(rest)]), Rest: shortHash(rest)}
}

func shortHash(b []byte) uint64 {
	sum := sha256.Sum256(b)
	return binary.BigEndian.Uint64(sum[:])
}

// IsKnown reports whether h is the hash of a key.
func (h KeyHash) IsKnown() bool { return h != KeyHash{} }
