package rows

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/bridge"
)

// A voter answers with rows that depend only on what was asked.
type voter struct {
	bridge.StateService
	Voter
	giveUp context.CancelFunc
	delay  time.Duration // of each call

	serving                   sync.WaitGroup
	dialed, open, handshaking atomic.Int32
}

func newVoter(t *testing.T, delay time.Duration) *voter {
	v := &voter{delay: delay}
	v.Followed, v.giveUp = context.WithCancel(t.Context())
	v.Dial = func(context.Context) (net.Conn, error) {
		if n := v.handshaking.Add(1); n > maxDials {
			t.Errorf("%d handshakes at a time", n)
		}
		time.Sleep(time.Millisecond)
		v.handshaking.Add(-1)
		near, far := net.Pipe()
		v.dialed.Add(1)
		v.open.Add(1)
		v.serving.Go(func() {
			defer v.open.Add(-1)
			Serve(context.Background(), far, v)
		})
		return near, nil
	}
	t.Cleanup(v.serving.Wait)
	return v
}

func (v *voter) Rows(_ context.Context, topic string, wants []bridge.RowsWanted, bytes int) ([]bridge.RowsFound, error) {
	time.Sleep(v.delay)
	return answerOf(topic, wants, bytes)
}

func answerOf(topic string, wants []bridge.RowsWanted, size int) ([]bridge.RowsFound, error) {
	switch topic {
	case "none":
		return nil, fmt.Errorf("%w: of this topic", bridge.ErrNoCopy)
	case "broken":
		return nil, errors.New("not UTF-8: \xff")
	}
	found := make([]bridge.RowsFound, len(wants))
	for i, w := range wants {
		if found[i].Looked = len(w.Offsets) / 2; found[i].Looked > 0 {
			text := fmt.Append(nil, topic, w)
			found[i].Rows = bytes.Repeat(text, 1+size/len(text))
		}
	}
	return found, nil
}

func ask(ctx context.Context, cl *Client, v *voter) error {
	_, err := cl.Rows(ctx, v.Voter, "orders", twoWants, 100)
	return err
}

// Each of a crowd gets its own answer, through few connections, which errors of the service do not cost.
func TestCrowdAgainstModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, v := NewClient(), newVoter(t, 50*time.Millisecond)
		var crowd sync.WaitGroup
		for seed := range uint64(10 * maxCalls) {
			crowd.Go(func() {
				r := rand.New(rand.NewPCG(seed, 1))
				topic, size := []string{"orders", "prices", "none", "broken"}[r.IntN(4)], 1<<r.IntN(17)
				wants := make([]bridge.RowsWanted, r.IntN(13))
				for i := range wants {
					wants[i] = bridge.RowsWanted{Partition: r.Int32(), Head: bridge.Position{Epoch: bridge.Epoch(r.Uint64()), Seqno: bridge.Seqno(r.Uint64())}}
					for range r.IntN(20) {
						wants[i].Offsets = append(wants[i].Offsets, bridge.Offset(r.Int64()>>r.IntN(63)))
					}
				}
				want, wantErr := answerOf(topic, wants, size)
				got, err := cl.Rows(t.Context(), v.Voter, topic, wants, size)
				if !reflect.DeepEqual(got, want) || fmt.Sprint(err) != fmt.Sprint(wantErr) || errors.Is(err, bridge.ErrNoCopy) != (topic == "none") {
					t.Errorf("seed %d: the answer is wrong; error %v, want %v", seed, err, wantErr)
				}
			})
		}
		if crowd.Wait(); v.dialed.Load() != maxCalls {
			t.Errorf("%d connections, want %d", v.dialed.Load(), maxCalls)
		}
	})
}

func TestCallerWhoLeavesCostsNoConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, v := NewClient(), newVoter(t, time.Second)
		for range 3 {
			ctx, cancel := context.WithTimeout(t.Context(), v.delay/2)
			_ = ask(ctx, cl, v)
			cancel()
		}
		if v.dialed.Load() != 1 {
			t.Errorf("%d connections", v.dialed.Load())
		}
	})
}

func TestIdleConnectionStaysOrIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, v := NewClient(), newVoter(t, 0)
		for i, dialed := range []int32{1, 1, 2} {
			if i == 2 {
				_ = cl.idle[0].Close()
			}
			if err := ask(t.Context(), cl, v); err != nil || v.dialed.Load() != dialed {
				t.Errorf("call %d: %d connections: %v", i, v.dialed.Load(), err)
			}
			time.Sleep(time.Hour)
		}
	})
}

// While the secrets differ, a crowd learns at once that it must go to Kafka.
func TestVoterThatRefusesConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const handshake = 200 * time.Millisecond
		cl, v, began, wrong := NewClient(), newVoter(t, 0), time.Now(), errors.New("another secret")
		accepts := v.Dial
		v.Dial = func(context.Context) (net.Conn, error) { time.Sleep(handshake); return nil, wrong }
		var crowd sync.WaitGroup
		for range 1000 {
			crowd.Go(func() {
				if err := ask(t.Context(), cl, v); err != wrong || time.Since(began) > 2*handshake {
					t.Errorf("after %v: %v", time.Since(began), err)
				}
			})
		}
		crowd.Wait()
		next := newVoter(t, 0)
		if err := ask(t.Context(), cl, next); err != nil {
			t.Errorf("the next voter: %v", err)
		}
		next.giveUp()
		v.Dial = accepts
		time.Sleep(dialPause)
		if err := ask(t.Context(), cl, v); err != nil {
			t.Errorf("later: %v", err)
		}
	})
}

// A voter that is given up gets no more calls, and loses its connections, also those in use.
func TestVoterThatIsGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, old, next := NewClient(), newVoter(t, time.Second), newVoter(t, 0)
		var calls sync.WaitGroup
		for range 3 {
			calls.Go(func() { _ = ask(t.Context(), cl, old) })
		}
		calls.Wait()
		began := time.Now()
		time.AfterFunc(old.delay/2, old.giveUp)
		if err := ask(t.Context(), cl, old); err == nil || time.Since(began) != old.delay/2 {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
		if err := ask(t.Context(), cl, next); err != nil || next.dialed.Load() != 1 {
			t.Errorf("the next voter has %d connections: %v", next.dialed.Load(), err)
		}
		if err := ask(t.Context(), cl, old); err == nil || len(cl.idle) != 1 {
			t.Errorf("a late call to the old voter leaves %d connections: %v", len(cl.idle), err)
		}
		if time.Sleep(old.delay); old.open.Load() != 0 || old.dialed.Load() != 3 {
			t.Errorf("%d of %d connections are open", old.open.Load(), old.dialed.Load())
		}
	})
}

// A voter whose disk hangs is still followed. Its callers go to Kafka in time, also those that have waited.
func TestVoterThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cl, v, began := NewClient(), newVoter(t, time.Minute), time.Now()
		var crowd sync.WaitGroup
		for range 2 * maxCalls {
			crowd.Go(func() {
				err := ask(t.Context(), cl, v)
				if late := errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, errBusy); !late || time.Since(began) > callTime+time.Second {
					t.Errorf("after %v: %v", time.Since(began), err)
				}
			})
		}
		crowd.Wait()
	})
}
