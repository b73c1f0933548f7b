package past

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/fetchqueue"
	"github.com/tidewire/tidewire/wsedge/internal/fetchtest"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
	"github.com/tidewire/tidewire/wsedge/subject"
)

// An indexedTopic has keys that take turns, in batches of equal size, and an index of them. Its epoch is 2.
type indexedTopic struct {
	oneTopic
	keys, records, perBatch bridge.Offset
	compacted               bridge.Offset // Key 0 has no records before this offset, although the index names them.
	value                   []byte
	delay                   func(from bridge.Offset) time.Duration
	lacksSchema             atomic.Bool

	fetches, bytes, underWay, mostUnderWay atomic.Int64
}

func newIndexedRoom(t testing.TB, keys, each bridge.Offset) (*room, *indexedTopic) {
	r := newRoom(t)
	topic := &indexedTopic{keys: keys, records: keys * each, perBatch: 32, value: make([]byte, 512)}
	topic.delay = func(bridge.Offset) time.Duration { return 2 * time.Millisecond }
	r.svc.Backend = topic
	r.setRate(128 << 20) // The default depends on the machine's cores.
	r.log.Reset(beforeOffset(topic.records))
	return r, topic
}

func (k *indexedTopic) batchBytes() int64 { return int64(k.perBatch) * int64(len(k.value)) }

func (k *indexedTopic) OffsetOf(_ bridge.TopicPartition, at bridge.Position) (bridge.Offset, bool) {
	return bridge.Offset(at.Seqno) - 1, true
}

// candidates returns all of a key from one offset up to another.
func (k *indexedTopic) candidates(key []byte, from, to bridge.Offset) port.Candidates {
	c := port.Candidates{Coverage: port.Sparse, End: to, AtEnd: beforeOffset(to)}
	n, _ := strconv.Atoi(string(key))
	for o := bridge.Offset(n); o < to; o += k.keys {
		if o >= from {
			c.List = append(c.List, port.Candidate{Offset: o, Before: beforeOffset(o), After: beforeOffset(o + 1)})
		}
	}
	return c
}

func (k *indexedTopic) Candidates(_ context.Context, _ bridge.TopicPartition, key []byte, _ bool, at bridge.Position, _ bridge.Offset) port.Candidates {
	from := bridge.Offset(at.Seqno)
	return k.candidates(key, from, min(k.records, from+256*k.keys))
}

func (k *indexedTopic) Earlier(_ context.Context, _ bridge.TopicPartition, key []byte, at bridge.Position, n int) (port.Earlier, error) {
	end := bridge.Offset(at.Seqno)
	from := max(0, end-bridge.Offset(n)*k.keys)
	return port.Earlier{Candidates: k.candidates(key, from, end), From: beforeOffset(from), Stops: from == 0}, nil
}

// Replay answers as Kafka does: from the start of a batch, with that one whole, and then up to the limit.
func (k *indexedTopic) Replay(ctx context.Context, _ bridge.TopicPartition, from bridge.Offset, opts bridge.FetchOptions, emit func(bridge.Replayed) error) error {
	bytes := opts.Bytes
	if bytes == wholeFetch {
		bytes = wholeFetchBytes
	}
	for {
		if err := fetchtest.StartFetch(ctx, opts); err != nil {
			return err
		}
		k.fetches.Add(1)
		k.bytes.Add(max(int64(bytes), k.batchBytes())) // Kafka sends them also if the fetch is cancelled.
		k.mostUnderWay.Store(max(k.mostUnderWay.Load(), k.underWay.Add(1)))
		select {
		case <-time.After(k.delay(from)):
		case <-ctx.Done():
		}
		k.underWay.Add(-1)
		opts.Ticket.Answered(fetchqueue.Good)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		batches := max(1, int64(bytes)/k.batchBytes())
		end := min(k.records, (from/k.perBatch+bridge.Offset(batches))*k.perBatch)
		fetched := bridge.Replayed{
			At: beforeOffset(end), Fetched: max(bytes, int(k.batchBytes())), LacksSchema: k.lacksSchema.Load(),
			Sizes: port.BatchSizes{Batches: 1, Bytes: float64(k.batchBytes()), Offsets: float64(k.perBatch)},
		}
		for ; from < end; from++ {
			record := bridge.Record{Offset: from, Key: strconv.AppendInt(nil, int64(from%k.keys), 10), Value: k.value}
			if from%k.keys > 0 || from >= k.compacted {
				fetched.Records = append(fetched.Records, bridge.ReplayedRecord{Record: record, Pos: beforeOffset(from + 1)})
			}
		}
		if err := emit(fetched); err != nil {
			return err
		}
	}
}

