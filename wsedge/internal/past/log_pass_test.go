package past

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/internal/fetchtest"
)

// slowTopic has a short record at each offset, in epoch 2. A fetch has ten and takes a tenth of a second.
type slowTopic struct {
	oneTopic
	fetches *atomic.Int32
}

func (s slowTopic) Replay(ctx context.Context, _ bridge.TopicPartition, from bridge.Offset, opts bridge.FetchOptions, emit func(bridge.Replayed) error) error {
	for {
		if err := fetchtest.StartFetch(ctx, opts); err != nil {
			return err
		}
		s.fetches.Add(1)
		time.Sleep(100 * time.Millisecond)
		var batch bridge.Replayed
		for range 10 {
			batch.At = beforeOffset(from + 1)
			batch.Records = append(batch.Records, bridge.ReplayedRecord{Record: bridge.Record{Offset: from}, Pos: batch.At})
			from++
		}
		if err := emit(batch); err != nil {
			return err
		}
	}
}

func (slowTopic) OffsetOf(_ bridge.TopicPartition, at bridge.Position) (bridge.Offset, bool) {
	return bridge.Offset(at.Seqno) - 1, true
}

// Clients that need the whole partition arrive one by one, and so do histories of its first records. Each history
// starts a pass, which must not go on for the waiting clients: those share two passes, as they would without histories.
func TestShortHistoriesDoNotSplitPasses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const records, fetchesOfAPass, histories = 10_000, 1000, 8
		r, fetches := newRoom(t), new(atomic.Int32)
		r.svc.Backend = slowTopic{fetches: fetches}
		r.log.Reset(beforeOffset(records))
		read := func(needs, end bridge.Offset) {
			reader := r.readerAt(beforeOffset(0), 0)
			defer reader.Close()
			reader.expect(min(needs, reader.needs))
			next := bridge.Offset(0)
			err := reader.Read(t.Context(), func(batch bridge.Replayed) (bridge.Position, error) {
				if batch.Records[0].Offset != next {
					t.Errorf("got offset %d, want %d", batch.Records[0].Offset, next)
				}
				next += bridge.Offset(len(batch.Records))
				if next >= end {
					return batch.At, bridge.ErrStop
				}
				return batch.At, nil
			})
			if err != nil {
				t.Error(err)
			}
		}
		var clients sync.WaitGroup
		for range histories {
			clients.Go(func() { read(1<<30, records) })
			time.Sleep(2 * recentTime)
			began := time.Now()
			read(20, 20)
			if took := time.Since(began); took > time.Second {
				t.Errorf("a short history took %v", took)
			}
			time.Sleep(recentTime / 4)
		}
		clients.Wait()
		if n := fetches.Load(); n > 2*fetchesOfAPass+4*histories {
			t.Errorf("%d fetches, but a pass has %d", n, fetchesOfAPass)
		}
	})
}

// Short histories overlap each other, a little ahead of a client that needs the whole partition. Their passes never
// come back for that client, so it must not wait until they have all ended.
func TestOverlappingHistoriesDoNotStarveAReplay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const records, timeOfAPass = 10_000, 100 * time.Second
		r := newRoom(t)
		r.svc.Backend = slowTopic{fetches: new(atomic.Int32)}
		r.log.Reset(beforeOffset(records))
		read := func(from, needs, end bridge.Offset) {
			reader := r.readerAt(beforeOffset(from), from)
			defer reader.Close()
			reader.expect(min(needs, reader.needs))
			err := reader.Read(t.Context(), func(batch bridge.Replayed) (bridge.Position, error) {
				if batch.Records[len(batch.Records)-1].Offset+1 >= end {
					return batch.At, bridge.ErrStop
				}
				return batch.At, nil
			})
			if err != nil {
				t.Error(err)
			}
		}
		var clients sync.WaitGroup
		clients.Go(func() {
			for i := range bridge.Offset(4 * timeOfAPass / (250 * time.Millisecond)) {
				from := 4500 - i%40*100 // No pass or recent batch serves two of them.
				clients.Go(func() { read(from, 50, from+50) })
				time.Sleep(250 * time.Millisecond)
			}
		})
		time.Sleep(time.Second)
		began := time.Now()
		read(0, 1<<30, records)
		took := time.Since(began)
		if took > timeOfAPass*3/2 {
			t.Errorf("the replay took %v, but a pass takes %v", took, timeOfAPass)
		}
		clients.Wait()
	})
}
