package past

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/internal/fetchtest"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// endlessTopic has a record of 100 KB at each offset, in epoch 2. A fetch has ten and takes a millisecond, but that of
// hangingOffset never ends.
type endlessTopic struct{ oneTopic }

const hangingOffset = 1 << 20

func (endlessTopic) Replay(ctx context.Context, _ bridge.TopicPartition, from bridge.Offset, opts bridge.FetchOptions, emit func(bridge.Replayed) error) error {
	for {
		if err := fetchtest.StartFetch(ctx, opts); err != nil {
			return err
		}
		if from == hangingOffset {
			<-ctx.Done()
			return ctx.Err()
		}
		time.Sleep(time.Millisecond)
		var batch bridge.Replayed
		for range 10 {
			batch.At = beforeOffset(from + 1)
			batch.Records = append(batch.Records, bridge.ReplayedRecord{Record: bridge.Record{Offset: from, Value: make([]byte, 100_000)}, Pos: batch.At})
			from++
		}
		if err := emit(batch); err != nil {
			return err
		}
	}
}

func beforeOffset(o bridge.Offset) bridge.Position {
	return bridge.Position{Epoch: 2, Seqno: bridge.Seqno(o)}
}

func newEndlessRoom(t *testing.T) *room {
	r := newRoom(t)
	r.svc.Backend = endlessTopic{}
	r.log.Reset(beforeOffset(2 * hangingOffset))
	return r
}

// readerAt returns a reader whose position was resolved to an offset.
func (r *room) readerAt(at bridge.Position, offset bridge.Offset) *LogReader {
	reader := r.svc.NewLogReader(rights.User{}, r.newRequest(), r.log, &protocol.Subject{Kind: protocol.TopicPattern, Topic: "t"})
	reader.Seek(at, &bridge.Resolution{Verdict: bridge.FromKafka, Offset: offset, At: beforeOffset(offset)}, HeadEpoch(r.log))
	return reader
}

// Recent batches stay within their limit. Readers that end, pause or are cancelled leave neither memory nor permits behind.
func TestSharedReadsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newEndlessRoom(t)
		reads := r.svc.reads
		fast := r.readerAt(beforeOffset(0), 0)
		err := fast.Read(t.Context(), func(batch bridge.Replayed) (bridge.Position, error) {
			if batch.At == beforeOffset(500) {
				return batch.Records[0].Pos, ErrPaused
			}
			return batch.At, nil
		})
		if !errors.Is(err, ErrPaused) || reads.keptBatches.InUse() != 1 {
			t.Errorf("a reader that pauses gets %v, and keeps %d batches", err, reads.keptBatches.InUse())
		}
		fast.Close()
		reads.mu.Lock()
		size := 0
		for _, batch := range reads.queues[queueKey{r.log, 2}].recent {
			size += len(batch.Records) * len(batch.Records[0].Value)
		}
		reads.mu.Unlock()
		if size > maxRecentBytes || size < maxRecentBytes/2 {
			t.Errorf("%d bytes of 50 MB are kept", size)
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err = r.readerAt(beforeOffset(hangingOffset), hangingOffset).Read(ctx, nil)
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a reader that is cancelled gets %v", err)
		}
		time.Sleep(recentTime)
		reads.mu.Lock()
		defer reads.mu.Unlock()
		permits := reads.keptBatches.InUse() + r.svc.Limits.Fetches.PermitsHeld()
		if len(reads.queues) > 0 || reads.recentScans.bytes > 0 || permits > 0 {
			t.Errorf("%d queues, %d bytes and %d permits are left", len(reads.queues), reads.recentScans.bytes, permits)
		}
	})
}

// After a failover, clients have positions of the old Kafka, which all lie before those of the mirror. Only their
// translations say which records each client lacks.
func TestSharedReadersStartAtTheirTranslation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newEndlessRoom(t)
		var readers sync.WaitGroup
		for _, offset := range []bridge.Offset{35, 3, 5} {
			readers.Go(func() {
				reader := r.readerAt(bridge.Position{Epoch: 1, Seqno: 1000 + bridge.Seqno(offset)}, offset)
				defer reader.Close()
				err := reader.Read(t.Context(), func(batch bridge.Replayed) (bridge.Position, error) {
					if batch.Records[0].Offset != offset {
						t.Errorf("the reader at offset %d begins at %d", offset, batch.Records[0].Offset)
					}
					return batch.At, bridge.ErrStop
				})
				if err != nil {
					t.Error(err)
				}
			})
			synctest.Wait()
		}
		readers.Wait()
	})
}

// A reader's context ends while the pass goes through a batch for it, and the next fetch never ends. The reader must not be
// queued for that fetch.
func TestReaderLeavesWhileItIsServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newEndlessRoom(t)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		reader := r.readerAt(beforeOffset(hangingOffset-10), hangingOffset-10)
		defer reader.Close()
		err := reader.Read(ctx, func(batch bridge.Replayed) (bridge.Position, error) {
			cancel()
			synctest.Wait()
			return batch.At, nil
		})
		if !errors.Is(err, context.Canceled) {
			t.Errorf("got %v", err)
		}
	})
}

// However many partitions are replayed, only as many long passes work at once as there are CPU permits.
func TestLongPassesShareTheCPU(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newEndlessRoom(t)
		r.svc.cpu.SetStrict()
		var readers sync.WaitGroup
		var working, overlaps atomic.Int32
		for partition := range int32(4) {
			log := r.svc.Cache.Log("other", partition)
			log.Reset(beforeOffset(hangingOffset))
			reader := r.svc.NewLogReader(rights.User{}, r.newRequest(), log, &protocol.Subject{Kind: protocol.TopicPattern, Topic: "other"})
			reader.Seek(beforeOffset(0), &bridge.Resolution{Verdict: bridge.FromKafka}, HeadEpoch(log))
			reader.end = hangingOffset
			readers.Go(func() {
				defer reader.Close()
				err := reader.Read(t.Context(), func(batch bridge.Replayed) (bridge.Position, error) {
					if working.Add(1) > 1 {
						overlaps.Add(1)
					}
					time.Sleep(5 * time.Millisecond)
					working.Add(-1)
					if batch.At == beforeOffset(30) {
						return batch.At, bridge.ErrStop
					}
					return batch.At, nil
				})
				if err != nil {
					t.Error(err)
				}
			})
		}
		readers.Wait()
		if overlaps.Load() > 0 {
			t.Errorf("%d times, two passes worked at once", overlaps.Load())
		}
	})
}

// In a new epoch offsets may mean other records, so a paused reader must not go on in the batch that it has kept.
func TestKeptBatchEndsWithItsEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newEndlessRoom(t)
		reader := r.readerAt(beforeOffset(0), 0)
		defer reader.Close()
		takeOne := func(batch bridge.Replayed) (bridge.Position, error) { return batch.Records[0].Pos, ErrPaused }
		if err := reader.Read(t.Context(), takeOne); !errors.Is(err, ErrPaused) || reader.kept.get() == nil {
			t.Fatalf("the reader keeps no batch: %v", err)
		}
		r.log.Reset(bridge.Position{Epoch: 3})
		if err := reader.Read(t.Context(), takeOne); !errors.Is(err, errNewEpoch) {
			t.Errorf("got %v", err)
		}
		reader.Seek(reader.at, &bridge.Resolution{Verdict: bridge.FromKafka}, 3)
		if reader.kept.get() != nil {
			t.Error("the batch of the old epoch is kept")
		}
	})
}
