package mirror

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/bridge/port"
)

// A Plan says what a failover or a seek will do to a topic. Its figures are for a subscriber of the whole topic that is
// up to date. The admin API sends it as JSON, so no field may be renamed.
type Plan struct {
	Topic string `json:"topic"`
	// Summary says in one line where the topic continues, with the figures below.
	Summary    string `json:"-"`
	Duplicates int64  `json:"duplicates"`
	// Lacks counts the records that the cluster has read and the mirror lacks, and Surplus the opposite.
	Lacks   int64 `json:"lacks"`
	Surplus int64 `json:"surplus"`
	Skipped int64 `json:"skipped"`
	// IsVague means that Duplicates is only an upper limit, and Lacks only a lower one.
	IsVague  bool     `json:"vague"`
	Warnings []string `json:"warnings,omitempty"`
	// Refusals are the reasons not to move the cluster.
	Refusals []string `json:"refusals,omitempty"`
}

// A finding is something about a partition that an operator must know.
type finding int

const (
	partitionAbsent finding = iota
	notMirrored
	olderRecordsAbsent
	rowsAbsent
	newestRowsAbsent
	rowsReverted
	stalled
	// The findings from here on are only warnings.
	surplusDelivered
	surplusSkipped
	surplusUnknown
	countsDiffer
	mayHaveBegunLate
	placeUnknown
	neverWritten
	lagsLong
	deletionAbsent
	endsWithOlderRecords
)

// findingTexts have a place for the partitions.
var findingTexts = map[finding]string{
	partitionAbsent: "the mirror lacks %s, or its ACLs hide the topic. Mirror the topic under its own name, unless you have deleted it",
	notMirrored:     "the mirror has none of the records that the cluster has read in %s. Check that this is the right Kafka, and that the topic is mirrored",
	olderRecordsAbsent: "the mirror lacks records of %s that are older than its lag, so subscribers that are offline would miss them. Delete the topic in the mirror, and copy it from its earliest offset. " +
		"With -force the topic continues before that place, unless you add -skip-surplus",
	rowsAbsent:           "the mirror lacks the oldest rows of %s, so lists and permission tables would lose them. Delete the topic in the mirror, and copy it from its earliest offset",
	newestRowsAbsent:     "the mirror lacks the newest rows of %s, although these are older than the cluster. Check that the topic is still mirrored",
	rowsReverted:         "lists and permission tables would return to older values in %s",
	stalled:              "the mirror is over an hour further behind in %s than elsewhere. Check that the topic is still mirrored",
	lagsLong:             "the mirror is over five minutes behind in %s",
	deletionAbsent:       "the mirror lacks the newest tombstone of %s. Unless compaction has removed it, deleted rows return",
	endsWithOlderRecords: "the mirror has old records after the newest ones of %s, as if the topic were being copied again. If so, let that finish",
	surplusDelivered: "the mirror has more records in %s than the cluster has read. A backend may have written them, so the topic continues before them. " +
		"If only the mirroring tool has written there, -skip-surplus avoids these duplicates",
	surplusSkipped: "the mirror has more records in %s than the cluster has read, and -skip-surplus skips them",
	surplusUnknown: "the records of %s cannot be compared with the mirror's, so any that a backend has written there while mirroring went on may be skipped. " +
		"If one has, run tidectl seek afterwards, with the time of its first write",
	countsDiffer: "the records of %s cannot be counted exactly, so the topic continues before the first doubtful ones. " +
		"If only the mirroring tool has written to the mirror, -skip-surplus avoids these duplicates",
	mayHaveBegunLate: "the mirror has never had the oldest records that the cluster has read in %s. Unless these had expired, mirror the topic from its earliest offset",
	placeUnknown:     "nothing shows how far the cluster has read %s in the mirror, so subscribers get old records",
	neverWritten:     "the mirror has never had a record in %s, although the first Kafka has. Unless these have expired, the topic is not mirrored",
}

// heartbeatsTopic is the name under which MirrorMaker writes heartbeats to each Kafka. It copies them only under another
// name. Patterns select the topic nevertheless, because an app may have one of that name.
const heartbeatsTopic = "heartbeats"

// A Topic is one that the cluster has read.
type Topic struct {
	Name               string
	PartitionsInMirror int
	// IsEphemeral is set for the topic of presence. After a failover the nodes write its keys again, so the mirror must
	// have its partitions, but may lack its records.
	IsEphemeral bool
}

