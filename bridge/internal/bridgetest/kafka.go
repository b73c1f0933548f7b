package bridgetest

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/mono"
)

// stable returns the end of the readable part. What follows is in an open transaction, after one,
// or not on all replicas.
func (p *KafkaPartition) stable() bridge.Offset {
	if p.Held > 0 {
		return min(p.Held-1, p.End)
	}
	return p.End
}

// leaderOf returns the leader epoch at offset o, and where it ends.
func (p *KafkaPartition) leaderOf(o bridge.Offset) (bridge.LeaderEpoch, bridge.Offset) {
	leader, end := bridge.NoLeaderEpoch, p.End
	for _, s := range slices.Backward(p.Leaders) {
		if s.First <= o {
			leader = s.Leader
			break
		}
		end = s.First
	}
	return leader, end
}

// epochEnd is Kafka's answer to OffsetForLeaderEpoch.
func (p *KafkaPartition) epochEnd(leader bridge.LeaderEpoch) (bridge.LeaderEpoch, bridge.Offset) {
	end := p.End
	for _, s := range slices.Backward(p.Leaders) {
		if s.Leader <= leader {
			return s.Leader, end
		}
		end = s.First
	}
	return bridge.NoLeaderEpoch, -1
}

func (p *KafkaPartition) Append(r bridge.Record) bridge.Offset {
	r.Offset = p.End
	if r.Timestamp == 0 {
		r.Timestamp = time.Now().UnixMilli()
	}
	p.Records = append(p.Records, r)
	p.End++
	return r.Offset
}

type Kafka struct {
	mu      sync.Mutex
	Parts   map[bridge.TopicPartition]*KafkaPartition
	Commits map[bridge.TopicPartition]bridge.CommitOffset
	Away    bool
	changed chan struct{} // closed and replaced at every change
	// produce decides whether a write succeeds and what the caller gets. It is called without the
	// lock.
	OnProduce func(tp bridge.TopicPartition, r bridge.Record) (write bool, err error)
	Writes    int
	IDs       map[string]bridge.TopicID
	Asked     func()        // called when a topic's id is requested
	Slow      time.Duration // of each fetch of a replay
	Lives     int           // how many clusters have started with this Kafka
}

// now is the clock of the nodes. It does not move while a cluster exists, and the next cluster
// starts ten seconds later.
func (k *Kafka) now() time.Time {
	k.mu.Lock()
	defer k.mu.Unlock()
	return NumberOrigin.Add(time.Duration(k.Lives) * 10 * time.Second)
}

func NewKafka() *Kafka {
	return &Kafka{
		Parts:   make(map[bridge.TopicPartition]*KafkaPartition),
		Commits: make(map[bridge.TopicPartition]bridge.CommitOffset),
		changed: make(chan struct{}),
		IDs:     make(map[string]bridge.TopicID),
	}
}

// Do changes Kafka.
func (k *Kafka) Do(f func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	f()
	close(k.changed)
	k.changed = make(chan struct{})
}

func (k *Kafka) Part(tp bridge.TopicPartition) *KafkaPartition {
	p := k.Parts[tp]
	if p == nil {
		p = new(KafkaPartition)
		k.Parts[tp] = p
	}
	return p
}

// Write appends records with a key and values, and returns the first offset.
func (k *Kafka) Write(tp bridge.TopicPartition, key string, values ...string) (first bridge.Offset) {
	k.Do(func() {
		p := k.Part(tp)
		first = p.End
		for _, v := range values {
			r := bridge.Record{Value: []byte(v)}
			if key != "" {
				r.Key = []byte(key)
			}
			p.Append(r)
		}
	})
	return first
}

func (k *Kafka) Truncate(tp bridge.TopicPartition, end bridge.Offset) {
	k.Do(func() {
		p := k.Part(tp)
		p.End = end
		p.Records = slices.DeleteFunc(slices.Clone(p.Records), func(r bridge.Record) bool { return r.Offset >= end })
	})
}

