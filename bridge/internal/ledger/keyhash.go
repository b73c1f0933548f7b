package ledger

import (
	"hash/maphash"

	"github.com/tidewire/tidewire/bridge/port"
)

// A KeyHash stands for the key of a published record, so that a retry can be told from a publish of the same message
// id to another subject. The zero value means that the key is unknown.
//
// It is valid only in this process, and no operation of a ledger depends on it. Entries and snapshots lack it, because
// older builds must read them.
type KeyHash struct {
	// Schema is the hash of the first bytes if they look like the id of a schema, and Rest that of the others.
	Schema, Rest uint64
}

var keySeed = maphash.MakeSeed()

// HashKey returns the hash of a key as Kafka has it.
func HashKey(key []byte) KeyHash {
	if key == nil { // A null key and an empty one are different subjects.
		return KeyHash{Rest: 1}
	}
	_, rest, ok := port.SplitSchema(key)
	if !ok {
		rest = key
	}
	return KeyHash{Schema: maphash.Bytes(keySeed, key[:len(key)-len(rest)]), Rest: maphash.Bytes(keySeed, rest)}
}

// IsKnown reports whether h is the hash of a key.
func (h KeyHash) IsKnown() bool { return h != KeyHash{} }
