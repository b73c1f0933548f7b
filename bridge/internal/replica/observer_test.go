package replica_test

import (
	"bytes"
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/tidewire/tidewire/bridge/internal/bridgetest"
	"github.com/tidewire/tidewire/bridge/internal/ledger"
	"github.com/tidewire/tidewire/bridge/internal/replica"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/cache"
)

// A recorder is the Observer of a replica that runs no goroutine. It notes the calls that it gets.
type recorder struct {
	t       *testing.T
	replica *replica.Replica
	calls   []string
	pause   time.Duration // what its taps answer to Pause
	onBegin func()        // may be nil
}

// withoutCopies are peers that leave the fill of the cache to Kafka.
type withoutCopies struct{ port.Peers }

func (withoutCopies) Cached(context.Context, port.TopicPartition, port.Position, func(port.CachedRun) error) error {
	return port.ErrNotCached
}

// newRecorder returns the recorder of a replica that knows the topic "orders", with one partition.
func newRecorder(t *testing.T, options ...Option) *recorder {
	k := NewKafka()
	cfg := &replica.Config{Groups: 1, Cache: cache.NewStore(cache.Config{}), Encoder: Encoder{}, Offsets: k, Replayer: k, Log: NoLog}
	for _, option := range options {
		option(cfg)
	}
	r := &recorder{t: t, replica: replica.New(cfg, func(bool) {})}
	r.replica.Observe(r)
	r.replica.Wire(nil, withoutCopies{})
	r.replica.TopicsChanged(TopicMap("orders", 1, 1))
	r.want("new topics", "Changed")
	return r
}

func (r *recorder) Added(p *replica.Partition) replica.Tap {
	r.calls = append(r.calls, "Added "+p.TP.Topic)
	return &recordingTap{r, p}
}

func (r *recorder) Changed() { r.calls = append(r.calls, "Changed") }

func (r *recorder) Describe(string) (hasState, strays bool) { return true, false }

func (r *recorder) apply(op ledger.Op) {
	r.replica.Apply(0, 1, 1, EncodeOps([]ledger.Op{op}), time.Now())
}

// start starts the partition, and forgets the calls so far.
func (r *recorder) start() {
	r.apply(&ledger.StartOp{TP: Orders0, Partitions: 1})
	r.calls = nil
}

// read applies a batch with a record for each message id. The value at offset 7 is "v7".
func (r *recorder) read(from port.Offset, mids ...string) {
	batch := &ledger.BatchOp{TP: Orders0, From: from, Next: from}
	for _, mid := range mids {
		batch.Records = append(batch.Records, MidRecord(batch.Next, "anna", mid))
		batch.Next++
	}
	r.apply(batch)
}

func (r *recorder) restore(snapshot []byte) {
	r.t.Helper()
	if err := r.replica.Restore(0, snapshot, nil); err != nil {
		r.t.Fatal(err)
	}
}

// want checks the calls since the last check.
func (r *recorder) want(after string, calls ...string) {
	r.t.Helper()
	if !slices.Equal(r.calls, calls) {
		r.t.Errorf("after %s the calls are\n%s\nwant\n%s", after, strings.Join(r.calls, "\n"), strings.Join(calls, "\n"))
	}
	r.calls = nil
}

type recordingTap struct {
	*recorder
	partition *replica.Partition
}

// note notes a call with the number of records and gaps that the cache has then, and checks that the
// partition is locked.
func (t *recordingTap) note(format string, args ...any) {
	call := fmt.Sprintf(format, args...)
	if !isLocked(t.partition) {
		t.t.Errorf("the partition is not locked during %s", call)
	}
	bounds := t.partition.Log.Bounds()
	t.calls = append(t.calls, fmt.Sprintf("%s: %s, %d cached", t.partition.TP.Topic, call, bounds.End-bounds.Start))
}

func (t *recordingTap) Begin(l *ledger.Ledger, from port.Offset, raw, converted []port.Record) bool {
	t.note("Begin %d-%d %s as %s", from, l.Next(), valuesOf(raw), valuesOf(converted))
	if t.onBegin != nil {
		t.onBegin()
	}
	return true
}

func (t *recordingTap) Move(plain []port.Record, _ []port.Position, to replica.Rekeyed) replica.Rekeyed {
	if len(plain) > 0 { // a call without records changes nothing
		t.note("Move %s", valuesOf(plain))
	}
	return to
}

func (t *recordingTap) Dropped(records []port.Record) { t.note("Dropped %s", valuesOf(records)) }
func (t *recordingTap) End()                          { t.note("End") }
func (t *recordingTap) Jumped()                       { t.note("Jumped") }

