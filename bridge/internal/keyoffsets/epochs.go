package keyoffsets

import (
	"math"
	"slices"

	"github.com/tidewire/tidewire/bridge/port"
)

// A series ends with its epoch: after a failover, a seek or a topic's re-creation, when the ledger merges old epochs,
// and in part after a truncation. No lookup reaches its entries again, and its offsets cannot be compared with Kafka's.
// So this file finds those series, and whatever compares offsets across the series of a partition uses liveSpans.

// A LiveEpoch is an epoch in which a partition still has records.
type LiveEpoch struct {
	ID []byte // This is the epoch of Index.Series.
	// Limit is the offset from which Kafka has truncated the epoch's records, or else math.MaxInt64.
	Limit port.Offset
}

// EpochsChanged makes the index ask Config.LiveEpochs again soon. It never waits.
func (x *Index) EpochsChanged() { signal(x.epochsChanged) }

// deleteEnded notes which series have ended, and deletes the files that have no other. It returns false if it should be
// called again soon, because the epochs of a partition are not known yet.
func (x *Index) deleteEnded() bool {
	areAllKnown := true
	// The files are listed first, so none has an epoch that was opened after the question.
	for _, t := range x.sortedTopics() {
		var isKnown bool
		t.ends, isKnown = x.findEnds(&t)
		areAllKnown = areAllKnown && (isKnown || t.isObsolete)
		x.mu.Lock()
		if current := x.topics[t.keyspace]; current != nil {
			current.ends = t.ends
		}
		x.mu.Unlock()
		for _, f := range t.files {
			if len(t.liveSpans(f.spans)) == 0 {
				x.delete(f)
			}
		}
	}
	return areAllKnown
}

// findEnds returns topic.ends. It leaves out the partitions whose epochs are unknown, and then isKnown is false.
func (x *Index) findEnds(t *topic) (ends map[seriesID]port.Offset, isKnown bool) {
	epochsOf := make(map[int32][]uint64)
	for _, f := range t.files {
		for _, s := range f.spans {
			epochsOf[s.partition] = append(epochsOf[s.partition], s.epoch)
		}
	}
	ends, isKnown = make(map[seriesID]port.Offset), true
	for partition, epochs := range epochsOf {
		live, ok := x.cfg.LiveEpochs(t.Topic, partition)
		if !ok {
			isKnown = false
			continue
		}
		limits := make(map[uint64]port.Offset, len(live))
		for _, e := range live {
			limits[hashOfEpoch(e.ID)] = e.Limit
		}
		for _, epoch := range epochs {
			if limit := limits[epoch]; limit < math.MaxInt64 {
				ends[seriesID{partition, epoch}] = limit
			}
		}
	}
	return ends, isKnown
}

// liveSpans returns the parts of spans whose offsets still mean the same records in Kafka. The caller must not change
// the result.
func (t *topic) liveSpans(spans []span) []span {
	if len(t.ends) == 0 {
		return spans
	}
	live := slices.Clone(spans)
	for i, s := range live {
		if end, hasEnded := t.ends[s.seriesID]; hasEnded {
			live[i].To = min(s.To, end)
		}
	}
	return slices.DeleteFunc(live, func(s span) bool { return s.From >= s.To })
}
