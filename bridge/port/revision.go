package port

import "sync/atomic"

// A Revision numbers the releases' changes to what clients get of a record under the same settings: its subjects or its
// JSON. A topic has the highest Revision that has changed one of the records that a node has met, which is 0 for most
// topics. When that number rises, the topic's lists are reloaded once. CONTRIBUTING.md says when to add one.
type Revision int32

const (
	// Revision1 writes out numbers with an exponent in subjects, reads a registry's bare Avro decimal without a length,
	// and keeps the Protobuf lists and maps that have a value without a JSON form.
	Revision1 Revision = 1
	// Revision2 leaves a key as it is unless JSON or a schema types it, also the id in a key of the format debezium, and
	// no longer assumes that a registry's bare Avro decimal lacks its length. It also knows the dates with which
	// Debezium 3.8 writes infinity.
	Revision2 Revision = 2
	// Revision3 takes a registry's schema only from the context of the topic's own subject, and withholds the events of
	// MongoDB under the format debezium unless their keys have a format.
	Revision3 Revision = 3

	// CurrentRevision is the Revision of this release.
	CurrentRevision = Revision3
)

// A HighestRevision is a Revision that only rises. Any goroutine may use it.
type HighestRevision struct{ value atomic.Int32 }

// Load returns the highest argument of Raise so far, or 0.
func (h *HighestRevision) Load() Revision { return Revision(h.value.Load()) }

// Raise notes a record that a Revision has changed. It mostly only reads, because all partitions of a topic call it.
func (h *HighestRevision) Raise(to Revision) {
	for from := h.Load(); from < to && !h.value.CompareAndSwap(int32(from), int32(to)); {
		from = h.Load()
	}
}

// A RevisedReader is a ValueReader that knows the last Revision which has changed the JSON of some value of its schema.
type RevisedReader interface {
	Revision() Revision
}
