package delivery

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/internal/sched"
	"github.com/tidewire/tidewire/wsedge/internal/past"
	"github.com/tidewire/tidewire/wsedge/protocol"
)

// twelvePartitions is a backend whose list has one record in each of twelve partitions. It calls read before it
// reads a partition.
type twelvePartitions struct {
	oneTopic
	read func(ctx context.Context, partition int32, beforeFetch func(context.Context) error) error
}

func (twelvePartitions) Topic(string) (bridge.TopicView, bool) {
	return bridge.TopicView{Partitions: 12, Exposed: true, State: true}, true
}

func (b twelvePartitions) State(_ context.Context, q bridge.StateQuery) (*bridge.State, error) {
	at := bridge.Position{Epoch: 1, Seqno: 1}
	return bridge.NewState(q.TP, bridge.TopicID{}, at, []bridge.Position{at}, func(ctx context.Context, before func(context.Context) error, emit func(bridge.Replayed) error) error {
		if err := b.read(ctx, q.TP.Partition, before); err != nil {
			return err
		}
		record := bridge.Record{Key: fmt.Append(nil, q.TP.Partition), Value: []byte("1")}
		return emit(bridge.Replayed{At: at, Records: []bridge.ReplayedRecord{{Record: record, Pos: at}}})
	}), nil
}

// All partitions of a short list reach the client in one write. If one partition has to wait, the others are
// not delayed.
func TestReplayGroup(t *testing.T) {
	const slow = 3
	for _, test := range []struct {
		waitsFor string
		early    time.Duration // the time by which the client has the other partitions
	}{{"nothing", sched.MaxHold - 1}, {"Kafka", sched.MaxHold - 1}, {"another attempt", sched.MaxHold - 1}, {"its disk", 2*sched.MaxHold - 1}} {
		synctest.Test(t, func(t *testing.T) {
			r := newRoom(t)
			for p := range int32(12) {
				r.svc.Cache.Log("t", p).Reset(bridge.Position{Epoch: 1, Seqno: 1})
			}
			failed := false
			r.svc.Backend = twelvePartitions{read: func(ctx context.Context, partition int32, beforeFetch func(context.Context) error) (err error) {
				switch time.Sleep(time.Microsecond); {
				case partition != slow || test.waitsFor == "nothing":
					return nil
				case test.waitsFor == "Kafka":
					err = beforeFetch(ctx)
				case test.waitsFor == "another attempt" && !failed:
					failed = true
					return &bridge.UnavailableError{Err: past.ErrNotYet, RetryAfter: time.Second}
				}
				time.Sleep(time.Second)
				return err
			}}
			r.svc.past.Backend = r.svc.Backend
			ours, theirs := net.Pipe()
			var mu sync.Mutex
			records, writes, live := 0, 0, false
			go func() {
				for b := make([]byte, 64<<10); ; {
					n, err := theirs.Read(b)
					if err != nil {
						return
					}
					mu.Lock()
					got := strings.Count(string(b[:n]), `"op":"msg"`)
					records, writes, live = records+got, writes+min(got, 1), live || strings.Contains(string(b[:n]), `"op":"live"`)
					mu.Unlock()
				}
			}()
			r.sub(r.clientAt(ours, theirs), protocol.Op{Text: "/t/*", State: true})
			time.Sleep(test.early)
			mu.Lock()
			if all := test.waitsFor == "nothing"; all && writes != 1 || all != live || records < 11 {
				t.Errorf("a partition waits for %s: %d records in %d writes, live %v", test.waitsFor, records, writes, live)
			}
			mu.Unlock()
			time.Sleep(5 * time.Second)
			synctest.Wait()
			if records != 12 || !live || r.svc.Limits.CPU.Held() > 0 || r.svc.replaying.Load() != 0 {
				t.Errorf("after waiting for %s: %d records, live %v, %d permits held, %d replays", test.waitsFor, records, live, r.svc.Limits.CPU.Held(), r.svc.replaying.Load())
			}
		})
	}
}
