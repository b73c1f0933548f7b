package past

import (
	"cmp"
	"slices"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// A sub with `history` or `last` may wait for the Decider, for earlier ops, for acknowledged writes or for the cache.
// Its records are counted back from where the partitions ended when it arrived. Otherwise newer records would use up
// the number, and the client would lack some that its own later ops have caused.

// NoteArrival sets op.Arrival, if the op needs one and has none. It neither waits nor asks Kafka, so it may precede the
// check of the client's rights.
func (svc *Service) NoteArrival(op *protocol.Op) {
	if op.Kind != protocol.OpSub || op.State || op.History == 0 && op.Last == 0 || op.Arrival != nil {
		return
	}
	view, _ := svc.Backend.Topic(op.Subject.Topic)
	if !view.Exposed || view.Partitions < 1 {
		return
	}
	op.Arrival = &protocol.Arrival{Partitions: view.Partitions}
	for _, p := range PartitionsOf(op, view) {
		if end, ok := svc.Backend.KnownEnd(bridge.TopicPartition{Topic: op.Subject.Topic, Partition: p}); ok {
			op.Arrival.Ends = append(op.Arrival.Ends, protocol.PartitionPosition{Partition: p, Position: end})
		}
	}
	protocol.SortVector(op.Arrival.Ends)
}

// endAtArrival returns the position up to which a log's records count towards an op's number. It is the log's head if
// the node did not know the partition's end when the op arrived.
func endAtArrival(op *protocol.Op, log *cache.Log) bridge.Position {
	bounds := log.Bounds()
	if op.Arrival == nil {
		return bounds.Head
	}
	if log.Partition() >= op.Arrival.Partitions { // The partition has been added since.
		return bounds.Base
	}
	i, isKnown := slices.BinarySearchFunc(op.Arrival.Ends, log.Partition(), func(end protocol.PartitionPosition, p int32) int {
		return cmp.Compare(end.Partition, p)
	})
	if !isKnown {
		return bounds.Head
	}
	end := op.Arrival.Ends[i].Position
	// The client may resume from the result, so the position of a write that has not come yet will not do.
	if index, isCached := log.Seek(end); isCached {
		return cmp.Or(log.At(index), end)
	}
	return end
}