// FailoverPlan sums up the forecasts of a topic's partitions. mirroredUntil is the NewestMatch of all topics.
func FailoverPlan(topic Topic, forecasts []Forecast, mirroredUntil int64) Plan {
	p := Plan{Topic: topic.Name}
	if topic.PartitionsInMirror > len(forecasts) {
		p.Warnings = append(p.Warnings, fmt.Sprintf("the mirror has %d partitions instead of %d. Subscribers get all records of the additional ones, which these figures leave out",
			topic.PartitionsInMirror, len(forecasts)))
	}
	newestMatch := NewestMatch(forecasts)
	var offsets []port.Offset
	partitions := make(map[finding][]int32)
	for _, f := range forecasts {
		p.IsVague = p.IsVague || f.isVague || f.IsAbsent
		if f.IsAbsent {
			partitions[partitionAbsent] = append(partitions[partitionAbsent], f.Partition)
			continue
		}
		offsets = append(offsets, f.Next)
		p.Duplicates += f.duplicates
		p.Lacks += f.lacks
		p.Surplus += f.surplus
		if slices.Contains(f.findings, surplusSkipped) {
			p.Skipped += f.surplus
		}
		if topic.IsEphemeral {
			continue
		}
		for _, found := range slices.Concat(f.findings, f.lagFindings(newestMatch, mirroredUntil)) {
			partitions[found] = append(partitions[found], f.Partition)
		}
	}
	for _, found := range slices.Sorted(maps.Keys(partitions)) {
		text := fmt.Sprintf(findingTexts[found], enumerate("partition", partitions[found]))
		switch {
		case found <= notMirrored && topic.Name == heartbeatsTopic:
			p.Warnings = append(p.Warnings, text+". If these are MirrorMaker's own heartbeats, no app needs them")
		case found < surplusDelivered:
			p.Refusals = append(p.Refusals, text)
		default:
			p.Warnings = append(p.Warnings, text)
		}
	}
	p.Summary = p.failoverSummary(offsets)
	return p
}

func (p Plan) failoverSummary(offsets []port.Offset) string {
	if len(offsets) == 0 {
		return "waits until the mirror has it"
	}
	duplicates, lacks := fmt.Sprint(p.Duplicates), fmt.Sprint(p.Lacks)
	if p.IsVague {
		duplicates, lacks = "up to "+duplicates, "at least "+lacks
	}
	if p.IsVague && p.Lacks == 0 {
		lacks = "unknown"
	}
	summary := fmt.Sprintf("continues at %s. Duplicates: %s. Missing in the mirror: %s", enumerate("offset", offsets), duplicates, lacks)
	if p.Surplus > 0 {
		summary += fmt.Sprintf(". Surplus: %d", p.Surplus)
	}
	return summary
}

// A Seek moves one partition within its log. IsCutShort means that Kafka may have deleted records from the time on
// that was asked for, and IsEstimate that such records may precede To.
type Seek struct {
	From, To   port.Offset
	IsCutShort bool
	IsEstimate bool
}

// SeekPlan sums up the seeks of a topic's partitions.
func SeekPlan(topic string, seeks []Seek) Plan {
	p := Plan{Topic: topic}
	var offsets []port.Offset
	var cutShort, estimated []int
	for partition, s := range seeks {
		offsets = append(offsets, s.To)
		p.Duplicates += int64(max(0, s.From-s.To))
		p.Skipped += int64(max(0, s.To-s.From))
		if s.IsCutShort {
			cutShort = append(cutShort, partition)
		}
		if s.IsEstimate {
			estimated = append(estimated, partition)
		}
	}
	if len(cutShort) > 0 {
		p.Warnings = []string{fmt.Sprintf("Kafka has deleted older records of %s, so the seek may not reach back to that time", enumerate("partition", cutShort))}
	}
	if len(estimated) > 0 {
		p.Warnings = append(p.Warnings, fmt.Sprintf("Kafka cannot search %s by time, so the seek may miss records whose timestamps are far out of order", enumerate("partition", estimated)))
	}
	p.Summary = fmt.Sprintf("continues at %s. Duplicates: %d. Skipped: %d", enumerate("offset", offsets), p.Duplicates, p.Skipped)
	return p
}

// enumerate returns a text such as "partitions 0, 1, 2". It shortens the list, because a topic may have thousands.
func enumerate[T any](noun string, items []T) string {
	const most = 12
	var texts []string
	for _, item := range items[:min(most, len(items))] {
		texts = append(texts, fmt.Sprint(item))
	}
	if len(items) > 1 {
		noun += "s"
	}
	list := noun + " " + strings.Join(texts, ", ")
	if len(items) > most {
		list += fmt.Sprintf(" and %d more", len(items)-most)
	}
	return list
}
