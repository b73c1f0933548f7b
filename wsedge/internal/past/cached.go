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

const (
	// maxPastRecords is how many records are read for one answer. Histories that start with the
	// oldest record are also limited to maxPastBytes, because the answer has no room for more.
	maxPastRecords = 10_000
	maxPastBytes   = 1 << 20
)

// Cached returns cached records of a subject: the first ones, those after a position, or the newest
// in reverse order.
func (svc *Service) Cached(ctx context.Context, op *protocol.Op) (m protocol.Past, oe *protocol.Error) {
	view, oe := svc.view(ctx, op)
	if oe != nil {
		return m, oe
	}
	m.ID, m.Subject = op.ID, op.Text
	var logs []*cache.Log
	for _, p := range PartitionsOf(&protocol.Op{Subject: op.Subject, OnlyPartition: op.OnlyPartition}, view) {
		logs = append(logs, svc.Cache.Log(op.Subject.Topic, p))
	}
	n := -1
	if op.Reverse {
		n = min(op.History, maxPastRecords)
	}
	cpu := svc.cpu.Permit(sched.Subscription, sched.User(rights.UserIn(ctx)))
	cpu.Await(ctx)
	parts := history.Newest(cpu, &op.Subject, nil, n, logs)
	cpu.Release()
	for _, part := range parts {
		m.At = append(m.At, protocol.PartitionPosition{Partition: part.Log.Partition(), Position: part.Bounds.Head})
	}
	if len(parts) == 1 {
		// With one partition the client can continue after any record's offset, so the vector is
		// where the history starts.
		m.At[0].Position = parts[0].Bounds.Base
	}
	if op.Resumed {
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
	m.Records, m.Cut, oe = svc.readPast(op, history.Read(nil, &op.Subject, nil, min(op.History, maxPastRecords), parts))
	return m, oe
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
		return severalPartitions()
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

func severalPartitions() *protocol.Error {
	return &protocol.Error{Code: protocol.CodeUnrecoverable, Message: "this subject has records in several partitions, but a history can only continue from a position if it has one partition: " +
		"request 0:/topic/key, then 1:/topic/key and so on"}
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

// readPast reads as many records as an answer has room for, but at least one. It reports whether
// more are left.
func (svc *Service) readPast(op *protocol.Op, r *history.Reader) (records []protocol.PastRecord, cut bool, _ *protocol.Error) {
	for size := 0; ; {
		frame, err := r.Next()
		if err != nil {
			return nil, false, protocol.Unavailable("records left the cache while they were read; try again", err)
		}
		if len(frame) == 0 {
			cut = op.History > maxPastRecords && len(records) == maxPastRecords
			break
		}
		if size += len(frame); size > maxPastBytes && !op.Reverse && len(records) > 0 {
			cut = true
			break
		}
		partition, at := r.Position()
		records = append(records, protocol.PastRecord{Frame: frame, Offset: svc.offsetOf(op.Subject.Topic, partition, at)})
	}
	if op.Reverse {
		slices.Reverse(records)
	}
	return records, cut, nil
}