func keySubject(key bridge.Offset) *protocol.Subject {
	return &protocol.Subject{Kind: subject.OneKey, Topic: "t", Key: fmt.Append(nil, key)}
}

// resume reads a key up to the cache, and fails unless it gets each record once and in order. after is called with
// each, and says whether the reader pauses there.
func (k *indexedTopic) resume(ctx context.Context, r *room, key, from bridge.Offset, after func(*LogReader) (pause time.Duration)) error {
	own := keySubject(key)
	reader := r.svc.NewLogReader(rights.User{}, r.newRequest(), r.log, own)
	defer reader.Close()
	reader.Seek(beforeOffset(from), &bridge.Resolution{Offset: from}, HeadEpoch(r.log))
	want, pause := k.candidates(own.Key, from, k.records).List, time.Duration(0)
	for {
		err := reader.Read(ctx, func(batch bridge.Replayed) (bridge.Position, error) {
			for _, record := range batch.Records {
				if !own.Matches(record.Key) {
					continue
				}
				if len(want) == 0 || record.Offset != want[0].Offset {
					return batch.At, fmt.Errorf("key %d has got offset %d before %v", key, record.Offset, want[:min(1, len(want))])
				}
				want = want[1:]
				if after != nil {
					pause = after(reader)
				}
				if pause > 0 && len(want) > 0 {
					return record.Pos, ErrPaused
				}
			}
			switch {
			case batch.At != beforeOffset(k.records):
				return batch.At, nil
			case len(want) > 0:
				return batch.At, fmt.Errorf("key %d lacks offset %d", key, want[0].Offset)
			}
			return batch.At, bridge.ErrStop
		})
		if !errors.Is(err, ErrPaused) {
			return err
		}
		time.Sleep(pause)
	}
}

// open does what a subscription with last does: it searches, and then resumes.
func (k *indexedTopic) open(r *room, key bridge.Offset, last int) error {
	o, oe := r.svc.Locate(r.t.Context(), &protocol.Op{Subject: *keySubject(key), Last: last})
	if oe != nil {
		return errors.New(oe.Message)
	}
	from := bridge.Offset(o.Starts[0].Pos.Seqno)
	if n := len(k.candidates(keySubject(key).Key, from, k.records).List); n != last || o.Reach.LastLimited != "" {
		return fmt.Errorf("key %d starts with %d records: %+v", key, n, o.Reach)
	}
	return k.resume(r.t.Context(), r, key, from, nil)
}

// wantIdle checks that readers have left nothing behind.
func (r *room) wantIdle() {
	time.Sleep(recentTime + time.Second)
	reads := r.svc.reads
	reads.mu.Lock()
	defer reads.mu.Unlock()
	permits := reads.keptBatches.InUse() + r.svc.Limits.Fetches.PermitsHeld()
	if bytes := reads.recentOwn.bytes + reads.recentScans.bytes; len(reads.queues) > 0 || bytes > 0 || permits > 0 {
		r.t.Errorf("%d queues, %d bytes and %d permits are left", len(reads.queues), bytes, permits)
	}
}

func TestWhatReadersCostKafka(t *testing.T) {
	const batch, last = 16 << 10, 50
	for name, c := range map[string]struct {
		keys, each, readers, different bridge.Offset
		isResume                       bool
		fetches, bytes                 int64 // These are upper bounds.
		atOnce                         int64
	}{
		"a lone room":         {40_000, 60, 1, 1, false, last, last * batch, maxReadAhead},
		"200 different rooms": {40_000, 60, 200, 200, false, 200 * last, 200 * last * batch, 64},
		"200 in one room":     {40_000, 60, 200, 1, false, last, last * batch, maxReadAhead},
		"a lone burst":        {1, 1000, 1, 1, false, 2, 5 * batch, 1},
		"a lone dense key":    {50, 1000, 1, 1, true, 32, 50_000 * 512 * 11 / 10, 1},
		// One scan has 25 fetches. Each reader may first fetch one batch, to learn their size.
		"a dense crowd": {500, 100, 200, 200, true, 200 + 100, 50_000 * 512 * 13 / 10, 64},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, topic := newIndexedRoom(t, c.keys, c.each)
				var readers sync.WaitGroup
				for i := range c.readers {
					readers.Go(func() {
						key := i % c.different * (c.keys / c.different)
						var err error
						if c.isResume {
							err = topic.resume(t.Context(), r, key, 0, nil)
						} else {
							err = topic.open(r, key, last)
						}
						if err != nil {
							t.Error(err)
						}
					})
				}
				readers.Wait()
				fetches, bytes, atOnce := topic.fetches.Load(), topic.bytes.Load(), topic.mostUnderWay.Load()
				t.Logf("%d fetches, %d bytes, %d at once", fetches, bytes, atOnce)
				if fetches > c.fetches || bytes > c.bytes || atOnce > c.atOnce || atOnce < c.atOnce/2 {
					t.Errorf("want at most %d fetches and %d bytes, about %d at once", c.fetches, c.bytes, c.atOnce)
				}
				r.wantIdle()
			})
		})
	}
}

