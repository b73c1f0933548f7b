package past

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/wsedge/internal/history"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// Cached returns cached records of a subject: the first ones, those after a position, or the newest
// in reverse order, also before a position.
func (svc *Service) Cached(ctx context.Context, op *protocol.Op) (m protocol.Past, oe *protocol.Error) {
	view, oe := svc.view(ctx, op)
	if oe != nil {
		return m, oe
	}
	m.ID, m.Subject, m.Reverse = op.ID, op.Text, op.Reverse
	var logs []*cache.Log
	for _, p := range PartitionsOf(&protocol.Op{Subject: op.Subject, OnlyPartition: op.OnlyPartition}, view) {
		logs = append(logs, svc.Cache.Log(op.Subject.Topic, p))
	}
	n := -1
	if op.Reverse {
		n = op.History
	}
	isAfter, isBefore := op.Resumed && !op.Reverse, op.Resumed && op.Reverse
	var upTo bridge.Position
	if isBefore {
		if upTo, oe = svc.endBefore(ctx, op, logs); oe != nil {
			return m, oe
		}
	}
	parts := make([]history.Part, len(logs))
	for i, l := range logs {
		parts[i] = history.Part{Log: l, Bounds: l.Bounds()}
	}
	page := parts
	if isBefore { // The answer's position is still that of the whole history.
		page = []history.Part{parts[0]}
		page[0].Bounds.End = parts[0].Bounds.Start
		if end, isCached := logs[0].Seek(upTo); isCached {
			page[0].Bounds.End = min(end, parts[0].Bounds.End)
		}
	}
	cpu := svc.cpu.Permit(sched.Subscription, sched.User(rights.UserIn(ctx)))
	cpu.Await(ctx)
	history.NewestWithin(cpu, &op.Subject, nil, n, page)
	cpu.Release()
	for _, part := range parts {
		m.At = append(m.At, protocol.PartitionPosition{Partition: part.Log.Partition(), Position: part.Bounds.Head})
	}
	if len(parts) == 1 {
		// With one partition the client can continue after any record's offset, so the vector is
		// where the history starts.
		m.At[0].Position = parts[0].Bounds.Base
	}
	if isAfter {
		if oe := svc.seekAll(ctx, op, parts, m.At); oe != nil {
			return m, oe
		}
	}
	if len(parts) == 1 {
		// A client continues after NextOffset, so it must not name a record that has arrived since the history's end.
		if last, found := history.Last(&op.Subject, &parts[0]); found {
			if at := parts[0].Log.At(last + 1); at.After(m.At[0].Position) {
				m.NextOffset = svc.offsetOf(op.Subject.Topic, m.At[0].Partition, at) + 1
			}
		}
	}
	m.Read = func(emit func(protocol.PastRecord) *protocol.Error) *protocol.Error {
		return svc.readPast(cpu, op, page, emit)
	}
	return m, nil
}

// seekAll makes a history start after the client's position. It sets at to that position.
func (svc *Service) seekAll(ctx context.Context, op *protocol.Op, parts []history.Part, at protocol.Vector) *protocol.Error {
	var since protocol.PartitionPosition // the first position in Resume, before resolveOffset changes it
	several := len(parts) > 1 && op.NextOffset > 0
	if several {
		since = op.Resume[0]
	}
	if oe := svc.resolveOffset(ctx, op); oe != nil {
		return oe
	}
	if at, _ := positionIn(op.Resume, since.Partition); several && !at.After(since.Position) {
		// The record is older than since. So the offset comes from a history, whose vector is the
		// end of all partitions. How far the client has read each partition is unknown, and nothing
		// is left after that vector.
		return protocol.SeveralPartitions()
	}
	if op.Gap != "" {
		return notCached()
	}
	for i := range parts {
		p := &parts[i]
		pos, _ := positionIn(op.Resume, p.Log.Partition())
		how, err := svc.Backend.Resolve(ctx, bridge.TopicPartition{Topic: op.Subject.Topic, Partition: p.Log.Partition()}, pos)
		if err != nil {
			return protocol.Unavailable("cannot look up the position now; try again", err)
		}
		if how.At.After(pos) {
			pos = how.At
		}
		index, ok := p.Log.Seek(pos)
		if how.Verdict != bridge.FromCache || !ok {
			return notCached()
		}
		if p.From, p.Found = index, true; len(parts) == 1 {
			at[i].Position = pos
		}
	}
	return nil
}

// endBefore returns the position up to which a history in reverse has records: just before the client's offset.
func (svc *Service) endBefore(ctx context.Context, op *protocol.Op, logs []*cache.Log) (bridge.Position, *protocol.Error) {
	if len(logs) != 1 || op.Resume[0].Partition != logs[0].Partition() {
		return bridge.Position{}, protocol.SeveralPartitions()
	}
	tp := bridge.TopicPartition{Topic: op.Subject.Topic, Partition: logs[0].Partition()}
	since, base, previous := op.Resume[0].Position, logs[0].Bounds().Base, op.NextOffset-2
	end, err := svc.Backend.Follow(ctx, tp, since, previous)
	var how bridge.Resolution
	if err == nil {
		how, err = svc.Backend.Resolve(ctx, tp, end)
	}
	// Follow goes only forwards, but an app may send its subscription's epoch with the offset of an older record.
	if err == nil && how.Verdict != bridge.Lost && end == since && since.After(base) {
		if end, err = svc.Backend.Follow(ctx, tp, base, previous); err == nil {
			how, err = svc.Backend.Resolve(ctx, tp, end)
		}
	}
	if err != nil {
		return end, protocol.Unavailable("cannot look up the position now; try again", err)
	}
	if how.Verdict == bridge.Lost {
		return end, &protocol.Error{Code: protocol.CodeUnrecoverable, Message: "the records before this position are no longer known: leave out since"}
	}
	return end, nil
}

func notCached() *protocol.Error {
	return &protocol.Error{Code: protocol.CodeUnrecoverable, Message: "the records after this position are no longer cached: subscribe from it, or leave out since"}
}

// offsetOf returns a record's offset, or -1 if it is no longer known.
func (svc *Service) offsetOf(topic string, partition int32, at bridge.Position) bridge.Offset {
	if o, ok := svc.Backend.OffsetOf(bridge.TopicPartition{Topic: topic, Partition: partition}, at); ok {
		return o
	}
	return -1
}

// readPast emits the records of a history one by one, so that its reader decides how much memory they may take.
func (svc *Service) readPast(cpu *sched.Permit, op *protocol.Op, parts []history.Part, emit func(protocol.PastRecord) *protocol.Error) *protocol.Error {
	if op.History == 0 {
		return nil
	}
	defer cpu.Release()
	r := history.Read(nil, &op.Subject, nil, op.History, parts)
	for isFirst := true; ; isFirst = false {
		cpu.Yield()
		frame, err := r.Next()
		if err != nil {
			return protocol.Unavailable("records left the cache while they were read; try again", err)
		}
		// The reader skips first records that were evicted since the seek, and the client would not notice.
		if isFirst && op.Resumed && !op.Reverse && slices.ContainsFunc(parts, func(p history.Part) bool { return p.Log.Bounds().Start > p.From }) {
			return notCached()
		}
		if len(frame) == 0 {
			return nil
		}
		partition, at := r.Position()
		if oe := emit(protocol.PastRecord{Frame: frame, Offset: svc.offsetOf(op.Subject.Topic, partition, at)}); oe != nil {
			return oe
		}
	}
}