func (t *recordingTap) Skipped(l *ledger.Ledger, from port.Offset) {
	t.note("Skipped %d-%d", from, l.Next())
}

func (t *recordingTap) Pause(time.Duration) time.Duration {
	if !isLocked(t.partition) {
		t.t.Error("the partition is not locked during Pause")
	}
	return t.pause
}

func isLocked(p *replica.Partition) bool {
	locked, ok := p.TryLock()
	if ok {
		locked.Unlock()
	}
	return !ok
}

func valuesOf(records []port.Record) (values []string) {
	for _, r := range records {
		values = append(values, string(r.Value))
	}
	return values
}

func TestTapGetsEachRecordOnceBeforeTheCache(t *testing.T) {
	upper := &port.RecordFormat{Name: "upper"}
	upper.Convert = func(_ port.TopicID, r port.Record, _ func(port.SchemaID, bool) port.ValueReader) (port.Record, error) {
		r.Value = bytes.ToUpper(r.Value)
		return r, nil
	}
	r := newRecorder(t, func(c *replica.Config) { c.Formats = func(string) *port.RecordFormat { return upper } })
	r.start()

	r.read(0, "a", "b")
	r.want("a batch", "orders: Begin 0-2 [v0 v1] as [V0 V1], 0 cached", "orders: End, 2 cached")
	r.read(1, "b", "c")
	r.want("a batch that overlaps", "orders: Begin 2-3 [v2] as [V2], 2 cached", "orders: End, 3 cached")
	r.read(3, "a")
	r.want("a repeated publish", "orders: Begin 3-4 [v3] as [V3], 3 cached", "orders: End, 3 cached")
	r.read(9, "d")
	r.want("a batch that is refused")
}

// A lateReplayer returns one record, and calls meanwhile while that is on its way.
type lateReplayer struct {
	port.Replayer
	meanwhile func()
}

func (l *lateReplayer) Replay(_ context.Context, r port.ReplayRange, emit func(port.Fetched) error) error {
	l.meanwhile()
	return emit(port.Fetched{From: r.From, Next: r.From + 1, Leader: port.NoLeaderEpoch, Records: []port.Record{{Offset: r.From}}})
}

func TestFormatGetsTheTopicIDOfEachRecord(t *testing.T) {
	type finder = func(port.SchemaID, bool) port.ValueReader
	var ids []byte
	format := &port.RecordFormat{
		Convert: func(topic port.TopicID, r port.Record, _ finder) (port.Record, error) {
			ids = append(ids, topic[0])
			return r, nil
		},
	}
	replayer := &lateReplayer{}
	r := newRecorder(t, func(c *replica.Config) {
		c.Formats = func(string) *port.RecordFormat { return format }
		c.Replayer = replayer
	})
	r.apply(&ledger.StartOp{TP: Orders0, Topic: port.TopicID{1}, Partitions: 1})
	r.read(0, "a")
	r.apply(&ledger.ResetOp{TP: Orders0, Topic: port.TopicID{2}, Expect: 1, Reason: port.ReasonTruncated})
	r.read(0, "b")
	replayer.meanwhile = func() {
		r.apply(&ledger.ResetOp{TP: Orders0, Topic: port.TopicID{3}, Expect: 1, Reason: port.ReasonTruncated})
		r.read(0, "c")
	}
	err := r.replica.Replay(t.Context(), Orders0, 0, port.FetchOptions{}, func(port.Replayed) error { return nil })
	if !bytes.Equal(ids, []byte{1, 2, 3, 2}) {
		t.Errorf("the format got the ids %v, and the replay ended with %v", ids, err)
	}
}

// A reader that waits for a sync.RWMutex gets it before the next writer. So this one would see even the
// shortest release of the lock between tap and cache.
func TestNoReaderComesBetweenTapAndCache(t *testing.T) {
	r := newRecorder(t)
	r.start()
	p := r.replica.Lookup(Orders0)
	var reader sync.WaitGroup
	r.onBegin = func() {
		reader.Go(func() {
			p.View(func(l *ledger.Ledger) {
				if cached := p.Log.Bounds().Head; cached != l.Head() {
					t.Errorf("a reader sees the ledger at %v, and the cache at %v", l.Head(), cached)
				}
			})
		})
		Eventually(t, aReaderWaits, func() string { return "the reader does not wait for the lock" })
	}
	r.read(0, "a")
	reader.Wait()
}

// aReaderWaits looks at the stacks of all goroutines, because synctest.Wait does not count a wait for a mutex.
func aReaderWaits() bool {
	stacks := make([]byte, 1<<20)
	n := runtime.Stack(stacks, true)
	return bytes.Contains(stacks[:n], []byte("[sync.RWMutex.RLock"))
}

