package mirror

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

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
}

// Forecast reads some more of the mirror than a move needs. oldestRow is the timestamp of the oldest row that lists
// have of the partition, or 0.
func (r *Result) Forecast(ctx context.Context, oldestRow int64) (f Forecast, err error) {
	r.log.resetLimits()
	f = Forecast{Partition: r.partition.TP.Partition, Next: r.Translation.Next}
	if r.Method == BySamples {
		err = r.forecastWithMatches(ctx, &f)
	} else {
		err = r.forecastWithoutMatches(&f)
	}
	if err == nil && oldestRow > 0 && r.Method != ByTime {
		err = r.checkOldestRow(ctx, &f, oldestRow)
	}
	if err != nil {
		return f, fmt.Errorf("read %v in the mirror: %w", r.partition.TP, err)
	}
	return f, nil
}

func (r *Result) forecastWithMatches(ctx context.Context, f *Forecast) error {
	last := r.Matches[len(r.Matches)-1]
	mirrored, hasNewest, err := r.mirroredAfter(ctx, last)
	f.newestMatch, f.surplus = last.Timestamp, r.total.surplus
	f.lacks = r.total.missing + last.Following - mirrored
	f.duplicates = int64(last.InMirror+1-f.Next) + mirrored
	switch {
	case r.total.surplus > 0 && r.partition.SkipsSurplus:
		f.findings = append(f.findings, surplusSkipped)
	case r.total.surplus > 0:
		f.duplicates -= r.total.surplus
		f.findings = append(f.findings, surplusDelivered)
	case r.total.isUnclear && !r.partition.SkipsSurplus:
		f.findings = append(f.findings, countsDiffer)
	}
	if r.mayHaveBegunLate {
		f.findings = append(f.findings, mayHaveBegunLate)
	}
	// Other records may stand in the place of those that the mirror lacks.
	f.isVague = r.total.isUnclear || r.mayHaveBegunLate || !hasNewest && mirrored == last.Following
	f.duplicates = max(0, f.duplicates)
	if r.total.missing > 0 {
		f.findings = append(f.findings, olderRecordsAbsent)
	}
	return err
}

// mirroredAfter estimates how many of the records that the cluster has read after the last match are in the mirror.
// Records that are newer than all samples are none of them. hasNewest means that the mirror has the newest sample.
func (r *Result) mirroredAfter(ctx context.Context, last ledger.Match) (mirrored int64, hasNewest bool, err error) {
	if last.Following == 0 {
		return 0, true, nil
	}
	newest := r.lookups[len(r.lookups)-1]
	hasNewest = newest.isSame
	from := last.InMirror + 1
	to := min(r.log.latest, from+port.Offset(4*last.Following+100))
	mirrored = int64(to - from)
	isComplete, err := r.log.scan(ctx, from, to, func(record *port.Record) {
		hasNewest = hasNewest || record.Timestamp == newest.Timestamp && ledger.Checksum(record) == newest.Checksum
		if record.Timestamp > newest.Timestamp {
			mirrored--
		}
	})
	if err == nil && !isComplete {
		to, _, err = r.log.atTime(ctx, newest.Timestamp+1)
		mirrored = int64(to - from)
	}
	return max(0, min(mirrored, last.Following)), hasNewest, err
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

// checkOldestRow finds a mirror that began after the oldest row of a list was written. Samples cannot show that,
// because compaction removes them too, and because rows may be older than the cluster.
func (r *Result) checkOldestRow(ctx context.Context, f *Forecast, row int64) error {
	offset, timestamp, err := r.log.atTime(ctx, row)
	mayBeLag := f.oldestAbsent != 0 && row >= f.oldestAbsent
	if err != nil || timestamp == row || mayBeLag {
		return err
	}
	// If the mirror has an older record, it has replaced the row or will get it.
	first, _, err := r.log.atTime(ctx, 0)
	if err != nil || offset > first {
		return err
	}
	policy, err := r.log.policy()
	hasExpired := !mustHave(policy, row) && (policy.Retention > 0 || r.log.earliest > 0)
	if err != nil || hasExpired || policy.SetsTimestamps && r.log.latest > 0 {
		return err
	}
	hasRow := false // Timestamps may be out of order.
	_, err = r.log.scan(ctx, first, min(first+r.log.offsetsLeft, r.log.latest), func(record *port.Record) {
		hasRow = hasRow || record.Timestamp == row
	})
	if !hasRow {
		f.isVague = true
		f.findings = append(f.findings, rowsAbsent)
	}
	return err
}

// maxLagSpread is how much further than the others one partition of a topic may lag before it counts as not mirrored.
const maxLagSpread = time.Minute

// isNotMirrored tells a partition whose first records are still on their way from one that nothing mirrors.
// newestMatch is the newest of its topic.
func (f Forecast) isNotMirrored(newestMatch int64) bool {
	return f.oldestAbsent != 0 && (newestMatch == 0 || f.oldestAbsent < newestMatch-maxLagSpread.Milliseconds())
}
