package mirror

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

// minTailOffsets is how far a forecast reads beyond the records that it expects, to find copies.
const minTailOffsets = 1000

// A Forecast says what a move of one partition means for a subscriber that is up to date.
type Forecast struct {
	Partition int32
	IsAbsent  bool        // IsAbsent means that the mirror lacks the partition. No other field is set then.
	Next      port.Offset // Next is the offset at which the partition continues.

	duplicates, lacks, surplus int64
	// isVague means that duplicates is only an upper limit, and lacks only a lower one.
	isVague  bool
	findings []finding
	// newestMatch is the timestamp of the newest sample that the mirror has. If it shows no sign of mirroring the
	// partition, oldestAbsent is that of the oldest sample which it should have.
	newestMatch, oldestAbsent int64
	// lagFrom and lagTo are the timestamps of the first and the last sample that the mirror has yet to get, or 0.
	lagFrom, lagTo int64
	// revertsRows means that the mirror ends with records that are too old for clocks to explain it.
	revertsRows bool
}

// Forecast reads some more of the mirror than a move needs.
func (r *Result) Forecast(ctx context.Context, rows port.RowTimes) (f Forecast, err error) {
	r.log.resetLimits()
	f = Forecast{Partition: r.partition.TP.Partition, Next: r.Translation.Next}
	if r.Method == BySamples {
		err = r.forecastWithMatches(ctx, &f)
	} else {
		err = r.forecastWithoutMatches(&f)
	}
	if err == nil {
		err = r.checkRows(ctx, &f, rows)
	}
	if err != nil {
		return f, fmt.Errorf("read %v in the mirror: %w", r.partition.TP, err)
	}
	return f, nil
}

func (r *Result) forecastWithMatches(ctx context.Context, f *Forecast) error {
	last := r.Matches[len(r.Matches)-1]
	f.newestMatch, f.surplus = last.Timestamp, r.total.surplus
	f.lacks = r.total.missing
	if err := r.forecastTail(ctx, f, last); err != nil {
		return err
	}
	again, err := r.recordsBetween(ctx, f.Next, last.InMirror+1)
	switch {
	case r.total.surplus > 0 && r.partition.SkipsSurplus:
		f.findings = append(f.findings, surplusSkipped)
	case r.total.surplus > 0:
		again -= r.total.surplus
		f.findings = append(f.findings, surplusDelivered)
	case r.total.isUnclear && !r.partition.SkipsSurplus:
		f.findings = append(f.findings, countsDiffer)
	}
	if r.mayHaveBegunLate {
		f.findings = append(f.findings, mayHaveBegunLate)
	}
	f.isVague = f.isVague || r.total.isUnclear || r.mayHaveBegunLate
	f.duplicates += max(0, again)
	if r.total.missing > 0 {
		f.findings = append(f.findings, olderRecordsAbsent)
	}
	return err
}

// recordsBetween counts the records in [from, to), or the offsets if the range is too large to read.
func (r *Result) recordsBetween(ctx context.Context, from, to port.Offset) (records int64, err error) {
	if to-from <= 1 { // That is at most the last match.
		return int64(max(0, to-from)), nil
	}
	isComplete, err := r.log.scan(ctx, from, to, func(*port.Record) { records++ })
	if !isComplete {
		records = int64(to - from)
	}
	return records, err
}