// Elect makes another broker the leader. Its log ends at end.
func (k *Kafka) Elect(tp bridge.TopicPartition, end bridge.Offset) {
	k.Truncate(tp, end)
	k.Do(func() {
		p := k.Part(tp)
		epoch := p.Leaders.Last() + 1
		for len(p.Leaders) > 0 && p.Leaders[len(p.Leaders)-1].First >= end {
			p.Leaders = p.Leaders[:len(p.Leaders)-1]
		}
		p.Leaders = append(p.Leaders, ledger.LeaderStart{Leader: epoch, First: end})
	})
}

func (k *Kafka) Evict(tp bridge.TopicPartition, start bridge.Offset) {
	k.Do(func() {
		p := k.Part(tp)
		p.Start, p.End = start, max(p.End, start)
		p.Records = slices.DeleteFunc(slices.Clone(p.Records), func(r bridge.Record) bool { return r.Offset < start })
	})
}

func (k *Kafka) Values(tp bridge.TopicPartition) (out []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, r := range k.Part(tp).Records {
		out = append(out, string(r.Value))
	}
	return out
}

// look calls f with a partition, or returns ErrAway.
func (k *Kafka) look(tp bridge.TopicPartition, f func(p *KafkaPartition)) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.Away {
		return ErrAway
	}
	f(k.Part(tp))
	return nil
}

func (k *Kafka) Earliest(_ context.Context, tp bridge.TopicPartition) (o bridge.Offset, err error) {
	err = k.look(tp, func(p *KafkaPartition) { o = p.Start })
	return o, err
}

func (k *Kafka) Latest(_ context.Context, tp bridge.TopicPartition) (o bridge.Offset, err error) {
	err = k.look(tp, func(p *KafkaPartition) { o = p.stable() })
	return o, err
}

func (k *Kafka) End(_ context.Context, tp bridge.TopicPartition) (o bridge.Offset, err error) {
	err = k.look(tp, func(p *KafkaPartition) { o = p.End })
	return o, err
}

func (k *Kafka) RecordAtTime(_ context.Context, tp bridge.TopicPartition, t time.Time) (o bridge.Offset, timestamp int64, err error) {
	o, timestamp = -1, -1
	err = k.look(tp, func(p *KafkaPartition) {
		for _, r := range slices.Backward(p.Records) {
			if r.Timestamp >= t.UnixMilli() {
				o, timestamp = r.Offset, r.Timestamp
			}
		}
	})
	return o, timestamp, err
}

func (k *Kafka) NewestRecord(_ context.Context, tp bridge.TopicPartition) (o bridge.Offset, timestamp int64) {
	o, timestamp = -1, -1
	_ = k.look(tp, func(p *KafkaPartition) {
		for _, r := range p.Records {
			if r.Timestamp >= timestamp {
				o, timestamp = r.Offset, r.Timestamp
			}
		}
	})
	return o, timestamp
}

// LogPolicy answers as a Kafka that hides its settings.
func (*Kafka) LogPolicy(context.Context, string) (port.LogPolicy, error) {
	return port.LogPolicy{}, nil
}

// SkipUncommitted skips nothing, so every held record counts as committed.
func (*Kafka) SkipUncommitted(_ context.Context, _ bridge.TopicPartition, from, _ bridge.Offset) (bridge.Offset, error) {
	return from, nil
}

func (*Kafka) MaxMessageBytes(context.Context, string) (int, error) { return 1 << 20, nil }

func (k *Kafka) EpochEnd(_ context.Context, tp bridge.TopicPartition, leader bridge.LeaderEpoch) (l bridge.LeaderEpoch, o bridge.Offset, err error) {
	err = k.look(tp, func(p *KafkaPartition) { l, o = p.epochEnd(leader) })
	return l, o, err
}

func (k *Kafka) Selects(topic string) bool { return topic != NotSelected }

// Access selects no name in advance, so a topic that Kafka lacks is unknown to clients.
func (*Kafka) Access(string) (isExposed, isPublishable bool) { return false, false }

// NotSelected is a topic that the configuration excludes.
const NotSelected = "private"

func (k *Kafka) TopicID(_ context.Context, topic string) (bridge.TopicID, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.Asked != nil {
		k.Asked()
	}
	for tp := range k.Parts {
		if tp.Topic == topic {
			return k.IDs[topic], nil
		}
	}
	return k.IDs[topic], bridge.ErrNoTopic
}