// In a small topic, one scan is cheaper than the fetches of many rooms, whether they open together or one by one.
func TestRoomsOfASmallTopicShareScans(t *testing.T) {
	for _, apart := range []time.Duration{0, time.Millisecond, 20 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			const keys, last, rooms = 1000, 20, 200
			r, topic := newIndexedRoom(t, keys, 2*last)
			var readers sync.WaitGroup
			for i := range bridge.Offset(rooms) {
				readers.Go(func() {
					if err := topic.open(r, i*337%keys, last); err != nil {
						t.Error(err)
					}
				})
				time.Sleep(apart)
			}
			readers.Wait()
			fetches, scans := topic.fetches.Load(), float64(topic.bytes.Load())/(keys*last*512)
			t.Logf("%v apart: %d fetches, and the bytes of %.1f scans", apart, fetches, scans)
			if fetches > rooms*last/5 || scans > 3 {
				t.Error("that is too much")
			}
		})
	}
}

// A scan of 25 MB stays among the recent batches, so it serves the later rooms without a request to Kafka. Their own
// fetches would use up a small quota.
func TestRoomsShareAScanThatStaysInMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys, last, rooms = 2500, 20, 400
		r, topic := newIndexedRoom(t, keys, last)
		var readers sync.WaitGroup
		for i := range bridge.Offset(rooms) {
			readers.Go(func() {
				if err := topic.open(r, i*337%keys, last); err != nil {
					t.Error(err)
				}
			})
			time.Sleep(10 * time.Millisecond)
		}
		readers.Wait()
		if fetches := topic.fetches.Load(); fetches > rooms*last/4 {
			t.Errorf("%d rooms have made %d fetches", rooms, fetches)
		}
	})
}

// A search goes through hundreds of versions that compaction has removed, without a fetch for each.
func TestASearchPassesCompactedVersions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, topic := newIndexedRoom(t, 100, 400)
		topic.compacted = topic.records - topic.keys
		page, oe := r.svc.LastPage(t.Context(), &protocol.Op{Subject: *keySubject(0), Last: 20})
		if oe != nil || len(page.Frames) != 1 || page.More || page.Limited != "" {
			t.Errorf("after %d fetches: %+v, %v", topic.fetches.Load(), page, oe)
		}
	})
}

// An answer of the index has only some of a dense key's candidates. Readers that share a pass must stay on it when they
// ask for more, although each is then at first the only one to know of later candidates.
func TestADenseCrowdStaysOnItsPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, topic := newIndexedRoom(t, 50, 1000)
		var readers sync.WaitGroup
		for key := range bridge.Offset(16) {
			readers.Go(func() {
				err := topic.resume(t.Context(), r, 3*key, 0, func(reader *LogReader) time.Duration {
					if reader.isSparse() && reader.offset > topic.records/4 {
						t.Errorf("key %d has left the pass at offset %d", 3*key, reader.offset)
					}
					return 0
				})
				if err != nil {
					t.Error(err)
				}
			})
		}
		readers.Wait()
	})
}

// A subject's fetches go on while any of its readers is there, and end with the last one.
func TestAReaderThatLeavesCancelsItsFetches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, topic := newIndexedRoom(t, 5000, 100)
		topic.delay = func(from bridge.Offset) time.Duration { return min(time.Duration(from), 1) * time.Hour }
		var readers sync.WaitGroup
		for _, stay := range []time.Duration{time.Second, 3 * time.Second} {
			readers.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), stay)
				defer cancel()
				if err := topic.resume(ctx, r, 0, 0, nil); !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("a reader has ended with %v", err)
				}
			})
		}
		time.Sleep(2 * time.Second)
		if n := topic.underWay.Load(); n != fetchqueue.FirstWidth {
			t.Errorf("the second reader has %d fetches under way", n)
		}
		readers.Wait()
		synctest.Wait()
		if n := topic.underWay.Load(); n > 0 {
			t.Errorf("%d fetches have no reader", n)
		}
		r.wantIdle()
	})
}

// Readers of slow storage must not take the permits that the other brokers' readers need.
func TestReadingAheadLeavesHalfOfThePermits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const readers = 8
		r, topic := newIndexedRoom(t, 5000, 100)
		topic.delay = func(from bridge.Offset) time.Duration { return min(time.Duration(from/5000), 1) * time.Hour }
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for key := range bridge.Offset(readers) {
			go func() { _ = topic.resume(ctx, r, key*100, 0, nil) }()
		}
		time.Sleep(time.Second)
		if n := r.svc.Limits.Fetches.PermitsHeld(); n > r.svc.Limits.Replays/2+readers {
			t.Errorf("%d readers hold %d permits", readers, n)
		}
	})
}

