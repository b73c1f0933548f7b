package delivery

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/wsedge/protocol"
	"github.com/tidewire/tidewire/wsedge/rights"
)

// largeState has a state of largeKeys records, which are older than the cache.
type largeState struct {
	oneTopic
	perRun time.Duration // what it takes to read a run
	lists  atomic.Int32  // that it has made
}

// These follow the limits that docs/limits.md states for large lists.
const (
	largeKeys     = 2 * 4096
	maxLargeLists = 16
	yieldAfter    = 2 * time.Second
)

func (b *largeState) State(_ context.Context, q bridge.StateQuery) (*bridge.State, error) {
	b.lists.Add(1)
	var at []bridge.Position
	for n := q.After.Seqno + 1; n <= largeKeys; n++ {
		at = append(at, bridge.Position{Epoch: 1, Seqno: n})
	}
	head := bridge.Position{Epoch: 1, Seqno: largeKeys}
	return bridge.NewState(q.TP, bridge.TopicID{}, head, at, func(_ context.Context, _ func(context.Context) error, emit func(bridge.Replayed) error) error {
		for some := range slices.Chunk(at, 256) {
			run := bridge.Replayed{At: some[len(some)-1]}
			for _, pos := range some {
				record := bridge.Record{Key: fmt.Append(nil, pos.Seqno), Value: bytes.Repeat([]byte("x"), 400)}
				run.Records = append(run.Records, bridge.ReplayedRecord{Record: record, Pos: pos})
			}
			time.Sleep(b.perRun)
			if err := emit(run); err != nil {
				return err
			}
		}
		return nil
	}), nil
}

func newLargeRoom(t *testing.T) (*room, *largeState) {
	r, state := newRoom(t), new(largeState)
	r.svc.past.Backend = state
	r.log.Reset(bridge.Position{Epoch: 1, Seqno: largeKeys})
	return r, state
}

// readLarge subscribes to the state, and reads it with a pause after every 16 KiB.
func (r *room) readLarge(readers *sync.WaitGroup, user string, pause time.Duration) {
	ours, theirs := net.Pipe()
	s := r.clientAt(ours, theirs)
	s.User = rights.User{Name: user}
	r.sub(s, protocol.Op{Text: "/t/*", State: true})
	readers.Go(func() {
		buf, rest, got := make([]byte, 16<<10), []byte(nil), 0
		for !bytes.Contains(rest, []byte(`"op":"live"`)) {
			n, err := theirs.Read(buf)
			if err != nil {
				r.t.Error(err)
				return
			}
			for rest = append(rest, buf[:n]...); ; got++ {
				_, after, ok := bytes.Cut(rest, fmt.Appendf(nil, `"/t/%d"`, got+1))
				if !ok {
					break
				}
				rest = after
			}
			time.Sleep(pause)
		}
		if got != largeKeys {
			r.t.Errorf("%s is live after %d records", user, got)
		}
	})
}

// slowNetwork is a pause with which a list takes 25 s, and its replay never times out.
const slowNetwork = 100 * time.Millisecond

// Slow clients hold all permits for large lists. They must yield, so that another client's list does not wait
// until one of theirs is complete.
func TestSlowReadersOfLargeListsGiveWay(t *testing.T) {
	for name, users := range map[string][]string{"two users": {"eve", "bob"}, "the same user": {"anna"}, "unknown users": {""}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, _ := newLargeRoom(t)
				var slow, quick sync.WaitGroup
				for i := range maxLargeLists {
					r.readLarge(&slow, users[i%len(users)], slowNetwork)
				}
				time.Sleep(time.Second)
				user, begun := "anna", time.Now()
				if users[0] == "" {
					user = ""
				}
				r.readLarge(&quick, user, 0)
				if quick.Wait(); time.Since(begun) > 3*yieldAfter {
					t.Errorf("a quick client's list took %v", time.Since(begun))
				}
				slow.Wait()
			})
		})
	}
}

// To give way costs a new list. So a reader goes on if nobody waits, or if it is the node that is slow.
func TestLargeListsGiveWayOnlyIfThatHelps(t *testing.T) {
	for _, tt := range []struct {
		clients       int32
		perRun, pause time.Duration
	}{{maxLargeLists, 0, slowNetwork}, {maxLargeLists + 1, time.Second, 0}} {
		synctest.Test(t, func(t *testing.T) {
			r, state := newLargeRoom(t)
			state.perRun = tt.perRun
			var readers sync.WaitGroup
			for i := range tt.clients {
				r.readLarge(&readers, fmt.Sprint(i), tt.pause)
			}
			if readers.Wait(); state.lists.Load() != tt.clients {
				t.Errorf("%+v: %d lists", tt, state.lists.Load())
			}
		})
	}
}
