package presence

import (
	"github.com/tidewire/tidewire/bridge"
	"maps"
)

// A reconciliation is one scan of all keys in the topic's state. It finds the local keys for which Kafka
// differs from what connections hold, and the orphaned keys of dead incarnations. The scan reads in pages, and
// the local keys may change between two pages.
type reconciliation struct {
	local           *localKeys
	deleteThreshold int
	anyKeys         bool
	orphans         [numQueues][]string
	room            int // how many more orphaned keys it may collect
}

// beginReconciliation starts a reconciliation. It must be called before the state is read.
func (k *localKeys) beginReconciliation() *reconciliation {
	// The entry of a deleted key is kept for one more reconciliation, because that scan may still see the key
	// and would delete it a second time.
	maps.DeleteFunc(k.entries, func(_ string, e *entry) bool {
		return e.value == nil && !e.pending && e.writtenIn < k.generation
	})
	k.generation++
	k.detector.beginReconciliation()
	return &reconciliation{local: k, deleteThreshold: k.detector.deleteThreshold(), room: maxPending}
}

// observe processes one key of the state, given the partition and offset of its newest record.
func (r *reconciliation) observe(key []byte, partition int32, offset bridge.Offset) {
	k := r.local
	owner, ok := ownerOf(key)
	if !ok {
		return
	}
	r.anyKeys = true
	if owner != k.detector.self {
		if k.detector.observeKey(owner, r.deleteThreshold) && r.room > 0 {
			r.room--
			queue := k.queueOf(string(key))
			r.orphans[queue] = append(r.orphans[queue], string(key))
		}
		return
	}
	switch e := k.entries[string(key)]; {
	case e == nil && k.pending < maxPending:
		// No connection holds this key, so a write that had timed out must have landed after the key's
		// deletion.
		e = &entry{key: string(key), attempted: true}
		k.entries[e.key] = e
		k.repair(e)
	case e != nil && e.lastWrite.Partition == partition && e.lastWrite.Offset == offset:
		e.seenIn = k.generation
	}
}

// end finishes the scan: it queues the orphaned keys for deletion, and rewrites the local keys that were
// missing or outdated. heads has, for each partition, the position that the state had reached when the scan began.
func (r *reconciliation) end(heads []bridge.Position) {
	k := r.local
	k.anyKeys = r.anyKeys
	k.detector.endReconciliation(r.anyKeys)
	for i := range k.queues {
		k.queues[i].orphans = r.orphans[i]
	}
	// If this node's heartbeats do not get through, the other nodes would delete its keys as fast as it
	// rewrites them.
	if !k.detector.heartbeatsArrive() {
		return
	}
	for _, e := range k.entries {
		if e.value != nil && e.seenIn != k.generation && r.shouldHaveSeen(e, heads) && k.pending < maxPending {
			k.repair(e)
		}
	}
}

// shouldHaveSeen reports whether the state already included an entry's last write when the scan began. It
// compares positions instead of offsets, because positions keep rising even if Kafka truncates the log or the
// topic is re-created.
func (r *reconciliation) shouldHaveSeen(e *entry, heads []bridge.Position) bool {
	if e.pending || e.writtenIn == r.local.generation {
		return false
	}
	partition := int(e.lastWrite.Partition)
	return partition >= len(heads) || !e.lastWrite.Pos.After(heads[partition])
}

func (k *localKeys) repair(e *entry) {
	k.repairs++
	k.enqueue(e)
}
