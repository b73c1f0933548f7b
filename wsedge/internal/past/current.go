package past

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"hash/fnv"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/bufpool"
	"github.com/tidewire/tidewire/wsedge/filter"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
	"github.com/tidewire/tidewire/wsedge/wsframe"
)

// Current returns a snapshot of a subject's state without subscribing, as for GET /state. It has the records
// that match the filter, or all if the filter is nil. The snapshot is of the same moment in all partitions.
func (svc *Service) Current(ctx context.Context, subject *protocol.Subject, match *filter.Filter) (*protocol.CurrentState, *protocol.Error) {
	if subject.Kind == protocol.NullSubject {
		return nil, ErrKeyless
	}
	view, oe := svc.Ready(ctx, subject.Topic)
	if oe != nil {
		return nil, oe
	}
	partitions := protocol.PartitionsOf(subject, view.OfState())
	snapshot := &protocol.CurrentState{At: make(protocol.Vector, 0, len(partitions))}
	lists := make([]*bridge.State, 0, len(partitions))
	query := listQuery{svc: svc, partitions: len(partitions)}
	for _, p := range partitions {
		q := stateQuery(subject, p, bridge.Position{})
		q.Most, q.Borrow = MaxStateKeys-snapshot.Keys, true
		list, err := query.next(ctx, q)
		if err != nil {
			query.end()
			return nil, stateError(err)
		}
		lists = append(lists, list)
		snapshot.At = append(snapshot.At, protocol.PartitionPosition{Partition: p, Position: list.Head})
		snapshot.Keys += list.Len()
	}
	query.end()
	if later, _ := svc.Backend.Topic(subject.Topic); later != view && later.Exposed {
		// The topic's partitions changed while the queries waited, so a key may be in one that was not queried.
		return svc.Current(ctx, subject, match)
	}
	r := &currentReader{ListReader: svc.newListReader(rights.UserIn(ctx), priorityOf(snapshot.Keys)), topic: subject.Topic, filter: match}
	var err error
	if snapshot.Tag, err = r.etag(ctx, lists); err != nil {
		return nil, stateError(err)
	}
	snapshot.Read = func(ctx context.Context, emit func([]byte) error) error {
		defer r.Release()
		defer func() {
			bufpool.Put(r.frames)
			r.frames = nil
		}()
		for i, list := range lists {
			if err := r.readAll(ctx, snapshot.At[i].Partition, list, emit); err != nil {
				return err
			}
		}
		return r.flush(emit)
	}
	return snapshot, nil
}

// A currentReader reads the records of a protocol.CurrentState and computes its ETag.
type currentReader struct {
	*ListReader
	topic  string
	filter *filter.Filter // nil selects all records
	frames []byte         // frames has the encoded records that have not been emitted yet.
}

// etag hashes everything that determines the response, so that the records need not be read: their positions,
// the encoder, the filter, the settings, and the schemas that are unavailable.
func (r *currentReader) etag(ctx context.Context, lists []*bridge.State) (string, error) {
	undecoded := lists[0].List.Undecoded(ctx)
	// The ETag of a short list costs no more than its query, which the request's admission has paid for.
	if !r.isShort() {
		end, err := r.svc.etags.Acquire(ctx, r.who, nil)
		if err != nil {
			return "", err
		}
		defer end()
		if err := r.acquire(ctx); err != nil {
			return "", err
		}
		defer r.Release()
	}
	tag := fnv.New128a()
	_, _ = tag.Write([]byte(r.svc.Encoder.GoString()))
	if r.filter != nil {
		_, _ = tag.Write([]byte(r.filter.String()))
	}
	for _, list := range lists {
		if !r.isShort() {
			r.cpu.Yield()
		}
		list.Sum(tag)
	}
	if settings := lists[0].Settings; settings != 0 {
		_, _ = tag.Write(binary.BigEndian.AppendUint64(nil, settings))
	}
	for _, id := range undecoded {
		_, _ = tag.Write(id[:])
	}
	return hex.EncodeToString(tag.Sum(nil)), nil
}

// errReplaced aborts a response when compaction has removed a listed record. Sending the key's newer record
// instead would be wrong: it lies after the response's vector, so a subscription from that vector could then
// deliver an older record of the key.
var errReplaced = errors.New("a record of the state was removed from Kafka after it was listed")

// frameBatch is how many bytes of frames are encoded before they are written.
const frameBatch = 64 << 10

// readAll encodes a frame for each record of a list, except for tombstones and records that do not match the filter.
// It keeps its permit and the last frames for the next partition, so a short list queues once for each frameBatch.
func (r *currentReader) readAll(ctx context.Context, partition int32, list *bridge.State, emit func([]byte) error) error {
	if list.Len() == 0 {
		return nil
	}
	tp := bridge.TopicPartition{Topic: r.topic, Partition: partition}
	return r.read(ctx, list, func(batch bridge.Replayed) error {
		if list.Lacks() {
			return errReplaced
		}
		if r.frames == nil { // The buffer is taken this late because a crowd's requests may all wait for their first rows.
			r.frames = bufpool.Get(frameBatch + frameBatch/4)
		}
		for i := range batch.Records {
			rec, from := &batch.Records[i], len(r.frames)
			r.frames = r.svc.Encoder.AppendMsg(r.frames, tp, rec.Record, rec.Pos, bridge.Position{}, false)
			if r.svc.Encoder.IsNull(r.frames[from:]) || r.filter != nil && !r.filter.Test(wsframe.Payload(r.frames[from:])) {
				r.frames = r.frames[:from]
			}
			if len(r.frames) < frameBatch {
				continue
			}
			if err := r.flush(emit); err != nil {
				return err
			}
			if err := r.acquire(ctx); err != nil {
				return err
			}
		}
		return nil
	})
}

// flush emits the frames. It releases the permit first, because the client may be slow.
func (r *currentReader) flush(emit func([]byte) error) error {
	r.Release()
	for b := r.frames; len(b) > 0; b = b[wsframe.Len(b):] {
		if err := emit(b[:wsframe.Len(b)]); err != nil {
			return err
		}
	}
	r.frames = r.frames[:0]
	return nil
}
