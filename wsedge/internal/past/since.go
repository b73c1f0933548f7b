package past

import (
	"context"
	"errors"
	"slices"
	"sort"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/waitctx"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// This file starts a subscription from a time. The time becomes a vector, and all that follows is a resume from it.

// A timeStart is where a reader from a time begins in a partition.
type timeStart struct {
	port.TimeStart
	partition  int32
	resolvedIn bridge.Epoch // see HeadEpoch
	skipsOlder bool         // see resolved

	tombstoneGapTo bridge.Position // See Start.TombstoneGapTo.
}

const (
	// maxTimeLookups is how many requests look up their time at once.
	maxTimeLookups = 16
	// lookupPartitions is how many partitions each of them looks up at once. These share their requests to Kafka.
	lookupPartitions = 256
)

// limitedBecause has the end of the warning for each reason why records start later than asked.
var limitedBecause = map[string]string{
	port.SinceLimit:      "this node allows no earlier since: ask for less, or have the operator raise TIDEWIRE_MAX_SINCE.",
	port.SinceRetention:  "Kafka has deleted older ones: ask for less, or have the operator raise the topic's retention.",
	port.SinceStart:      "the cluster serves none from before it began to read the topic: ask for less, or have the operator go back with tidectl seek.",
	port.SinceTimestamps: "Kafka cannot search this topic by time: only records whose timestamps are over a minute out of order are affected; have the operator look for a producer with a wrong clock.",
}

// needsMaxSince replaces the text for port.SinceStart where the setting would help.
const needsMaxSince = "they are from before the cluster began to read the topic: have the operator set TIDEWIRE_MAX_SINCE to allow them, or go back with tidectl seek."

// needsRoom replaces it if a key is read only in its own partition. See protocol.Op.OwnPartitionOnly.
const needsRoom = "this connection has too many subjects to look for each key in all partitions: only records that producers have not placed by murmur2 are affected; for those, use several connections."

// openSince is open for a sub with a StartTime.
func (svc *Service) openSince(ctx context.Context, op *protocol.Op, view bridge.TopicView) (*Opening, *protocol.Error) {
	found, reach, oe := svc.resolveTime(ctx, op, view)
	if oe != nil {
		return nil, oe
	}
	o := &Opening{Reach: reach}
	for i := range found {
		p := found[i].partition
		st := Start{Partition: p, Log: svc.Cache.Log(op.Subject.Topic, p), Pos: found[i].After, ResolvedIn: found[i].resolvedIn}
		how := &found[i].Replay
		if how.Verdict == bridge.Lost {
			how = nil // The replay then resolves the position itself, and reports the gap.
		}
		st.seek(st.Pos, how)
		st.skipQuiet(&op.Subject)
		o.Starts = append(o.Starts, st)
	}
	return o, nil
}

// resolveTime finds the op's StartTime in each partition that may have records of its subject. It adds a warning to the
// op if records may be missing.
func (svc *Service) resolveTime(ctx context.Context, op *protocol.Op, view bridge.TopicView) ([]timeStart, protocol.Reach, *protocol.Error) {
	reach := protocol.Reach{IsSet: true, Complete: op.StartTime.At}
	bound := op.StartTime.Ago(svc.Limits.Since)
	if svc.Limits.Since > 0 && reach.Complete < bound {
		reach.Complete, reach.Limited = bound, port.SinceLimit
	}
	found, err := svc.lookUpSubject(ctx, op, view, reach.Complete)
	if err != nil {
		return nil, reach, protocol.Unavailable("cannot look up since now, because Kafka does not answer or the node is behind it; try again", err)
	}
	because := limitedBecause[reach.Limited]
	for _, f := range found {
		if f.Complete <= reach.Complete {
			continue
		}
		reach.Complete, reach.Limited, because = f.Complete, f.Limited, limitedBecause[f.Limited]
		if f.NeedsMaxSince {
			because = needsMaxSince
		}
	}
	if own := PartitionsOf(op, view); len(found) > len(own) {
		isOther := func(f timeStart) bool { return !slices.Contains(own, f.partition) }
		// Of the records that the cluster has read, a key has none in other partitions than its own.
		found = slices.DeleteFunc(found, func(f timeStart) bool { return isOther(f) && !f.IsUnread })
		if op.OwnPartitionOnly && len(found) > len(own) {
			reach.Complete = svc.timeOfFirstRead(op, found, reach.Complete)
			reach.Limited, because = port.SinceStart, needsRoom
			found = slices.DeleteFunc(found, isOther)
		}
	}
	if reach.Limited != "" {
		from := time.UnixMilli(reach.Complete).UTC().Format(time.RFC3339Nano)
		op.Warnings.Add("Records before " + from + " may be missing, because " + because)
	}
	return found, reach, nil
}

// CountPositions returns how many positions subs need together, if each key with a StartTime or Last is read wherever
// it may have records. They must have the same StartTime. A topic that cannot be looked up counts with all its
// partitions.
func (svc *Service) CountPositions(ctx context.Context, ops []*protocol.Op) (positions int) {
	unread := make(map[string][]int32) // These are each topic's partitions with records from before the first start.
	for _, op := range ops {
		topic := op.Subject.Topic
		view, _ := svc.Backend.Topic(topic)
		if view.Partitions == 0 {
			positions++ // A subject whose topic Kafka lacks has one position.
			continue
		}
		own := PartitionsOf(op, view)
		positions += len(own)
		if op.Last > 0 {
			positions += len(svc.otherPartitions(op, view))
		}
		if !op.StartTime.IsSet() || len(own) == int(view.Partitions) {
			continue
		}
		if _, isKnown := unread[topic]; !isKnown {
			unread[topic] = svc.unreadPartitions(ctx, op, view)
		}
		for _, p := range unread[topic] {
			if !slices.Contains(own, p) {
				positions++
			}
		}
	}
	return positions
}

func (svc *Service) unreadPartitions(ctx context.Context, op *protocol.Op, view bridge.TopicView) (partitions []int32) {
	since := op.StartTime.At
	if svc.Limits.Since > 0 {
		since = max(since, op.StartTime.Ago(svc.Limits.Since))
	}
	found, err := svc.lookUpSubject(ctx, op, view, since)
	if err != nil {
		return protocol.PartitionsOf(&protocol.Subject{Kind: protocol.TopicPattern}, view)
	}
	for _, f := range found {
		if f.IsUnread {
			partitions = append(partitions, f.partition)
		}
	}
	return partitions
}

// timeOfFirstRead returns the earliest time, between from and that of the request, since which the cluster has read all
// these partitions.
func (svc *Service) timeOfFirstRead(op *protocol.Op, starts []timeStart, from int64) int64 {
	for _, start := range starts {
		tp := bridge.TopicPartition{Topic: op.Subject.Topic, Partition: start.partition}
		from += int64(sort.Search(int(op.StartTime.Asked-from), func(ms int) bool { return svc.Backend.HasReadSince(tp, from+int64(ms)) }))
	}
	return from
}

// lookUpSubject looks a time up in the subject's partitions. For a key it adds all others that may have records from
// before the cluster's start, because nobody knows how the producers of those have chosen partitions.
func (svc *Service) lookUpSubject(ctx context.Context, op *protocol.Op, view bridge.TopicView, since int64) ([]timeStart, error) {
	partitions := PartitionsOf(op, view)
	if op.OnlyPartition == 0 && len(partitions) == 1 {
		for p := range view.Partitions {
			if p != partitions[0] && !svc.Backend.HasReadSince(bridge.TopicPartition{Topic: op.Subject.Topic, Partition: p}, since) {
				partitions = append(partitions, p)
			}
		}
	}
	return svc.lookUpTime(ctx, op.Subject.Topic, partitions, since)
}

func (svc *Service) lookUpTime(ctx context.Context, topic string, partitions []int32, since int64) ([]timeStart, error) {
	release, err := svc.timeLookups.Acquire(ctx, rights.UserIn(ctx), nil)
	if err != nil {
		return nil, err
	}
	defer release()
	found := make([]timeStart, len(partitions))
	var answered atomic.Int32
	err = waitctx.ForEach(ctx, len(partitions), lookupPartitions, func(ctx context.Context, i int) (err error) {
		p := partitions[i]
		for ctx.Err() == nil {
			before := answered.Load()
			found[i].partition, found[i].resolvedIn = p, HeadEpoch(svc.Cache.Log(topic, p))
			found[i].TimeStart, err = svc.Backend.ResolveTime(ctx, bridge.TopicPartition{Topic: topic, Partition: p}, since)
			if err == nil {
				answered.Add(1)
			}
			// A broker gets few fetches at a time, so a lookup may have spent its time waiting behind the others.
			mayHaveQueued := errors.Is(err, context.DeadlineExceeded) && answered.Load() > before
			if !mayHaveQueued {
				return err
			}
		}
		return ctx.Err()
	})
	return found, err
}