// forecastTail adds the records after the last match. Those that are newer than all samples are new to subscribers,
// and the others count as records that the cluster has read. With -skip-surplus, the partition may continue after some.
func (r *Result) forecastTail(ctx context.Context, f *Forecast, last ledger.Match) error {
	newest := r.lookups[len(r.lookups)-1]
	from := last.InMirror + 1
	to := min(r.log.latest, from+port.Offset(4*last.Following+minTailOffsets))
	var known, added, again int64
	hasNewest, endsAt := newest.isSame, last.Timestamp
	markers, isComplete, err := r.log.scanWithMarkers(ctx, from, to, func(record *port.Record) {
		hasNewest = hasNewest || record.Timestamp == newest.Timestamp && ledger.Checksum(record) == newest.Checksum
		endsAt = record.Timestamp
		if record.Timestamp > newest.Timestamp {
			added++
			return
		}
		known++
		if record.Offset >= f.Next {
			again++
		}
	})
	if err == nil && !isComplete {
		var end place
		end, err = r.log.firstFrom(ctx, newest.Timestamp+1)
		to = end.offset
		known, added, markers = int64(max(0, to-from)), 0, 0
		again = int64(max(0, to-max(from, f.Next)))
	}
	f.duplicates += again
	if endsAt < last.Timestamp && known > last.Following {
		f.duplicates += int64(r.log.latest - max(to, f.Next))
		f.isVague = f.isVague || to < r.log.latest
		f.findings = append(f.findings, endsWithOlderRecords)
		f.revertsRows = endsAt < last.Timestamp-maxDisorder.Milliseconds()
	}

	// An offset with neither a record nor a marker may have had a record before compaction.
	lacks := max(0, last.Following-max(0, int64(to-from)-added-markers))
	f.lacks += lacks
	f.isVague = f.isVague || lacks == 0 && !hasNewest // Other records stand in the place of those that are missing.
	first := slices.IndexFunc(r.lookups, func(l lookup) bool {
		return l.Offset > last.Offset && l.Following < lacks && l.InMirror == newest.InMirror
	})
	if first >= 0 && !hasNewest {
		f.lagFrom, f.lagTo = r.lookups[first].Timestamp, newest.Timestamp
	}
	return err
}

func (r *Result) forecastWithoutMatches(f *Forecast) error {
	samples := r.partition.Samples
	f.duplicates = int64(r.log.latest - f.Next)
	f.isVague = f.duplicates > 0 || !r.hasReadNothing()
	switch {
	case r.Method == ByTime, r.Method == ByCommit && !r.hasReadNothing():
		f.findings = append(f.findings, surplusUnknown)
	case r.Method == ByStart && f.duplicates > 0 && r.partition.Ledger.Next() > 0:
		f.findings = append(f.findings, placeUnknown)
	case len(samples) == 0 && r.log.latest == 0 && r.partition.Ledger.Next() > 0:
		f.isVague = true
		f.findings = append(f.findings, neverWritten)
	}
	if r.hasEvidence || len(samples) == 0 {
		return nil
	}
	policy, err := r.log.policy()
	oldest := slices.IndexFunc(samples, func(s ledger.Sample) bool {
		// If the retention is unknown, a log that has lost its start may have had the sample.
		return mustHave(policy, s.Timestamp) || policy.Retention == 0 && r.log.earliest == 0
	})
	if oldest >= 0 {
		f.oldestAbsent, f.lacks = samples[oldest].Timestamp, samples[oldest].Following+1
		f.isVague, f.findings = f.duplicates > 0, nil
	}
	return err
}

const (
	// maxLagSpread is how much further than the others of its topic a partition may lag if the mirror has no sample of it.
	maxLagSpread = time.Minute
	// longLag gets a warning. A partition that is stalledLag behind the mirror's newest record is no longer mirrored.
	longLag    = 5 * time.Minute
	stalledLag = time.Hour
)

// NewestMatch returns the timestamp of the newest sample that the mirror has of some partitions, or 0.
func NewestMatch(forecasts []Forecast) (timestamp int64) {
	for _, f := range forecasts {
		timestamp = max(timestamp, f.newestMatch)
	}
	return timestamp
}

// lagFindings tells a partition whose records are on their way from one that nothing mirrors. The arguments are the
// NewestMatch of its topic and that of all topics.
func (f Forecast) lagFindings(ofTopic, ofAll int64) []finding {
	switch {
	case f.oldestAbsent != 0 && (ofTopic == 0 || f.oldestAbsent < ofTopic-maxLagSpread.Milliseconds()):
		return []finding{notMirrored}
	case f.lagFrom == 0:
	case min(f.lagTo, ofAll)-f.lagFrom > stalledLag.Milliseconds(): // Other topics alone may have another kind of timestamps.
		return []finding{stalled}
	case max(f.lagTo, ofAll)-f.lagFrom > longLag.Milliseconds():
		return []finding{lagsLong}
	}
	return nil
}
