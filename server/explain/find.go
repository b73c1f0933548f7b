package explain

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
)

// The budget of a search. Kafka has no index of keys, so without a state it reads from the end of the
// partitions backward, in windows that grow.
const (
	stateTime   = 2 * time.Second
	searchTime  = 5 * time.Second
	searchBytes = 256 << 20
	firstWindow = 256
)

// A search looks for the newest record that matches, in a topic of Kafka.
type search struct {
	*Node
	topic    string
	mapping  *bridge.Mapping // It is nil unless the question names one.
	view     bridge.TopicView
	key      []byte
	byKey    bool // the key is known, and so the state can help
	hasLists bool // the topic or one of its mappings has a state
	matches  func(*bridge.Record) bool

	record       *bridge.Record // decoded; nil: none was found
	partition    int32
	newest       map[int32]*bridge.Record // the last one that matches in each partition
	inState      bool                     // the topic's state was asked
	other        []byte                   // the key of a record that does not match
	read         int
	undecoded    int // of those, with keys that name a schema or are withheld
	bytes        int
	stopped      error // why it has not seen all records
	isUnanswered bool  // Kafka has not even said where the partitions begin and end
}

func allPartitions(view bridge.TopicView) []int32 {
	partitions := make([]int32, view.Partitions)
	for i := range partitions {
		partitions[i] = int32(i)
	}
	return partitions
}

func (s *search) run(ctx context.Context) {
	partitions := allPartitions(s.view)
	if s.byKey && s.key != nil && !s.view.OfState().Scattered {
		partitions = []int32{bridge.PartitionFor(s.key, s.view.Partitions)}
	}
	if s.byKey && s.key != nil && s.view.State {
		s.inState = s.askState(ctx, partitions) == nil
	}
	ctx, cancel := context.WithTimeout(ctx, searchTime)
	defer cancel()
	if s.stopped = s.readKafka(ctx, partitions); s.stopped != nil && ctx.Err() != nil {
		s.stopped = fmt.Errorf("the search ends after %v", searchTime)
	}
}

func (s *search) tp(partition int32) bridge.TopicPartition {
	return bridge.TopicPartition{Topic: s.topic, Partition: partition}
}

func (s *search) askState(ctx context.Context, partitions []int32) error {
	ctx, cancel := context.WithTimeout(ctx, stateTime)
	defer cancel()
	for _, p := range partitions {
		state, err := s.Bridge.StateOfKeys(ctx, s.tp(p), [][]byte{s.key})
		if err != nil {
			return err
		}
		if err := state.Read(ctx, nil, func(run bridge.Replayed) error {
			for i := range run.Records {
				s.see(p, &run.Records[i].Record)
			}
			return nil
		}); err != nil {
			return err
		}
	}
	return nil
}

// readKafka reads until a round over the partitions has found a record. If the state has one, only
// those that the node has not applied can be newer. Else a key of a list is sought in each partition,
// because the record that wins may be far from the end of its own.
func (s *search) readKafka(ctx context.Context, partitions []int32) (err error) {
	s.isUnanswered = true
	left := make([]port.ReplayRange, len(partitions))
	for i, p := range partitions {
		r := &left[i]
		r.TP, r.Impatient = s.tp(p), true
		if r.From, err = s.Offsets.Earliest(ctx, r.TP); err != nil {
			return err
		}
		if r.To, err = s.Offsets.Latest(ctx, r.TP); err != nil {
			return err
		}
		if _, next := s.Inspector.Locate(r.TP, 0); s.record != nil {
			r.From = max(r.From, next)
		}
	}
	s.isUnanswered = false
	known := s.record
	inEach := known == nil && s.byKey && s.hasLists
	isDone := func(r port.ReplayRange) bool { return r.From >= r.To || inEach && s.newest[r.TP.Partition] != nil }
	for size := bridge.Offset(firstWindow); inEach || s.record == known; size *= 4 {
		left = slices.DeleteFunc(left, isDone)
		if len(left) == 0 {
			break
		}
		for i := range left {
			window := left[i]
			window.From = max(window.From, window.To-size)
			left[i].To = window.From
			if err := s.Replayer.Replay(ctx, window, func(f bridge.Fetched) error { return s.look(ctx, &f) }); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *search) look(ctx context.Context, f *bridge.Fetched) error {
	for some := range slices.Chunk(f.Records, 64) { // decoded values may be far longer
		for _, r := range s.Inspector.Decode(ctx, f.TP, some) {
			s.read, s.bytes = s.read+1, s.bytes+len(r.Key)+len(r.Value)
			if isEncoded(r.Key) {
				s.undecoded++
			}
			s.see(f.TP.Partition, &r)
		}
		if s.bytes > searchBytes {
			return fmt.Errorf("the search ends after %d MiB", searchBytes>>20)
		}
	}
	return ctx.Err()
}

func isEncoded(key []byte) bool {
	_, _, encoded := port.SplitSchema(key)
	return encoded
}

func (s *search) see(partition int32, r *bridge.Record) {
	if !s.matches(r) {
		// A decoded key is preferred, because the report offers it as an example of what to write.
		if s.other == nil || isEncoded(s.other) && r.Key != nil && !isEncoded(r.Key) {
			s.other = bytes.Clone(r.Key)
		}
		return
	}
	if had := s.newest[partition]; had != nil && had.Offset >= r.Offset {
		return
	}
	if s.newest == nil {
		s.newest = make(map[int32]*bridge.Record)
	}
	found := *r
	s.newest[partition] = &found
	s.record, s.partition = &found, partition
	for p, rival := range s.newest {
		if s.losesTo(p, rival) {
			s.record, s.partition = rival, p
		}
	}
}

// losesTo reports whether lists prefer the newest record of a partition to s.record: the later one, then a
// deletion, then the higher partition (clients/README.md).
func (s *search) losesTo(partition int32, r *bridge.Record) bool {
	switch {
	case r.Timestamp != s.record.Timestamp:
		return r.Timestamp > s.record.Timestamp
	case (r.Value == nil) != (s.record.Value == nil):
		return r.Value == nil
	}
	return partition > s.partition
}
