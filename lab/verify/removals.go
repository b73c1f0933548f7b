package verify

import (
	"cmp"
	"slices"
)

// unanswered is how many records Kafka may have accepted in a partition after the last one that it
// acknowledged. It is more than the producers send at the same time.
const unanswered = 1000

// inferRemovals finds out which records Kafka lost during the run. If the topic has another id, it
// was created again. If a partition's first offset is higher, records were deleted. If an
// acknowledged record of a producer is missing, the log was truncated. inferRemovals leaves out
// removals that are already in said, where scenarios report theirs.
func inferRemovals(before, after map[string]*topicState, h *History, said []Removal) []Removal {
	known := func(p Partition, which func(r *Removal) bool) bool {
		return slices.ContainsFunc(said, func(r Removal) bool { return r.Partition == p && which(&r) })
	}
	kept, gone := sortWrites(h)
	var out []Removal
	for topic, b := range before {
		a := after[topic]
		if a == nil {
			continue
		}
		for _, p := range b.partitions {
			part := Partition{topic, p}
			switch {
			case a.id != b.id:
				if !known(part, func(r *Removal) bool { return r.Kind == Recreated }) {
					out = append(out, recreated(part, max(b.end[p], h.acked(part)), kept[part], gone[part]))
				}
			case a.first[p] > b.first[p] && !known(part, func(r *Removal) bool { return r.covers(a.first[p] - 1) }):
				out = append(out, Removal{Partition: part, Kind: Deleted, From: b.first[p], To: a.first[p]})
			}
		}
	}
	said = slices.Concat(said, out)
	for p, lost := range gone {
		from := int64(-1)
		for _, w := range lost {
			if !known(p, func(r *Removal) bool { return r.covers(w.Offset) }) && (from < 0 || w.Offset < from) {
				from = w.Offset
			}
		}
		if from >= 0 {
			out = append(out, Removal{Partition: p, Kind: Truncated, From: from})
		}
	}
	slices.SortFunc(out, func(a, b Removal) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Index, b.Index), cmp.Compare(a.From, b.From))
	})
	return out
}

// sortWrites divides the acknowledged records of producers into those that Kafka still has at their
// offsets, and those that it lost.
func sortWrites(h *History) (kept, gone map[Partition][]Write) {
	type partitionOffset struct {
		Partition
		offset int64
	}
	held := map[partitionOffset]string{}
	for _, r := range h.Kafka {
		held[partitionOffset{r.Partition, r.Offset}] = r.ID
	}
	kept, gone = map[Partition][]Write{}, map[Partition][]Write{}
	for _, w := range h.Written {
		switch {
		case w.Outcome != Committed || w.Offset < 0:
		case held[partitionOffset{w.Partition, w.Offset}] == w.ID:
			kept[w.Partition] = append(kept[w.Partition], w)
		default:
			gone[w.Partition] = append(gone[w.Partition], w)
		}
	}
	return kept, gone
}

// acked returns the offset after the highest one in answers to publishes to a partition.
func (h *History) acked(part Partition) (end int64) {
	for _, p := range h.Publishes {
		for _, a := range p.Attempts {
			if a.Outcome == Acked && (Partition{p.Topic, a.Partition}) == part {
				end = max(end, a.Offset+1)
			}
		}
	}
	return end
}

// recreated returns the removal of a partition's log when its topic was created again. end is the
// offset after the last known record. The log may have had a few more. The removal was over when
// Kafka acknowledged the first record of the new log.
func recreated(part Partition, end int64, kept, gone []Write) Removal {
	rm := Removal{Partition: part, Kind: Recreated}
	for _, w := range gone {
		end = max(end, w.Offset+1)
	}
	rm.To = end + unanswered
	for _, w := range kept {
		if rm.Ended == 0 || w.At < rm.Ended {
			rm.Ended = w.At
		}
	}
	return rm
}
