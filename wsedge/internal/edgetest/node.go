package edgetest

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/internal/wait"
	"github.com/tidewire/tidewire/internal/waitctx"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/fetchtest"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/protocol/native"
)

// Node replaces the node in these tests: a "Kafka" of slices, a ledger that numbers records,
// and a real cache.
type Node struct {
	Store   *cache.Store
	Encoder *native.FrameEncoder

	mu        sync.Mutex
	changed   *sync.Cond
	Topics    map[string]bridge.TopicView
	GrownTo   map[string]bridge.TopicView // what Grown returns
	AtStart   map[string]int32            // what PartitionsAtStart returns; without an entry: the current number
	parts     map[bridge.TopicPartition]*Partition
	Filling   map[string]chan struct{} // a topic that is still being filled
	LagsSince time.Time                // the states lack what Kafka has got since; zero: they are current
	Down      bool                     // Kafka is down
	OnPublish func(bridge.PublishRequest) (bridge.PublishResult, error)
	Replays   int    // how often Replay was called
	OnReplay  func() // called with mu held
	// OnUnapplied gives the result of UnappliedWrites. Set once.
	OnUnapplied func(topic string, key []byte) func(context.Context) bool
	// OnResolve is called, without mu, before a position is resolved. Set once.
	OnResolve      func(bridge.TopicPartition)
	Resolved       int // positions so far
	Waiting        int // how many wait in Ready
	FalseCacheHits int // how many more times Resolve returns FromCache by mistake
	// Of State: how often it was called, and how many runs of records were read. OnState is called
	// with mu held.
	Lists, StateReads int
	OnState           func(bridge.StateQuery)
	OnStateRead       func()       // called without mu, before each run; set between requests
	Ranks             bridge.Ranks // of every State
	Doubts            bool         // no client that comes back can continue
	MostKeys          int          // StateKeys finds no more, whatever a query asks for; 0: no limit
}

type Partition struct {
	Records    []bridge.ReplayedRecord
	Next       bridge.Offset
	LogStart   bridge.Offset
	Unreadable bridge.Offset // the record there cannot be read; 0: none
	Compacted  bridge.Offset // compaction has removed the records before this offset
	Head       bridge.Position
	cuts       [][2]bridge.Position // after the first and up to the second, Kafka has lost records
	forgotten  bridge.Position      // deletions up to here are no longer known to State
}

func NewNode(cfg cache.Config) *Node {
	n := &Node{
		Store: cache.NewStore(cfg), Encoder: native.NewFrameEncoder(nil),
		Topics: make(map[string]bridge.TopicView), parts: make(map[bridge.TopicPartition]*Partition),
		Filling: make(map[string]chan struct{}),
	}
	n.changed = sync.NewCond(&n.mu)
	return n
}

func (n *Node) SetTopic(name string, view bridge.TopicView) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.Topics[name] = view
}

func (n *Node) Part(tp bridge.TopicPartition) *Partition {
	p := n.parts[tp]
	if p == nil {
		p = &Partition{Head: bridge.Position{Epoch: 1}}
		n.parts[tp] = p
	}
	return p
}

// Put writes a record to a partition in Kafka, and appends it to the node's cache at once.
func (n *Node) Put(topic string, partition int32, key, value []byte) bridge.Position {
	return n.PutRecord(topic, partition, bridge.Record{Timestamp: time.Now().UnixMilli(), Key: key, Value: value})
}

