package mirror

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
)

// maxBackdating is by how much the timestamps in a mirror may be below those of the same records in the first Kafka,
// if a ledger moves by time alone.
const maxBackdating = time.Minute

// A Partition is what the cluster knows of a partition in the first Kafka.
type Partition struct {
	TP      port.TopicPartition
	Ledger  *ledger.Ledger
	Samples []ledger.Sample
	// Commit is the consumer group's commit in the mirror, or nil.
	Commit *port.CommitOffset
	// SkipsSurplus is the operator's flag -skip-surplus, which says that only the mirroring tool has written to the
	// mirror. Extra records there are then taken for duplicates, and the partition continues after them.
	SkipsSurplus bool
}

// A Method names the evidence on which a Result rests.
type Method string

// These are the methods, from the most exact to the least.
const (
	BySamples Method = "records with the same timestamp"
	ByTime    Method = "time"
	ByCommit  Method = "the consumer group's offset"
	ByStart   Method = "the start of the log"
)

// A Result says where a partition continues in the mirror.
type Result struct {
	Translation ledger.Translation
	Method      Method
	Matches     []ledger.Match

	partition Partition
	log       *partitionLog
	lookups   []lookup
	total     difference // total is for all records before the last match.
	// mayHaveBegunLate means that the mirror has never had the oldest samples, which may or may not have expired.
	mayHaveBegunLate bool
	// hasEvidence means that the mirror has a sample, or a translated commit. So it is a mirror of this partition.
	hasEvidence bool
}

// End returns the end of the mirror's log.
func (r *Result) End() port.Offset { return r.log.latest }

// Surplus returns how many more records the mirror has before the last match than the cluster has read.
func (r *Result) Surplus() int64 { return r.total.surplus }

// IsCopy reports whether the log is a copy of the ledger's. One that was filled again with other values is not.
func (r *Result) IsCopy() bool {
	// The first sample may have the timestamp of a record from before the time index.
	hasChanged := slices.ContainsFunc(r.lookups, func(l lookup) bool { return l.hasTimestamp && !l.isSame && l.Sample != r.partition.Samples[0] })
	return r.Method == ByCommit || r.Method == BySamples && !hasChanged
}

// A lookup is the mirror's first record from the timestamp of a sample on, or else the end of its log. If the search has
// reached its limit, it is an earlier offset.
type lookup struct {
	ledger.Match
	hasTimestamp, isSame bool
	// olderBefore is the offset before which all records are known to be older than the sample. It is below InMirror if
	// a binary search has found the sample.
	olderBefore port.Offset
}

// Search looks for the records of a partition in a mirror.
func Search(ctx context.Context, kafka Kafka, p Partition) (*Result, error) {
	r := &Result{partition: p}
	err := r.search(ctx, kafka)
	if err != nil {
		return nil, fmt.Errorf("look for the records of %v in the mirror: %w", p.TP, err)
	}
	return r, nil
}

func (r *Result) search(ctx context.Context, kafka Kafka) (err error) {
	r.log, err = openLog(ctx, kafka, r.partition.TP)
	if err != nil {
		return err
	}
	err = r.lookUpSamples(ctx)
	if err != nil {
		return err
	}
	committed := r.partition.translatedCommit()
	r.hasEvidence = len(r.Matches) > 0 || len(committed) > 0 && r.log.latest > 0

	var matches []ledger.Match
	var bounds []ledger.Bound
	switch {
	case len(r.Matches) > 0:
		r.Method = BySamples
		matches, bounds, err = r.beforeSurplus(ctx)
	case len(r.partition.Samples) > 0:
		bounds, err = r.withoutMatches(ctx)
	default:
		bounds = r.withoutSamples(committed)
	}
	if err != nil {
		return err
	}
	// A translated offset does not show what else the mirror has before it, so it normally yields to the samples.
	if r.partition.SkipsSurplus {
		matches, bounds = r.Matches, append(bounds, committed...)
	}
	r.Translation = r.partition.Ledger.Mirror(matches, bounds, r.log.earliest, r.log.latest)
	return nil
}

