package mirror

import (
	"context"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

// A mirror that has more records between two samples than the cluster has read has a surplus. It consists of copies
// that MirrorMaker has sent again, or of records that another producer has written to the mirror. Subscribers lack
// the latter, so the partition continues before the first surplus that is not shown to consist of copies. It also
// continues before missing records, because they would hide a surplus.
//
// For example, the cluster has counted three records from the sample a up to the sample d, and three from there up to g.
// In the mirror, b was sent twice, | is a transaction marker, and a backend has written X:
//
//	offset   20  21  22  23  24  25  26  27  28  29
//	record   a   b   b   c   |   d   e   X   f   g
//
// From a to d, compare finds five offsets instead of three, so countRecords reads the range. It has four records, of which
// three are distinct, so there is no difference. From d to g there are four distinct records, which is a surplus of one. So
// beforeSurplus returns the matches a and d, and the partition continues at offset 25. With -skip-surplus it continues at
// g, offset 29: subscribers get only g again, and never get X.

// A difference says how a range of the mirror differs from what the cluster has read.
type difference struct {
	surplus, missing int64
	isUnclear        bool // isUnclear means that the counts differ, but that the cluster's own may be wrong.
}

const (
	// maxDisorder is by how much a record from before the time index may have a later timestamp than the index's start,
	// as with several producers. Such a record looks like a backend's record in the mirror.
	maxDisorder = time.Minute
	// matureIndex is the age of a time index from which such records are no longer worth the duplicates.
	matureIndex = time.Hour
)

// beforeSurplus returns the matches that precede the first difference, or at most one bound if none does. It sets total.
func (r *Result) beforeSurplus(ctx context.Context) (matches []ledger.Match, bounds []ledger.Bound, err error) {
	r.total.surplus, err = r.surplusAtStart(ctx)
	if err == nil && r.total.surplus == 0 {
		r.total.missing, err = r.missingAtStart(ctx)
	}
	if err != nil {
		return nil, nil, err
	}
	// What a binary search has passed over may include a backend's records, and no earlier match allows an exact count.
	first := r.lookups[slices.IndexFunc(r.lookups, func(l lookup) bool { return l.isSame })]
	r.total.isUnclear = first.olderBefore < first.InMirror
	switch {
	case r.total == difference{}:
		matches = r.Matches[:1]
	case r.total.missing > 0:
		// There is no bound, because records with older timestamps may have followed the missing sample.
	case r.total.surplus > 0:
		bounds = []ledger.Bound{{Offset: first.Offset, InMirror: r.lookups[0].InMirror}}
	default:
		bounds = []ledger.Bound{{Offset: first.Offset, InMirror: first.olderBefore}}
	}
	for i := 1; i < len(r.Matches); i++ {
		d, err := r.compare(ctx, r.Matches[i-1], r.Matches[i])
		if err != nil {
			return nil, nil, err
		}
		r.total = difference{r.total.surplus + d.surplus, r.total.missing + d.missing, r.total.isUnclear || d.isUnclear}
		if r.total == (difference{}) {
			matches = r.Matches[:i+1]
		}
	}
	return matches, bounds, nil
}

// surplusAtStart returns the surplus before the first match.
func (r *Result) surplusAtStart(ctx context.Context) (surplus int64, err error) {
	start, first, last := r.lookups[0], r.Matches[0], r.Matches[len(r.Matches)-1]
	var afterDisorder place
	isMature := last.Timestamp-start.Timestamp > matureIndex.Milliseconds()
	if !start.isSame && start.Offset > 0 && (isMature || r.keepsOffsets()) {
		afterDisorder, err = r.log.firstFrom(ctx, start.Timestamp+maxDisorder.Milliseconds())
	}
	for _, l := range r.lookups {
		if l.isSame || err != nil || surplus > 0 {
			break
		}
		l.InMirror = max(l.InMirror, afterDisorder.offset)
		_, most := l.RecordsUntil(first.Sample)
		if int64(first.InMirror-l.InMirror) > most {
			var count recordCount
			count, err = r.countRecords(ctx, l.Match, first)
			surplus = max(0, count.distinct-most)
		}
	}
	return surplus, err
}

// missingAtStart returns how many records before the first match the mirror lacks, although neither retention nor
// compaction can have removed them.
func (r *Result) missingAtStart(ctx context.Context) (int64, error) {
	first := r.Matches[0]
	for _, l := range r.lookups[len(r.lookups)-len(r.partition.Samples):] {
		if l.isSame {
			break
		}
		policy, err := r.log.policy()
		if err != nil || policy.IsCompacted {
			return 0, err
		}
		if !mustHave(policy, l.Timestamp) {
			r.mayHaveBegunLate = r.mayHaveBegunLate || policy.Retention == 0 && l.InMirror == 0
			continue
		}
		least, _ := l.RecordsUntil(first.Sample)
		count := recordCount{distinct: int64(first.InMirror - l.InMirror)}
		if count.distinct > least && l.InMirror == r.log.earliest {
			count, err = r.countRecords(ctx, l.Match, first)
		}
		if err != nil || count.distinct > least { // A record with a later timestamp hides the sample.
			return 0, err
		}
		return max(1, least-count.distinct), nil
	}
	return 0, nil
}

// compare compares the records between two matches.
func (r *Result) compare(ctx context.Context, from, to ledger.Match) (difference, error) {
	least, most := from.RecordsUntil(to.Sample)
	// Without transactions, an offset that the index has not counted has had a record.
	isExpected := func(records int64) bool { return records == least || records == most && !r.dropsMarkers() }
	offsets := int64(to.InMirror - from.InMirror)
	if isExpected(offsets) {
		return difference{}, nil
	}
	policy, err := r.log.policy()
	switch {
	case err != nil:
		return difference{}, err
	case policy.IsCompacted && (offsets < least || offsets == int64(to.Offset-from.Offset) && !r.dropsMarkers()):
		// The first Kafka has compacted the range before the mirror read it, or before the cluster did.
		return difference{}, nil
	case offsets < least && !from.IsContiguous: // Release 0.6.0 has counted records twice after a seek.
		return difference{isUnclear: true}, nil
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
	return difference{isUnclear: true}, nil
}

// dropsMarkers reports whether the first Kafka has offsets without a record that the mirror has left out.
func (r *Result) dropsMarkers() bool {
	for i, to := range r.Matches[1:] {
		from := r.Matches[i]
		least, _ := from.RecordsUntil(to.Sample)
		if least == int64(to.InMirror-from.InMirror) && least < int64(to.Offset-from.Offset) {
			return true
		}
	}
	return false
}

// A recordCount is the most records that a range of the mirror can have had, with and without MirrorMaker's copies.
type recordCount struct{ all, distinct int64 }

// lookBackPerCopy is how many records before a range are searched for originals, for each record that the range has too
// many. One suffices if MirrorMaker has restarted once. The rest is a margin for earlier restarts, whose copies lie between.
// A copy whose original is further back counts as a distinct record.
const lookBackPerCopy = 4

// countRecords reads the mirror between two places, to tell copies and transaction markers from other records.
func (r *Result) countRecords(ctx context.Context, from, to ledger.Match) (count recordCount, err error) {
	policy, err := r.log.policy()
	if err != nil {
		return count, err
	}
	offsets := int64(to.InMirror - from.InMirror)
	least, most := from.RecordsUntil(to.Sample)
	distinct := make(map[identity]bool)
	markers, isComplete, err := r.log.scanWithMarkers(ctx, from.InMirror, to.InMirror, func(record *port.Record) {
		count.all++
		distinct[identity{record.Timestamp, ledger.Checksum(record)}] = true
	})
	switch {
	case (!isComplete || policy.IsCompacted) && r.keepsOffsets() && from.InMirror >= from.Offset:
		return recordCount{most, most}, err
	case !isComplete:
		return recordCount{offsets, offsets}, err
	}
	var compacted int64
	if policy.IsCompacted { // An offset with neither a record nor a marker may have had a record.
		compacted = offsets - markers - count.all
	}
	count.all += compacted
	// If the cluster has read the range in an earlier mirror, its count includes the copies there. Leaving these out
	// would hide as many records of a backend.
	if r.partition.Ledger.HasMovedSince(from.Timestamp) {
		return recordCount{count.all, count.all}, err
	}
	lookBack := (count.all - least) * lookBackPerCopy
	if markers > 0 { // At worst each record has a transaction, and so a marker, of its own.
		lookBack *= 2
	}
	begin := max(r.log.earliest, from.InMirror-port.Offset(lookBack))
	if err == nil {
		_, err = r.log.scan(ctx, begin, from.InMirror, func(record *port.Record) {
			delete(distinct, identity{record.Timestamp, ledger.Checksum(record)})
		})
	}
	count.distinct = int64(len(distinct)) + compacted
	return count, err
}

// keepsOffsets reports whether the mirror has all matches at their own offsets, as with Cluster Linking. Then it has
// the transaction markers too.
func (r *Result) keepsOffsets() bool {
	return !slices.ContainsFunc(r.Matches, func(m ledger.Match) bool { return m.InMirror != m.Offset })
}
