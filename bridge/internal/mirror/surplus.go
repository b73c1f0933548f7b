package mirror

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

// A mirror that has more records between two samples than the cluster has read has a surplus. It consists of copies
// that MirrorMaker has sent again, or of records that another producer has written to the mirror. Subscribers lack
// the latter, so the partition continues before the first surplus that is not shown to consist of copies. It also
// continues before missing records, because they would hide a surplus.

// A difference says how a range of the mirror differs from what the cluster has read.
type difference struct{ surplus, missing int64 }

// beforeSurplus returns the matches that precede the first difference, or a bound if none does. It sets Surplus and
// missing.
func (r *Result) beforeSurplus(ctx context.Context) (matches []ledger.Match, bounds []ledger.Bound, err error) {
	total, err := r.compareStart(ctx)
	if err != nil {
		return nil, nil, err
	}
	if total == (difference{}) {
		matches = r.Matches[:1]
	} else {
		bounds = []ledger.Bound{{Offset: r.Matches[0].Offset, InMirror: r.lookups[0].InMirror}}
	}
	for i := 1; i < len(r.Matches); i++ {
		d, err := r.compare(ctx, r.Matches[i-1], r.Matches[i])
		if err != nil {
			return nil, nil, err
		}
		total = difference{total.surplus + d.surplus, total.missing + d.missing}
		if total == (difference{}) {
			matches = r.Matches[:i+1]
		}
	}
	r.Surplus, r.missing = total.surplus, total.missing
	return matches, bounds, nil
}

// compareStart compares the records before the first match. Retention and compaction may have removed any of them.
func (r *Result) compareStart(ctx context.Context) (difference, error) {
	first := r.Matches[0]
	for _, l := range r.lookups {
		if l.isSame {
			break
		}
		_, most := l.RecordsUntil(first.Sample)
		if int64(first.InMirror-l.InMirror) <= most {
			continue
		}
		count, err := r.countRecords(ctx, l.Match, first)
		if err != nil || count.distinct > most {
			return difference{surplus: count.distinct - most}, err
		}
	}

	samples := r.partition.Samples
	if samples[0] == first.Sample {
		return difference{}, nil
	}
	policy, err := r.log.policy()
	if err != nil || policy.IsCompacted {
		return difference{}, err
	}
	for _, l := range r.lookups[len(r.lookups)-len(samples):] {
		if l.isSame {
			break
		}
		if mustHave(policy, l.Timestamp) {
			least, _ := l.RecordsUntil(first.Sample)
			return difference{missing: max(1, least-int64(first.InMirror-l.InMirror))}, nil
		}
	}
	return difference{}, nil
}

// compare compares the records between two matches.
func (r *Result) compare(ctx context.Context, from, to ledger.Match) (difference, error) {
	least, most := from.RecordsUntil(to.Sample)
	isExpected := func(records int64) bool { return records == least || records == most }
	offsets := int64(to.InMirror - from.InMirror)
	if isExpected(offsets) {
		return difference{}, nil
	}
	policy, err := r.log.policy()
	switch {
	case err != nil:
		return difference{}, err
	case policy.IsCompacted && (offsets < least || offsets == int64(to.Offset-from.Offset)):
		// The first Kafka has compacted the range before the mirror read it, or before the cluster did.
		return difference{}, nil
	case offsets < least:
		return difference{missing: least - offsets}, nil
	}
	count, err := r.countRecords(ctx, from, to)
	switch {
	case err != nil || isExpected(count.all) || isExpected(count.distinct):
		return difference{}, err
	case count.distinct > most:
		return difference{surplus: count.distinct - most}, nil
	}
	return difference{surplus: offsets - least}, nil
}

// A recordCount is the most records that a range of the mirror can have had, with and without MirrorMaker's copies.
type recordCount struct{ all, distinct int64 }

// countRecords reads the mirror between two places, to tell copies and transaction markers from other records.
func (r *Result) countRecords(ctx context.Context, from, to ledger.Match) (count recordCount, err error) {
	policy, err := r.log.policy()
	if err != nil {
		return count, err
	}
	type identity struct {
		timestamp int64
		checksum  uint32
	}
	seen := make(map[identity]bool)
	offsets := int64(to.InMirror - from.InMirror)
	least, most := from.RecordsUntil(to.Sample)
	// The originals of copies may precede the range, and may have copies between them.
	begin := max(r.log.earliest, from.InMirror-port.Offset(4*(offsets-least)))
	isComplete, err := r.log.scan(ctx, begin, to.InMirror, func(record *port.Record) {
		id := identity{record.Timestamp, ledger.Checksum(record)}
		if record.Offset >= from.InMirror {
			count.all++
			if !seen[id] {
				count.distinct++
			}
		}
		seen[id] = true
	})
	switch {
	case (!isComplete || policy.IsCompacted) && r.keepsOffsets() && from.InMirror >= from.Offset:
		return recordCount{most, most}, err
	case !isComplete:
		return recordCount{offsets, offsets}, err
	case policy.IsCompacted: // An offset without a record may have had one.
		return recordCount{offsets, offsets - (count.all - count.distinct)}, err
	}
	return count, err
}

// keepsOffsets reports whether the mirror has all matches at their own offsets, as with Cluster Linking. Then it has
// the transaction markers too.
func (r *Result) keepsOffsets() bool {
	return !slices.ContainsFunc(r.Matches, func(m ledger.Match) bool { return m.InMirror != m.Offset })
}