func TestTapOfAMapping(t *testing.T) {
	r := newRecorder(t, WithMapping(t, "mine+state=orders:all/${key}"))
	r.apply(&ledger.StartOp{TP: Orders0, Partitions: 1})
	r.want("the start", "Added orders", "Added mine", "Changed", "Changed")

	// The mapping has two offsets for each of Kafka's.
	r.read(0, "a")
	r.want("a batch before the log is open",
		"orders: Begin 0-1 [v0] as [v0], 0 cached",
		"orders: End, 1 cached",
		"mine: Begin 0-2 [v0] as [v0], 0 cached",
		"mine: End, 0 cached")

	locked := r.replica.Lookup(port.TopicPartition{Topic: "mine"}).Lock()
	locked.OpenLog()
	locked.Unlock()
	r.read(1, "b", "a", "c")
	r.want("a batch with a repeated publish",
		"orders: Begin 1-4 [v1 v2 v3] as [v1 v2 v3], 1 cached",
		"orders: End, 3 cached",
		"mine: Begin 2-8 [v1 v2 v3] as [v1 v2 v3], 0 cached",
		"mine: Move [v1], 0 cached",
		"mine: Dropped [v2], 1 cached",
		"mine: Move [v3], 1 cached",
		"mine: End, 2 cached")
}

func TestTapLearnsOfLostRecords(t *testing.T) {
	r := newRecorder(t)
	r.start()
	r.apply(&ledger.ResetOp{TP: Orders0, Expect: 0, First: 3, Reason: port.ReasonUnreadable})
	r.want("unreadable records", "orders: Skipped 0-3, 0 cached")
	r.apply(&ledger.ResetOp{TP: Orders0, Expect: 3, First: 1, Reason: port.ReasonTruncated})
	r.want("a truncation", "orders: Jumped, 1 cached", "Changed")
	r.apply(&ledger.ResetOp{TP: Orders0, Expect: 3, First: 1, Reason: port.ReasonTruncated})
	r.want("a reset that is refused")
}

func TestTapLearnsOfSnapshots(t *testing.T) {
	r := newRecorder(t)
	r.start()
	snapshot, err := r.replica.Snapshot(0)
	if err != nil {
		t.Fatal(err)
	}
	r.restore(snapshot)
	r.want("a snapshot of the same ledger", "Changed")

	r.read(0, "a")
	r.calls = nil
	r.restore(snapshot)
	r.want("a snapshot of another ledger", "orders: Jumped, 1 cached", "Changed")
	r.replica.Fills().FillQueued(Context(t))
	r.want("the fill", "Changed")
	r.restore(ledger.EncodeSnapshot(nil, nil))
	r.want("a snapshot without the partition", "orders: Jumped, 0 cached", "Changed")
}

// The pause is for the writer of the state's copy, which needs the partition's lock.
func TestGroupPausesWithoutTheLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecorder(t)
		r.start()
		r.pause = time.Second
		took := make(chan time.Duration)
		go func() {
			began := time.Now()
			r.read(0, "a")
			took <- time.Since(began)
		}()
		synctest.Wait()
		if isLocked(r.replica.Lookup(Orders0)) {
			t.Error("the partition is locked during the pause")
		}
		if got := <-took; got != r.pause {
			t.Errorf("the group has paused for %v, want %v", got, r.pause)
		}
	})
}

func TestObserverDescribesTopics(t *testing.T) {
	view, _ := newRecorder(t).replica.Topic("orders")
	if !view.State || view.Strays {
		t.Errorf("the topic is %+v, want one with a state and without strays", view)
	}
}

// While a mapping's index is built, its log gets no records. If the log kept its epoch at a truncation, a replay that was
// waiting for its next fetch would continue with the new records at its old offset, and report no gap.
func TestStoppedLogOfAMappingShowsATruncation(t *testing.T) {
	r := newRecorder(t, WithMapping(t, "mine+state=orders:all/${key}"))
	r.apply(&ledger.StartOp{TP: Orders0, Partitions: 1})
	r.read(0, "a", "b", "c")
	p := r.replica.Lookup(port.TopicPartition{Topic: "mine"})
	before := p.Log.Bounds().Head
	r.apply(&ledger.ResetOp{TP: Orders0, Expect: 3, First: 1, Reason: port.ReasonTruncated})
	locked := p.Lock()
	defer locked.Unlock()
	if got, want := p.Log.Bounds().Head, locked.Ledger().Head(); !locked.Filling() || got != want || got.Epoch == before.Epoch {
		t.Errorf("the log was at %v and is at %v, and the ledger at %v; stopped: %v", before, got, want, locked.Filling())
	}
}