func (k *Kafka) Committed(_ context.Context, tps []bridge.TopicPartition) (map[bridge.TopicPartition]bridge.CommitOffset, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.Away {
		return nil, ErrAway
	}
	out := make(map[bridge.TopicPartition]bridge.CommitOffset)
	for _, tp := range tps {
		if c, ok := k.Commits[tp]; ok {
			out[tp] = c
		}
	}
	return out, nil
}

func (k *Kafka) Produce(ctx context.Context, tp bridge.TopicPartition, r bridge.Record) (bridge.Produced, error) {
	k.mu.Lock()
	hook := k.OnProduce
	k.mu.Unlock()
	write, err := true, error(nil)
	if hook != nil {
		write, err = hook(tp, r)
	}
	var o bridge.Offset
	k.Do(func() {
		if k.Away {
			write, err = false, ErrAway
		}
		if write {
			k.Writes++
			o = k.Part(tp).Append(r)
		}
	})
	if err == nil {
		err = ctx.Err() // written, but the caller gets an error
	}
	return bridge.Produced{Offset: o, Timestamp: r.Timestamp}, err
}

// fetch returns up to limit records of tp from an offset on, or next == from if there are none yet.
// last is the leader epoch of the records that were read: if the log was truncated, fetch returns a
// *diverged.
func (k *Kafka) fetch(tp bridge.TopicPartition, from bridge.Offset, last bridge.LeaderEpoch, limit int) (f bridge.Fetched, changed chan struct{}, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	changed = k.changed
	if k.Away {
		return f, changed, ErrAway
	}
	p := k.Part(tp)
	leader, end := p.epochEnd(last)
	if newest := p.Leaders.Last(); last > newest { // as in kafkaio's Feed.OutOfRange
		leader, end = p.epochEnd(newest - 1)
		end = max(end, p.Start)
	}
	if last >= 0 && from >= p.Start && (leader < last || end < from) {
		return f, changed, &diverged{leader, end}
	}
	if from < p.Start || from > p.End {
		return f, changed, &bridge.OffsetOutOfRangeError{TP: tp, At: from, LogStart: p.Start, LogEnd: p.End}
	}
	f = bridge.Fetched{TP: tp, From: from, LogStart: p.Start}
	f.Leader, f.Next = p.leaderOf(from)
	f.Next = max(from, min(f.Next, p.stable()))
	for _, r := range p.Records {
		if r.Offset < from {
			continue
		}
		if r.Offset >= f.Next {
			break
		}
		if p.broken[r.Offset] && len(f.Records) == 0 {
			f.Unreadable, f.Next = errBroken, r.Offset+1
			break
		}
		if len(f.Records) == limit || p.broken[r.Offset] {
			f.Next = r.Offset
			break
		}
		f.Records = append(f.Records, r)
	}
	return f, changed, nil
}

// errBroken is the error for damaged records.
var errBroken = errors.New("a broken batch")

// Damage makes a record unreadable, or readable again.
func (k *Kafka) Damage(tp bridge.TopicPartition, at bridge.Offset, broken bool) {
	k.Do(func() {
		p := k.Part(tp)
		if p.broken == nil {
			p.broken = make(map[bridge.Offset]bool)
		}
		p.broken[at] = broken
	})
}

type diverged struct {
	leader bridge.LeaderEpoch
	end    bridge.Offset
}

func (d *diverged) Error() string { return "the logs diverge" }

// FetchBytes is the size of each answer to a replay.
const FetchBytes = 1000

