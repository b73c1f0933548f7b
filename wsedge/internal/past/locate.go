package past

import (
	"context"
	"math"
	"slices"
	"strconv"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/internal/waitctx"
	"github.com/tidewire/tidewire/wsedge/internal/history"
	"github.com/tidewire/tidewire/wsedge/limits"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// This file finds where a subscription starts.

// A Start is where a subscription starts in one partition.
type Start struct {
	Partition int32
	Log       *cache.Log
	From      StartKind
	Index     cache.Index        // for FromHistory and FromIndex; 0: everything that is cached
	Pos       bridge.Position    // The client needs all records after this position. For FromHistory it may be zero.
	How       *bridge.Resolution // for FromReplay; nil: the replay asks
	List      List               // for FromReplay with state

	ResolvedIn bridge.Epoch // How was resolved in this epoch; see HeadEpoch.
	// TombstoneGapTo is zero unless the Opening tells the client that tombstones up to that position may be missing.
	TombstoneGapTo bridge.Position
	// Request is that of the search which has found Pos, or nil. The replay keeps its place, so the client waits once.
	Request *fetchqueue.Request
}

// A StartKind says where a subscription gets its first record.
type StartKind uint8

const (
	FromHead    StartKind = iota // the next record
	FromHistory                  // an entry of the cache, or the first one after it
	FromIndex                    // the cached entry after the client's position
	FromReplay                   // Kafka
)

// Opening is the start of a subscription.
type Opening struct {
	View   bridge.TopicView // of the topic that the starts are for
	Starts []Start
	Gap    string // why records are missing; empty: none are
	Lost   []protocol.LostRange
	Reach  protocol.Reach

	PageEnd protocol.PageEnd
	Within  bridge.KeyRange // the keys whose changes follow with `within`
	Ranks   bridge.Ranks    // with state
	Rows    int             // A list starts with this many rows.
}

// Locate finds where a subscription starts. That may take until ctx ends.
func (svc *Service) Locate(ctx context.Context, op *protocol.Op) (*Opening, *protocol.Error) {
	view, oe := svc.resumeView(ctx, op)
	if oe == nil {
		oe = svc.resolveOffset(ctx, op)
	}
	if oe != nil {
		return nil, oe
	}
	open := svc.open
	if op.State {
		open = svc.openState
	} else if op.StartTime.IsSet() {
		open = svc.openSince
	} else if op.Last > 0 {
		open = svc.openLast
	}
	o, oe := open(ctx, op, view)
	if oe == nil {
		oe = svc.checkTombstones(ctx, op, view, o)
	}
	if oe != nil {
		return nil, oe
	}
	if op.Strict && !op.State && o.Gap != "" {
		return nil, &protocol.Error{Code: protocol.CodeUnrecoverable, Message: "records after this position are missing: load the state again"}
	}
	o.View = view
	return o, nil
}

// resumeView is view for an op whose vector must be within the limit.
func (svc *Service) resumeView(ctx context.Context, op *protocol.Op) (bridge.TopicView, *protocol.Error) {
	if most := svc.Limits.Positions; most > 0 && len(op.Resume) > most {
		svc.Limits.Reached(limits.Positions)
		return bridge.TopicView{}, &protocol.Error{Code: protocol.CodeLimit, Message: vectorName(op) + " must have at most " + strconv.Itoa(most) + " positions"}
	}
	return svc.view(ctx, op)
}

func vectorName(op *protocol.Op) string {
	if op.Last > 0 {
		return "before"
	}
	return "resume"
}

// view returns the topic of an op, with all partitions that the op names.
func (svc *Service) view(ctx context.Context, op *protocol.Op) (bridge.TopicView, *protocol.Error) {
	view, oe := svc.Ready(ctx, op.Subject.Topic)
	last, by := op.OnlyPartition-1, "the subject"
	for _, p := range op.Resume {
		if p.Partition > last {
			last, by = p.Partition, vectorName(op)
		}
	}
	if oe != nil || last < view.Partitions {
		return view, oe
	}
	// The client may know a new partition from another node.
	view, err := svc.Backend.Grown(ctx, op.Subject.Topic, last)
	if err == nil {
		err = svc.Backend.Ready(ctx, op.Subject.Topic)
	}
	if err != nil {
		return view, protocol.Unavailable("the node does not know all partitions of the topic yet; try again", err)
	}
	if last >= view.Partitions && op.IgnoreUnknown && op.OnlyPartition == 0 {
		op.Resume = slices.DeleteFunc(op.Resume, func(p protocol.PartitionPosition) bool { return p.Partition >= view.Partitions })
		op.NextOffset, op.Gap = 0, bridge.ReasonUnknownEpoch
		return view, nil
	}
	if last >= view.Partitions {
		return view, &protocol.Error{Code: protocol.CodeBadRequest, Message: by + " names partition " + strconv.Itoa(int(last)) +
			", but the topic has partitions 0 to " + strconv.Itoa(int(view.Partitions)-1)}
	}
	return view, nil
}

// resolveOffset adds the client's position to the vector, if the client gave it as an offset
// (op.NextOffset).
func (svc *Service) resolveOffset(ctx context.Context, op *protocol.Op) *protocol.Error {
	switch {
	case op.NextOffset == 0:
	case op.State && slices.ContainsFunc(op.Resume, protocol.PartitionPosition.Nothing):
		// The client has received only a part of its snapshot.
		op.Gap = bridge.ReasonUnknownEpoch
	case len(op.Resume) == 1 || op.Subject.Kind == protocol.KeySubject && !op.State:
		first := &op.Resume[0]
		at, err := svc.Backend.Follow(ctx, bridge.TopicPartition{Topic: op.Subject.Topic, Partition: first.Partition}, first.Position, op.NextOffset-1)
		if err != nil {
			return protocol.Unavailable("cannot look up the position to resume from now; try again", err)
		}
		first.Position = at
	// The client gets the keys that have changed since its vector a second time, which is harmless.
	case op.State:
	default: // the offset is of one partition, but the client may lack records of several
		op.Gap, op.NewestOnly = bridge.ReasonUnknownEpoch, true
	}
	protocol.SortVector(op.Resume)
	return nil
}

// open finds where to start in each partition that may have records of the subject.
func (svc *Service) open(ctx context.Context, op *protocol.Op, view bridge.TopicView) (*Opening, *protocol.Error) {
	o := new(Opening)
	var fresh []int // These are indexes in o.Starts.
	partitions := PartitionsOf(op, view)
	positions, err := svc.resolve(ctx, op, partitions)
	if err != nil {
		return nil, protocol.Unavailable("cannot look up the position to resume from now; try again", err)
	}
	for i, p := range partitions {
		st := Start{Partition: p, Log: svc.Cache.Log(op.Subject.Topic, p)}
		switch {
		case !op.Resumed:
			st.From = FromHead
			fresh = append(fresh, len(o.Starts))
		case positions[i].given:
			svc.resume(o, &st, positions[i])
			if positions[i].how.Reason == bridge.ReasonUnknownEpoch && st.From == FromIndex && st.Index >= positions[i].end {
				// The position shows nothing, so the client gets the history that it asked for, if
				// any.
				fresh = append(fresh, len(o.Starts))
			}
		default:
			st.From = FromHistory
		}
		o.Starts = append(o.Starts, st)
	}
	if op.History != 0 {
		svc.addHistory(ctx, op, o, fresh)
	}
	for i := range o.Starts {
		o.Starts[i].skipQuiet(&op.Subject)
	}
	if op.Gap != "" {
		o.addGap(op.Gap)
	}
	if isTopicStart(op.Resume) && svc.hasSkippedStart(op.Subject.Topic, partitions) {
		o.addGap(gapStart)
	}
	if o.Gap == "" && slices.ContainsFunc(positions, func(r resolved) bool { return r.skipsOlder }) {
		o.Gap = bridge.ReasonUnknownEpoch
	}
	return o, nil
}

// addHistory moves some starts, given by their indexes, back to the op's arrival, and from there to its history.
func (svc *Service) addHistory(ctx context.Context, op *protocol.Op, o *Opening, fresh []int) {
	cpu := svc.cpu.Permit(sched.Subscription, sched.User(rights.UserIn(ctx)))
	defer cpu.Release()
	cpu.Await(ctx)
	parts := make([]history.Part, len(fresh))
	for k, i := range fresh {
		st := &o.Starts[i]
		st.Pos = endAtArrival(op, st.Log)
		st.seek(st.Pos, nil)
		bounds := st.Log.Bounds()
		bounds.End = bounds.Start
		if st.From == FromIndex {
			bounds.End = max(bounds.Start, st.Index)
		}
		parts[k] = history.Part{Log: st.Log, Bounds: bounds}
	}
	parts = history.NewestWithin(cpu, &op.Subject, op.Filter, op.History, parts)
	op.Warnings.Add(history.Warning(parts))
	for k, part := range parts {
		if st := &o.Starts[fresh[k]]; part.Found && st.From == FromIndex {
			st.From, st.Index = FromHistory, part.From
		}
	}
}

// PartitionsOf lists the partitions of a subscription, the key's own first: those that may have
// records of the subject, and those in the client's vector. When the vector was made, the topic may
// have had fewer partitions, or its keys may have been scattered.
func PartitionsOf(op *protocol.Op, view bridge.TopicView) []int32 {
	if op.OnlyPartition != 0 {
		return []int32{op.OnlyPartition - 1}
	}
	list := protocol.PartitionsOf(&op.Subject, view)
	if len(list) < int(view.Partitions) {
		for _, p := range op.Resume {
			if p.Partition != list[0] {
				list = append(list, p.Partition)
			}
		}
	}
	return list
}

// resolving is how many partitions of one subscription are resolved concurrently. Requests that reach a
// coordinator together are answered together, which is cheaper.
const resolving = 8

// A resolved is the client's position in a partition, and how to continue after it. A partition
// that was added after the client's vector was made counts as given, from its first record on.
type resolved struct {
	given bool
	at    bridge.Position
	how   bridge.Resolution
	epoch bridge.Epoch // see HeadEpoch
	end   cache.Index  // The cached log ended here before the position was resolved.

	// skipsOlder means that the client has no position, and may lack records from before the cache, where it starts.
	skipsOlder bool
}

// resolve finds how to continue after the positions of a sub, for each of the partitions. It stops
// at the first error.
func (svc *Service) resolve(ctx context.Context, op *protocol.Op, partitions []int32) ([]resolved, error) {
	if !op.Resumed {
		return nil, nil
	}
	added := int32(math.MaxInt32) // the first partition that may be newer than the client's vector
	var beforeGrowth map[int32]bridge.Position
	isKeyResume := len(op.Resume) > 0 && op.Subject.Kind == protocol.KeySubject && !op.State
	if n := len(op.Resume); n > 0 && n < len(partitions) {
		added = svc.Backend.PartitionsAtStart(op.Subject.Topic)
		if isKeyResume {
			beforeGrowth = svc.Backend.BeforeGrowth(op.Subject.Topic, op.Subject.Key)
		}
	}
	if isTopicStart(op.Resume) {
		added = 0
	}
	positions := make([]resolved, len(partitions))
	err := waitctx.ForEach(ctx, len(partitions), resolving, func(ctx context.Context, i int) (err error) {
		p, tp := &positions[i], bridge.TopicPartition{Topic: op.Subject.Topic, Partition: partitions[i]}
		p.at, p.given = positionIn(op.Resume, tp.Partition)
		if !p.given {
			p.at, p.given = beforeGrowth[tp.Partition]
		}
		// The client lacks all records of an added partition. Its keys are not checked, so it may have any of them.
		p.given = p.given || tp.Partition >= added
		hasMisplaced := false
		if !p.given && isKeyResume {
			var before *bridge.Position
			before, hasMisplaced = svc.Backend.BeforeMisplacedKeys(tp)
			if before != nil {
				p.at, p.given = *before, true
			}
		}
		if p.given {
			log := svc.Cache.Log(tp.Topic, tp.Partition)
			p.epoch, p.end = HeadEpoch(log), log.Bounds().End
			p.how, err = svc.Backend.Resolve(ctx, tp, p.at)
		} else if hasMisplaced || svc.needsEveryPosition(op) {
			*p, err = svc.resolveOmitted(ctx, tp)
		}
		return err
	})
	return positions, err
}

// needsEveryPosition reports whether a client may lack any record of a partition that its vector omits. That is not so
// for a state, which sends all keys of that partition. Nor is it for a key whose vector may be from before the topic's
// keys were scattered: the Backend says which partitions may have got that key since.
func (svc *Service) needsEveryPosition(op *protocol.Op) bool {
	view, _ := svc.Backend.Topic(op.Subject.Topic)
	mayPredateScattering := op.Subject.Kind == protocol.KeySubject && len(op.Resume) > 0 && view.Scattered
	return !op.State && !mayPredateScattering
}

// resolveOmitted resolves a partition of which the client has nothing. It gets only the cached records, which may be all.
func (svc *Service) resolveOmitted(ctx context.Context, tp bridge.TopicPartition) (resolved, error) {
	log := svc.Cache.Log(tp.Topic, tp.Partition)
	if log.Bounds().Base.Seqno > 0 { // Resolve would ask Kafka, which this client does not need.
		return resolved{skipsOlder: true}, nil
	}
	epoch := HeadEpoch(log)
	how, err := svc.Backend.Resolve(ctx, tp, bridge.Position{})
	if err != nil || how.Verdict != bridge.FromCache {
		return resolved{skipsOlder: true}, ctx.Err() // The cache can be served even while Kafka is unavailable.
	}
	return resolved{given: true, how: how, epoch: epoch}, nil
}

func positionIn(v []protocol.PartitionPosition, partition int32) (bridge.Position, bool) {
	for _, p := range v {
		if p.Partition == partition {
			return p.Position, true
		}
	}
	return bridge.Position{}, false
}

// resume sets the start of a partition to continue after a position.
func (svc *Service) resume(o *Opening, st *Start, client resolved) {
	at, how := client.at, client.how
	svc.Resumes.WithLabelValues(outcome(&how)).Inc()
	st.Pos, st.ResolvedIn = at, client.epoch
	switch how.Verdict {
	case bridge.FromCache:
		// how.At is the same position, perhaps expressed in the next epoch. If it was dropped from
		// the cache since, the replay resolves it again.
		if how.At.After(at) {
			st.Pos = how.At
		}
		st.seek(st.Pos, nil)
	case bridge.FromKafka:
		st.From, st.How = FromReplay, &how
	default:
		o.addGap(how.Reason)
		if how.LostFrom != (bridge.Position{}) || how.LostTo != (bridge.Position{}) {
			o.Lost = append(o.Lost, protocol.LostRange{Partition: st.Partition, From: how.LostFrom, To: how.LostTo})
		}
		st.Pos = how.At
		st.seek(how.At, &how)
	}
}

// outcome returns the metric's label for where a partition is resumed from.
func outcome(how *bridge.Resolution) string {
	switch {
	case how.Verdict == bridge.FromCache:
		return "cache"
	case how.Verdict == bridge.FromKafka:
		return "kafka"
	case how.Reason == bridge.ReasonUnknownEpoch:
		return "unknown"
	}
	return "lost"
}

// seek starts in the cache after a position if the cache reaches back that far, else in Kafka.
func (st *Start) seek(at bridge.Position, how *bridge.Resolution) {
	if index, ok := st.Log.Seek(at); ok {
		st.From, st.Index = FromIndex, index
	} else {
		st.From, st.How = FromReplay, how
	}
}

// skipQuiet moves the position of a quiet key to the end of the log, if the key has no later
// record. Otherwise the position would become older than the cache, and each resume would read more
// from Kafka and find nothing.
func (st *Start) skipQuiet(subject *protocol.Subject) {
	b := st.Log.Bounds()
	if st.From != FromIndex || subject.IsPattern() || !b.Head.After(st.Pos) || b.Base.After(st.Pos) {
		return
	}
	if newest := st.Log.NewestKey(subject.Key, 1); len(newest) > 0 && newest[0].Index >= st.Index {
		return
	}
	if r := st.Log.ReadKey(st.Index, subject.Key, 1, nil); len(r.Items) == 0 && r.Gap == nil && !r.Behind {
		st.Index, st.Pos = b.End, b.Head
	}
}

// AtEnd reports whether the start is at the end of the cached log.
func (st *Start) AtEnd() bool { return st.From == FromIndex && st.Index >= st.Log.Bounds().End }

// reasonPriority lists the reasons for a gap that replace other reasons, the most informative last.
var reasonPriority = []string{bridge.ReasonTruncated, bridge.ReasonSeek, bridge.ReasonFailover, bridge.ReasonUnknownEpoch}

// addGap records that records are missing. Of several reasons it keeps the one that says most.
func (o *Opening) addGap(reason string) {
	if o.Gap == "" || slices.Index(reasonPriority, reason) > slices.Index(reasonPriority, o.Gap) {
		o.Gap = reason
	}
}

// isTopicStart reports whether a vector is that of a pending subscription. It stands for the start of all partitions.
func isTopicStart(v protocol.Vector) bool { return len(v) == 1 && v[0] == protocol.PartitionPosition{} }

// gapStart is the reason for a gap if the cluster began to read a new topic after its first records.
const gapStart = "start"

func (svc *Service) hasSkippedStart(topic string, partitions []int32) bool {
	return slices.ContainsFunc(partitions, func(p int32) bool {
		return svc.Backend.HasSkippedStart(bridge.TopicPartition{Topic: topic, Partition: p})
	})
}