// lookUpSamples sets lookups and Matches.
func (r *Result) lookUpSamples(ctx context.Context) error {
	samples := r.partition.Samples
	// A backend may have written to the mirror before the first Kafka got the record that is the first sample.
	start, isKnown := r.partition.Ledger.StartSample()
	if isKnown && (len(samples) == 0 || start.Timestamp < samples[0].Timestamp && start.Offset <= samples[0].Offset) {
		first, err := r.log.firstFrom(ctx, start.Timestamp)
		if err != nil {
			return err
		}
		r.lookups = append(r.lookups, lookup{Match: ledger.Match{Sample: start, InMirror: first.offset}, olderBefore: first.offset})
	}
	var after port.Offset
	for _, sample := range samples {
		found, err := r.log.find(ctx, sample, after)
		if err != nil {
			return err
		}
		r.lookups = append(r.lookups, found)
		if found.isSame {
			r.Matches, after = append(r.Matches, found.Match), found.InMirror+1
		}
	}
	return nil
}

// withoutMatches returns the bounds if no lookup has found its sample. Either the mirror has other timestamps, or it
// lacks the samples, or another producer's records with later timestamps precede them. Only in the first case does
// time show what the cluster has read.
func (r *Result) withoutMatches(ctx context.Context) (bounds []ledger.Bound, err error) {
	for _, l := range r.lookups {
		first, err := r.log.firstFrom(ctx, l.Timestamp-maxBackdating.Milliseconds())
		if err != nil {
			return nil, err
		}
		bounds = append(bounds, ledger.Bound{Offset: l.Offset, InMirror: first.offset})
	}
	hasContent, hasTimestamp, err := r.scanForSamples(ctx, bounds)
	if err != nil {
		return nil, err
	}
	policy, err := r.log.policy()
	if err != nil {
		return nil, err
	}
	hasOwnTimestamps := !hasTimestamp && (hasContent || policy.SetsTimestamps && r.log.latest > 0)
	r.hasEvidence = r.hasEvidence || hasContent || hasOwnTimestamps
	if hasOwnTimestamps {
		r.Method = ByTime
		return bounds, nil
	}
	r.Method = ByStart
	return bounds[:1], nil
}

// scanForSamples reads the mirror from the newest and from the oldest bound. It reports whether a record has the
// content of a sample, and whether one has its timestamp too.
func (r *Result) scanForSamples(ctx context.Context, bounds []ledger.Bound) (hasContent, hasTimestamp bool, err error) {
	oldest, newest := bounds[0].InMirror, bounds[0].InMirror
	for _, b := range bounds {
		if b.InMirror < r.log.latest {
			newest = b.InMirror
		}
	}
	for _, from := range slices.Compact([]port.Offset{newest, oldest}) {
		_, err = r.log.scan(ctx, from, min(from+maxScanOffsets/2, r.log.latest), func(record *port.Record) {
			checksum := ledger.Checksum(record)
			for _, sample := range r.partition.Samples {
				if sample.Checksum == checksum {
					hasContent, hasTimestamp = true, hasTimestamp || sample.Timestamp == record.Timestamp
				}
			}
		})
		if err != nil || hasTimestamp {
			break
		}
	}
	return hasContent, hasTimestamp, err
}

// withoutSamples returns the bounds of a partition that has no time index.
func (r *Result) withoutSamples(committed []ledger.Bound) []ledger.Bound {
	if len(committed) == 0 {
		r.Method = ByStart
		return nil
	}
	r.Method = ByCommit
	bound := committed[0]
	if r.hasReadNothing() && len(r.lookups) > 0 { // Then no record from after the ledger's start is a duplicate.
		bound.InMirror = min(bound.InMirror, r.lookups[0].InMirror)
	}
	return []ledger.Bound{bound}
}

func (r *Result) hasReadNothing() bool {
	return len(r.partition.Samples) == 0 && r.partition.Ledger.Next() == r.partition.Ledger.First()
}

// translatedCommit returns what the consumer group's commit in the mirror says about the offsets of the ledger.
func (p Partition) translatedCommit() []ledger.Bound {
	if p.Commit == nil {
		return nil
	}
	// MirrorMaker keeps the metadata, which ends at the offset that it has translated.
	committed, isOurs, err := ledger.ParseEpochs(p.Commit.Metadata)
	switch {
	case err != nil:
		return nil
	case !isOurs:
		return []ledger.Bound{{Offset: p.Ledger.Next(), InMirror: p.Commit.Offset}}
	case committed.Topic != p.Ledger.Topic(): // It is from an earlier time in this Kafka.
		return nil
	}
	// The ledger may have moved or been truncated since, and then that offset has another meaning.
	last := committed.Epochs.Last()
	if last.Epoch < p.Ledger.LastReset() {
		return nil
	}
	return []ledger.Bound{{Offset: last.End, InMirror: p.Commit.Offset}}
}