func (k *Kafka) Replay(ctx context.Context, r bridge.ReplayRange, emit func(bridge.Fetched) error) error {
	for from := r.From; r.To < 0 || from < r.To; {
		if r.Before != nil {
			if err := r.Before(ctx); err != nil {
				return err
			}
		}
		k.mu.Lock()
		slow := k.Slow
		k.mu.Unlock()
		if slow > 0 {
			time.Sleep(slow)
		}
		f, changed, err := k.fetch(r.TP, from, bridge.NoLeaderEpoch, 3)
		if id, _ := k.TopicID(ctx, r.TP.Topic); err == nil && !r.Topic.IsZero() && !id.IsZero() && id != r.Topic {
			err = bridge.ErrAnotherTopic
		}
		waits := errors.Is(err, ErrAway) && !r.Impatient
		if err != nil && !waits {
			return err
		}
		if waits || f.Next == from {
			select {
			case <-changed:
				continue
			case <-time.After(100 * time.Millisecond):
				continue
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		if r.To >= 0 && f.Next > r.To {
			f.Next = r.To
			f.Records = slices.DeleteFunc(f.Records, func(rec bridge.Record) bool { return rec.Offset >= r.To })
		}
		f.Bytes = FetchBytes
		if err := emit(f); errors.Is(err, bridge.ErrStop) {
			return nil
		} else if err != nil {
			return err
		}
		from = f.Next
	}
	return nil
}

// A KafkaPartition is a partition with the offsets [start, end), some of which have records.
type KafkaPartition struct {
	Start, End bridge.Offset
	Records    []bridge.Record
	Leaders    ledger.LeaderList // with the first offset of each; none: its batches have no leader epoch
	broken     map[bridge.Offset]bool
	Held       bridge.Offset // one more than the first offset that cannot be read yet; 0: all can be read
}

// Fetched returns the offset up to which n's Feed has read.
func (k *Kafka) Fetched(n *Node, tp bridge.TopicPartition) bridge.Offset {
	n.Feed.mu.Lock()
	defer n.Feed.mu.Unlock()
	if r := n.Feed.Runs[tp]; r != nil {
		return r.Next
	}
	return -1
}

func (k *Kafka) EndOf(tp bridge.TopicPartition) bridge.Offset {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.Part(tp).End
}

// Commit stores the commit that the group would make for n.
func (k *Kafka) Commit(n *Node) {
	k.Do(func() {
		for _, c := range n.Commits() {
			k.Commits[c.TP] = c
		}
	})
}

// CommitAlways commits the partitions that n coordinates, as the group does once a second, until n
// is deposed.
func (k *Kafka) CommitAlways(t *testing.T, n *Node) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	t.Cleanup(func() { cancel(); <-done })
	go func() {
		defer close(done)
		for mono.Sleep(ctx, time.Millisecond) == nil && n.leads() {
			k.Commit(n)
		}
	}()
}

// Newest returns what a simple reader has after it has read the whole partition.
func (k *Kafka) Newest(tp bridge.TopicPartition) map[string]string {
	k.mu.Lock()
	defer k.mu.Unlock()
	state := map[string]string{}
	for _, r := range k.Part(tp).Records {
		if r.Value == nil {
			delete(state, string(r.Key))
		} else {
			state[string(r.Key)] = string(r.Value)
		}
	}
	return state
}

// Compact removes some of the records that have a successor, and some deletions that are the last
// record of their key. It keeps everything that the cluster has not read yet, as Kafka does for a
// while.
func (k *Kafka) Compact(tp bridge.TopicPartition, read bridge.Offset, r *rand.Rand) {
	k.Do(func() {
		p, last := k.Part(tp), map[string]bridge.Offset{}
		for _, rec := range p.Records {
			if rec.Offset < read {
				last[string(rec.Key)] = rec.Offset
			}
		}
		left := map[string]int{}
		kept := slices.DeleteFunc(slices.Clone(p.Records), func(rec bridge.Record) bool {
			gone := rec.Offset < last[string(rec.Key)] && r.IntN(4) > 0
			if !gone {
				left[string(rec.Key)]++
			}
			return gone
		})
		p.Records = slices.DeleteFunc(kept, func(rec bridge.Record) bool {
			return rec.Value == nil && rec.Offset < read && left[string(rec.Key)] == 1 && r.IntN(2) == 0
		})
	})
}

// Change changes Kafka in one step, as its readers see it.
func (k *Kafka) Change(f func()) {
	k.Do(func() { k.Away = true })
	f()
	k.Do(func() { k.Away = false })
}

// Locked calls do while nothing else uses the fields.
func (k *Kafka) Locked(do func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	do()
}
