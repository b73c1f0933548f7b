package past

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
)

// slowTopic has a short record at each offset, in epoch 2. A fetch has ten and takes a tenth of a second.
type slowTopic struct {
	oneTopic
	fetches *atomic.Int32
}

func (s slowTopic) Replay(ctx context.Context, _ bridge.TopicPartition, from bridge.Offset, before func(context.Context) error, emit func(bridge.Replayed) error) error {
	for {
		if err := before(ctx); err != nil {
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

// Clients that need the whole partition arrive one by one, and so do histories of its first records. Each history starts a
// pass, which must not go on for the waiting clients: those share two passes, as they would without histories.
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
