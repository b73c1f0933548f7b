package delivery

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"hash/fnv"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// Current returns the current state of a subject for a client that does not subscribe: the records
// that fit a filter, or all if it is nil. It is the state of one moment, in all partitions.
func (svc *Service) Current(ctx context.Context, subject *protocol.Subject, wants *filter.Filter) (*protocol.CurrentState, *protocol.Error) {
	if subject.Kind == protocol.NullSubject {
		return nil, errKeyless
	}
	view, oe := svc.Ready(ctx, subject.Topic)
	if oe != nil {
		return nil, oe
	}
	now := new(protocol.CurrentState)
	var lists []*bridge.State
	for _, p := range protocol.PartitionsOf(subject, view.OfState()) {
		q := stateQuery(subject, p, bridge.Position{})
		if q.Most = maxStateKeys - now.Keys; len(lists) > 0 {
			q.With = lists[0]
		}
		list, err := svc.find(ctx, q, now.Keys)
		if err != nil {
			return nil, refuseState(err)
		}
		lists = append(lists, list)
		now.At = append(now.At, protocol.PartitionPosition{Partition: p, Position: list.Head})
		now.Keys += list.Len()
	}
	if later, _ := svc.Backend.Topic(subject.Topic); later != view && later.Exposed {
		return svc.Current(ctx, subject, wants) // it has changed while State waited: a key may be elsewhere
	}
	r := &currentReader{listReader: listReader{svc: svc, who: rights.UserIn(ctx), place: placeOf(now.Keys)}, topic: subject.Topic, filter: wants}
	var err error
	if now.Tag, now.FormerTag, err = r.tags(ctx, lists); err != nil {
		return nil, refuseState(err)
	}
	now.Read = func(ctx context.Context, emit func([]byte) error) error {
		for i, list := range lists {
			if err := r.readAll(ctx, now.At[i].Partition, list, emit); err != nil {
				return err
			}
		}
		return nil
	}
	return now, nil
}

// A currentReader reads a CurrentState.
type currentReader struct {
	listReader
	topic  string
	filter *filter.Filter // nil: all records
	frames []byte
}

// tags returns CurrentState.Tag and FormerTag.
func (r *currentReader) tags(ctx context.Context, lists []*bridge.State) (tag, former string, _ error) {
	undecoded := lists[0].List.Undecoded(ctx)
	if r.place == 0 {
		end, err := r.svc.lists.tags.Take(ctx, r.who, nil)
		if err != nil {
			return "", "", err
		}
		defer end()
	}
	if err := r.takeTurn(ctx); err != nil {
		return "", "", err
	}
	defer r.giveTurn()
	if lists[0].SameSettings {
		former = r.tag(lists, 0, undecoded)
	}
	return r.tag(lists, lists[0].Settings, undecoded), former, nil
}

// tag returns a hash of all that decides about the answer.
func (r *currentReader) tag(lists []*bridge.State, settings uint64, undecoded []bridge.SchemaID) string {
	tag := fnv.New128a()
	_, _ = tag.Write([]byte(r.svc.Encoder.GoString()))
	if r.filter != nil {
		_, _ = tag.Write([]byte(r.filter.String()))
	}
	for _, list := range lists {
		list.Sum(tag)
	}
	if settings != 0 {
		_, _ = tag.Write(binary.BigEndian.AppendUint64(nil, settings))
	}
	for _, id := range undecoded {
		_, _ = tag.Write(id[:])
	}
	return hex.EncodeToString(tag.Sum(nil))
}

// errReplaced ends an answer. To send the newer record instead would be wrong: it is after the answer's
// vector, so a subscription from there could bring an older one.
var errReplaced = errors.New("a record of the state was removed from Kafka after it was listed")

// readAll emits the frames of a list's records.
func (r *currentReader) readAll(ctx context.Context, partition int32, list *bridge.State, emit func([]byte) error) error {
	if list.Len() == 0 {
		return nil
	}
	tp := bridge.TopicPartition{Topic: r.topic, Partition: partition}
	return r.read(ctx, list, func(run bridge.Replayed) error {
		if list.Lacks() {
			return errReplaced
		}
		for records := run.Records; len(records) > 0; {
			for r.frames = r.frames[:0]; len(records) > 0 && len(r.frames) < maxPending; records = records[1:] {
				from := len(r.frames)
				r.frames = r.svc.Encoder.AppendMsg(r.frames, tp, records[0].Record, records[0].Pos, bridge.Position{}, false)
				if r.svc.Encoder.IsNull(r.frames[from:]) || r.filter != nil && !r.filter.Test(wsframe.Payload(r.frames[from:])) {
					r.frames = r.frames[:from]
				}
			}
			r.giveTurn()
			for b := r.frames; len(b) > 0; b = b[wsframe.Len(b):] {
				if err := emit(b[:wsframe.Len(b)]); err != nil {
					return err
				}
			}
		}
		return nil
	})
}