// Records that were read without their schema are not kept for later readers, and cost at most a second fetch.
func TestRecordsWithoutASchemaAreNotShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const each = 50
		r, topic := newIndexedRoom(t, 5000, each)
		for i, want := range [][2]int64{{each, 2 * each}, {each, each}, {0, 0}} {
			topic.lacksSchema.Store(i == 0)
			err := topic.resume(t.Context(), r, 7, 0, nil)
			if n := topic.fetches.Swap(0); err != nil || n < want[0] || n > want[1] {
				t.Errorf("reader %d has made %d fetches, want %v: %v", i, n, want, err)
			}
		}
	})
}

// In a new epoch offsets may mean other records, so no reader gets what was fetched in the old one.
func TestOwnFetchesEndWithTheirEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, topic := newIndexedRoom(t, 5000, 2)
		time.AfterFunc(3*time.Millisecond, func() { r.log.Reset(bridge.Position{Epoch: 3}) }) // The second fetch is under way.
		got := 0
		err := topic.resume(t.Context(), r, 0, 0, func(*LogReader) time.Duration {
			got++
			return 0
		})
		if !errors.Is(err, errNewEpoch) || got != 1 {
			t.Errorf("got %d records: %v", got, err)
		}
		if err := topic.resume(t.Context(), r, 0, 0, nil); err != nil || topic.fetches.Load() != 4 {
			t.Errorf("%d fetches: %v", topic.fetches.Load(), err)
		}
	})
}

// A page fetches little more than it has room for, however many records its limit allows.
func TestAPageFetchesWhatFits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, topic := newIndexedRoom(t, 1, 100)
		topic.perBatch, topic.value = 1, slices.Repeat([]byte("1"), 500_000)
		op, got := protocol.Op{Subject: *keySubject(0), Last: 100}, 0
		for more := true; more; time.Sleep(2 * recentTime) {
			page, oe := r.svc.LastPage(t.Context(), &op)
			if oe != nil {
				t.Fatal(oe)
			}
			if n := topic.fetches.Swap(0); n > int64(len(page.Frames))+4 {
				t.Errorf("a page of %d records has taken %d fetches", len(page.Frames), n)
			}
			op.Resume, op.Resumed, more, got = page.Before, true, page.More, got+len(page.Frames)
		}
		if got != 100 {
			t.Errorf("the pages have %d records", got)
		}
	})
}

// Readers come, pause and leave at random, so that they change between their own fetches and the passes.
func TestReadersChangeBetweenOwnFetchesAndPasses(t *testing.T) {
	var toScan, toOwn atomic.Int64
	for seed := range uint64(12) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			r, topic := newIndexedRoom(t, 100+bridge.Offset(random.IntN(150)), 600)
			topic.perBatch = 1 + bridge.Offset(random.IntN(100))
			topic.delay = func(from bridge.Offset) time.Duration { return time.Duration(1+from%7) * time.Millisecond }
			var readers sync.WaitGroup
			for i := range uint64(20) {
				random := rand.New(rand.NewPCG(seed, 1+i))
				readers.Go(func() {
					time.Sleep(time.Duration(random.IntN(1000)) * time.Millisecond)
					ctx, cancel := context.WithTimeout(t.Context(), time.Duration(1+random.IntN(8))<<random.IntN(20)*time.Millisecond)
					defer cancel()
					from, isSlow, wasOwn := bridge.Offset(random.IntN(2)*random.IntN(10_000)), random.IntN(4) == 0, []bool{}
					err := topic.resume(ctx, r, bridge.Offset(random.IntN(10)), from, func(reader *LogReader) time.Duration {
						wasOwn = append(wasOwn, reader.isSparse())
						if isSlow && random.IntN(50) == 0 {
							return time.Millisecond << random.IntN(14)
						}
						return 0
					})
					if err != nil && !errors.Is(err, context.DeadlineExceeded) {
						t.Errorf("seed %d: %v", seed, err)
					}
					for _, isOwn := range slices.Compact(wasOwn)[min(1, len(wasOwn)):] {
						map[bool]*atomic.Int64{false: &toScan, true: &toOwn}[isOwn].Add(1)
					}
				})
			}
			readers.Wait()
			r.wantIdle()
		})
	}
	if toScan.Load() < 10 || toOwn.Load() < 10 {
		t.Errorf("readers have changed %d times to a pass, and %d times back", toScan.Load(), toOwn.Load())
	}
}