func (n *Node) PutRecord(topic string, partition int32, r bridge.Record) bridge.Position {
	tp := bridge.TopicPartition{Topic: topic, Partition: partition}
	n.mu.Lock()
	p := n.Part(tp)
	r.Offset = p.Next
	p.Next++
	p.Head.Seqno++
	pos := p.Head
	p.Records = append(p.Records, bridge.ReplayedRecord{Record: r, Pos: pos})
	n.changed.Broadcast()
	log := n.Store.Log(topic, partition)
	log.Append(cache.Batch{
		Records: []cache.Record{{Key: r.Key, Pos: pos, Timestamp: r.Timestamp}},
		Head:    pos,
		Encode: func(dst []byte, _ int, prev bridge.Position, hasPrev bool) []byte {
			return n.Encoder.AppendMsg(dst, tp, r, pos, prev, hasPrev)
		},
		Keep: func(dst []byte, _ int) []byte {
			plain := r
			plain.Value = nil
			text, _ := json.Marshal(&plain)
			if dst = append(dst, text...); r.Value != nil {
				dst = append(append(dst, '\n'), r.Value...)
			}
			return dst
		},
		Frame: func(dst, kept []byte, at cache.Record, prev bridge.Position, hasPrev bool) []byte {
			var r bridge.Record
			text, value, some := bytes.Cut(kept, []byte("\n"))
			if _ = json.Unmarshal(text, &r); some {
				r.Value = value
			}
			return n.Encoder.AppendMsg(dst, tp, r, at.Pos, prev, hasPrev)
		},
	})
	n.mu.Unlock()
	return pos
}

func (n *Node) Topic(name string) (bridge.TopicView, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	v, ok := n.Topics[name]
	return v, ok
}

func (n *Node) Grown(_ context.Context, topic string, _ int32) (bridge.TopicView, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.Down {
		return bridge.TopicView{}, &bridge.UnavailableError{RetryAfter: 700 * time.Millisecond, Err: errors.New("the brokers are down")}
	}
	if v, ok := n.GrownTo[topic]; ok {
		n.Topics[topic] = v
	}
	return n.Topics[topic], nil
}

func (n *Node) Ready(ctx context.Context, topic string) error {
	n.mu.Lock()
	ch := n.Filling[topic]
	if ch != nil {
		n.Waiting++
	}
	n.mu.Unlock()
	if ch == nil {
		return ctx.Err()
	}
	select {
	case <-ch:
		return nil
	case <-ctx.Done():
		return &bridge.UnavailableError{RetryAfter: 700 * time.Millisecond, Err: ctx.Err()}
	}
}

func (n *Node) PartitionsAtStart(topic string) int32 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return cmp.Or(n.AtStart[topic], n.Topics[topic].Partitions)
}

func (n *Node) BeforeMisplacedKeys(bridge.TopicPartition) (*bridge.Position, bool) { return nil, false }

// These methods answer as a node that has read each partition from its start, and applies a publish at once.

func (*Node) BeforeGrowth(string, []byte) map[int32]bridge.Position { return nil }
func (*Node) HasSkippedStart(bridge.TopicPartition) bool            { return false }
func (*Node) HasReadSince(bridge.TopicPartition, int64) bool        { return true }
func (*Node) SourceTopic(topic string) (string, bool)               { return topic, false }

// KnownEnd returns the head of the cache.
func (n *Node) KnownEnd(tp bridge.TopicPartition) (bridge.Position, bool) {
	return n.Store.Log(tp.Topic, tp.Partition).Bounds().Head, true
}

// UnappliedWrites finds none, unless the test has set OnUnapplied.
func (n *Node) UnappliedWrites(topic string, key []byte, _ bool) func(context.Context) bool {
	if n.OnUnapplied == nil {
		return nil
	}
	return n.OnUnapplied(topic, key)
}

// ResolveTime fails, so a test that reads from a time must replace it.
func (*Node) ResolveTime(context.Context, bridge.TopicPartition, int64) (port.TimeStart, error) {
	return port.TimeStart{}, errors.ErrUnsupported
}

// Tombstones fails, because the node has no mappings.
func (*Node) Tombstones(context.Context, port.TombstoneQuery) (port.Tombstones, error) {
	return port.Tombstones{}, errors.ErrUnsupported
}

// MissingTombstones fails, because the node has no mappings.
func (*Node) MissingTombstones(context.Context, port.TombstoneQuery) (bridge.Position, error) {
	return bridge.Position{}, errors.ErrUnsupported
}

// Leader names the only broker.
func (*Node) Leader(bridge.TopicPartition) string { return fetchtest.Broker }

