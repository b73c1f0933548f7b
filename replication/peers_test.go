package replication

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

func TestCallsBetweenNodes(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, inMemory)
		c.waitConnected()
		ctx, cancel := context.WithTimeout(t.Context(), waitTime)
		defer cancel()
		tp := bridge.TopicPartition{Topic: "chat", Partition: 3}
		want := bridge.PublishRequest{
			Topic: "chat", Key: nil, Value: []byte{}, User: "u", Mid: "m", Ack: bridge.AckReplicated, OverShare: true,
			Headers: []bridge.Header{{Key: "a", Value: nil}, {Key: "b", Value: []byte{}}, {Key: "c", Value: []byte("x")}},
		}
		result := bridge.PublishResult{Partition: 3, Offset: 42, Pos: bridge.Position{Epoch: 2, Seqno: 9}, Duplicate: true}
		c.svcs[1].publish = func(ctx context.Context, gotTP bridge.TopicPartition, got bridge.PublishRequest) (bridge.PublishResult, error) {
			if gotTP != tp || !reflect.DeepEqual(got, want) {
				t.Errorf("asked for %v %+v, not %v %+v", gotTP, got, tp, want)
			}
			if _, ok := ctx.Deadline(); !ok {
				t.Error("a call without a deadline")
			}
			return result, nil
		}
		var got bridge.PublishResult
		eventually(t, "a publish comes through", func() bool {
			var err error
			got, err = c.nodes[0].Publish(context.Background(), "n1", tp, want)
			return err == nil
		})
		if got != result {
			t.Errorf("publish: %+v", got)
		}
		if p, err := c.nodes[0].Head(ctx, "n1", tp); err != nil || p != (bridge.Position{Epoch: 3, Seqno: 4}) {
			t.Errorf("head: %v, %v", p, err)
		}
		for _, id := range []bridge.NodeID{"n0", "n1"} {
			if s, err := c.nodes[0].Status(ctx, id); err != nil || s.Node != id {
				t.Errorf("status of %s: %+v, %v", id, s, err)
			}
		}

		// The caller gets the same errors as on the other node.
		var answer error
		c.svcs[1].publish = func(context.Context, bridge.TopicPartition, bridge.PublishRequest) (bridge.PublishResult, error) {
			return bridge.PublishResult{}, answer
		}
		for _, sentinel := range []error{bridge.ErrNotExposed, bridge.ErrTooLarge, bridge.ErrNotCoordinator, bridge.ErrOverShare, port.ErrUncertain} {
			answer = sentinel
			if _, err := c.nodes[0].Publish(ctx, "n1", tp, want); !errors.Is(err, sentinel) {
				t.Errorf("%v became %v", sentinel, err)
			}
		}
		answer = &bridge.UnavailableError{RetryAfter: 1500 * time.Millisecond, Err: errors.New("Kafka is down")}
		var u *bridge.UnavailableError
		if _, err := c.nodes[0].Publish(ctx, "n1", tp, want); !errors.As(err, &u) || u.RetryAfter != 1500*time.Millisecond || !strings.Contains(err.Error(), "Kafka is down") {
			t.Errorf("unavailable became %v", err)
		}
		answer = &bridge.RejectedError{TooLarge: true, Err: errors.New("no")}
		var r *bridge.RejectedError
		if _, err := c.nodes[0].Publish(ctx, "n1", tp, want); !errors.As(err, &r) || !r.TooLarge {
			t.Errorf("rejected became %v", err)
		}
		answer = &bridge.RejectedError{Forbidden: true, Err: errors.New("no")}
		if _, err := c.nodes[0].Publish(ctx, "n1", tp, want); !errors.As(err, &r) || !r.Forbidden || r.TooLarge {
			t.Errorf("forbidden became %v", err)
		}
		answer = errors.New("some bug \xff")
		if _, err := c.nodes[0].Publish(ctx, "n1", tp, want); !errors.As(err, &u) {
			t.Errorf("an unknown error became %v", err)
		}

		// The connection breaks during the call, so the record may have been written.
		entered, leave := make(chan struct{}), make(chan struct{})
		c.svcs[1].publish = func(context.Context, bridge.TopicPartition, bridge.PublishRequest) (bridge.PublishResult, error) {
			close(entered)
			<-leave
			return result, nil
		}
		outcome := make(chan error, 1)
		go func() {
			_, err := c.nodes[0].Publish(ctx, "n1", tp, want)
			outcome <- err
		}()
		<-entered
		n := c.nodes[1]
		_ = n.mux.ln.Close()
		n.conns.close()
		if err := <-outcome; !errors.As(err, &u) || errors.Is(err, bridge.ErrNotCoordinator) {
			t.Errorf("cut in the middle: %v", err)
		}
		close(leave)
		c.stop(1, 0)

		// The node cannot be reached at all, so the record was certainly not written.
		eventually(t, "the death is noticed", func() bool { return !c.nodes[0].PeerAlive("n1") })
		if _, err := c.nodes[0].Publish(ctx, "n1", tp, want); !errors.Is(err, bridge.ErrNotCoordinator) {
			t.Errorf("to a dead node: %v", err)
		}
		if _, err := c.nodes[0].Publish(ctx, "nobody", tp, want); !errors.Is(err, bridge.ErrNotCoordinator) {
			t.Errorf("to nobody: %v", err)
		}
		// When the node is back, it can be reached again.
		c.start(1)
		c.svcs[1].publish = func(context.Context, bridge.TopicPartition, bridge.PublishRequest) (bridge.PublishResult, error) {
			return result, nil
		}
		eventually(t, "calls succeed again", func() bool {
			_, err := c.nodes[0].Publish(ctx, "n1", tp, want)
			return err == nil
		})
	})
}

// A node may come back while this one begins to connect to it. Before, this was a data race, which
// could end the process with "concurrent map iteration and map write".
func TestNodeIsBackWhileConnecting(t *testing.T) {
	cs := newPeerClients(kindGRPC, dialer{}, func(bridge.NodeID) bool { return false })
	way := newRoute("127.0.0.1:1")
	way.setGreeting(greeting{}, errOtherNode) // so that nothing is dialled
	for range 300 {
		if err := cs.add("n1", way); err != nil {
			t.Fatal(err)
		}
		var wg sync.WaitGroup
		for range 8 {
			wg.Go(func() {
				for range 20 {
					cs.peerIsBack("n1")
				}
			})
		}
		wg.Wait()
		cs.remove("n1")
	}
}

// comparer answers CompareSettings with what it was asked.
type comparer struct{ bridge.StateService }

func (comparer) CompareSettings(own port.StateSettings) port.ComparedSettings {
	return port.ComparedSettings{WithState: own.Untold, Undecided: true}
}

func TestAskingWhichTopicsHaveAState(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, inMemory, func(i int, c *Config) {
			if i == 1 {
				c.State = comparer{}
			}
		})
		c.waitConnected()
		own := port.StateSettings{Untold: []string{"orders"}}
		eventually(t, "it answers", func() bool {
			got, err := c.nodes[0].CompareSettings(t.Context(), "n1", own)
			return err == nil && got.Undecided && reflect.DeepEqual(got.WithState, own.Untold)
		})
	})
}