// Earlier answers as a node without an index of keys.
func (*Node) Earlier(_ context.Context, _ bridge.TopicPartition, _ []byte, at bridge.Position, _ int) (port.Earlier, error) {
	if at.Seqno == 0 {
		return port.Earlier{From: at, Stops: true}, nil
	}
	return port.Earlier{From: at, Stops: true, Limited: port.LastNoIndex}, nil
}

// Candidates answers as a node without an index of keys.
func (*Node) Candidates(context.Context, bridge.TopicPartition, []byte, bool, bridge.Position, bridge.Offset) port.Candidates {
	return port.Candidates{AtEnd: bridge.Position{Epoch: math.MaxInt64}}
}

func (n *Node) Resolve(ctx context.Context, tp bridge.TopicPartition, at bridge.Position) (bridge.Resolution, error) {
	if n.OnResolve != nil {
		waitctx.Announce(ctx)
		n.OnResolve(tp)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.Resolved++
	if n.Down {
		return bridge.Resolution{}, &bridge.UnavailableError{RetryAfter: 20 * time.Millisecond, Err: errors.New("down")}
	}
	p := n.Part(tp)
	if at.After(p.Head) {
		return bridge.Resolution{Verdict: bridge.Lost, Reason: bridge.ReasonUnknownEpoch, Offset: p.Next, At: p.Head}, nil
	}
	if n.FalseCacheHits > 0 {
		n.FalseCacheHits--
		return bridge.Resolution{Verdict: bridge.FromCache}, nil
	}
	if b := n.Store.Log(tp.Topic, tp.Partition).Bounds(); !b.Base.After(at) {
		return bridge.Resolution{Verdict: bridge.FromCache}, nil // with the gap, if there was a truncation
	}
	if p.truncated(at) {
		return bridge.Resolution{Verdict: bridge.Lost, Reason: bridge.ReasonTruncated, At: p.Head}, nil
	}
	i, _ := slices.BinarySearchFunc(p.Records, at, func(r bridge.ReplayedRecord, at bridge.Position) int {
		if r.Pos.After(at) {
			return 1
		}
		return -1
	})
	if i == len(p.Records) {
		return bridge.Resolution{Verdict: bridge.FromKafka, Offset: p.Next}, nil
	}
	off := p.Records[i].Offset
	if off >= p.LogStart {
		return bridge.Resolution{Verdict: bridge.FromKafka, Offset: off}, nil
	}
	var res bridge.Resolution
	for k, r := range p.Records {
		if r.Offset == p.LogStart-1 {
			res = bridge.Resolution{Verdict: bridge.Lost, Offset: p.LogStart, At: r.Pos, Reason: bridge.ReasonEvicted, LostFrom: p.Records[i].Pos, LostTo: p.Records[k].Pos}
		}
	}
	return res, nil
}

func (n *Node) OffsetOf(tp bridge.TopicPartition, at bridge.Position) (bridge.Offset, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, r := range n.Part(tp).Records {
		if r.Pos == at && at.Epoch > 0 {
			return r.Offset, true
		}
	}
	return bridge.Offset(at.Seqno) - 1, at.Epoch == 1 // a test may have put the record only into the cache
}

func (n *Node) Follow(_ context.Context, tp bridge.TopicPartition, since bridge.Position, o bridge.Offset) (bridge.Position, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, r := range n.Part(tp).Records {
		if r.Offset == o && r.Pos.After(since) {
			return r.Pos, nil
		}
	}
	return since, nil
}

func (n *Node) Replay(ctx context.Context, tp bridge.TopicPartition, from bridge.Offset, opts bridge.FetchOptions, emit func(bridge.Replayed) error) error {
	n.mu.Lock()
	n.Replays++
	if n.OnReplay != nil {
		n.OnReplay()
	}
	n.mu.Unlock()
	stop := context.AfterFunc(ctx, func() { n.mu.Lock(); n.changed.Broadcast(); n.mu.Unlock() })
	defer stop()
	for {
		if err := fetchtest.StartFetch(ctx, opts); err != nil {
			return err
		}
		n.mu.Lock()
		p := n.Part(tp)
		for from >= p.Next && ctx.Err() == nil && !n.Down {
			n.changed.Wait()
		}
		if ctx.Err() != nil {
			n.mu.Unlock()
			return ctx.Err()
		}
		if n.Down {
			n.mu.Unlock()
			return &bridge.UnavailableError{Err: errors.New("down")}
		}
		if from < p.LogStart {
			n.mu.Unlock()
			return &bridge.OffsetOutOfRangeError{TP: tp, At: from, LogStart: p.LogStart, LogEnd: p.Next}
		}
		i := int(from)
		k := min(i+7, len(p.Records))
		if p.Unreadable > from {
			k = min(k, int(p.Unreadable))
		}
		run := bridge.Replayed{Records: slices.Clone(p.Records[i:k]), At: p.Records[k-1].Pos}
		run.Records = slices.DeleteFunc(run.Records, func(r bridge.ReplayedRecord) bool { return r.Offset < p.Compacted })
		if p.Unreadable > 0 && p.Unreadable == from {
			k = i + 1
			run = bridge.Replayed{At: p.Records[i].Pos, Gap: bridge.ReasonUnreadable}
		}
		n.mu.Unlock()
		opts.Ticket.Answered(fetchqueue.Good)
		err := emit(run)
		if errors.Is(err, bridge.ErrStop) {
			return nil
		}
		if err != nil {
			return err
		}
		from = bridge.Offset(k)
	}
}

func (n *Node) Publish(_ context.Context, req bridge.PublishRequest) (bridge.PublishResult, error) {
	n.mu.Lock()
	f := n.OnPublish
	view, ok := n.Topics[req.Topic]
	n.mu.Unlock()
	if f != nil {
		return f(req)
	}
	if !ok {
		return bridge.PublishResult{}, bridge.ErrNotExposed
	}
	var partition int32
	if req.Key != nil {
		partition = bridge.PartitionFor(req.Key, view.Partitions)
	}
	pos := n.PutRecord(req.Topic, partition, bridge.Record{Timestamp: time.Now().UnixMilli(), Key: req.Key, Value: req.Value, Headers: req.Headers})
	return bridge.PublishResult{Partition: partition, Offset: bridge.Offset(pos.Seqno - 1), Pos: pos}, nil
}

var _ wsedge.Backend = (*Node)(nil)

// WaitTime is how long a test waits for something that must happen. It is long, because machines
// may be busy, but shorter than the heartbeat interval of 25 s: what a test waits for must not come
// from a time limit of the session.
const WaitTime = 20 * time.Second

// Until waits for a condition.
var Until = wait.Within(WaitTime)

func Value(i int) []byte { return fmt.Appendf(nil, `{"n":%d}`, i) }

// Replayed returns how often Replay was called.
func (n *Node) Replayed() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.Replays
}

// Lock lets a test read or change the node's fields while the edge uses it.
func (n *Node) Lock() { n.mu.Lock() }

// Unlock ends Lock.
func (n *Node) Unlock() { n.mu.Unlock() }

// Wanted returns what a subscriber must have got since the first record, by partition.
func (n *Node) Wanted(subject protocol.Subject) map[int32][]bridge.Position {
	n.mu.Lock()
	defer n.mu.Unlock()
	want := make(map[int32][]bridge.Position)
	for tp, p := range n.parts {
		for _, r := range p.Records {
			if tp.Topic == subject.Topic && subject.Matches(r.Key) {
				want[tp.Partition] = append(want[tp.Partition], r.Pos)
			}
		}
	}
	return want
}

// HasUnreadableKeys is false, because this node decodes no keys.
func (n *Node) HasUnreadableKeys(string) bool { return false }

// StateLag follows LagsSince.
func (n *Node) StateLag(string) (time.Duration, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.LagsSince.IsZero() {
		return 0, true
	}
	return time.Since(n.LagsSince), true
}
