package wsedge_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge/port"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// Each client sends its frames in one packet, so the reader still has the permit of the first sub when it must wait.
func TestReaderReleasesItsPermitBeforeEachWait(t *testing.T) {
	sub := func(subject, fields string) string {
		return edgetest.Masked(1, fmt.Sprintf(`{"op":"sub","subject":%q%s}`, subject, fields))
	}
	var background string
	for i := range 40 {
		background += sub(fmt.Sprint("/prices/", i), `,"since":1700000000000`)
	}
	for name, packet := range map[string]string{
		"for the rest of a frame":        sub("/one/b", "")[:10],
		"for a sub of the same subject":  sub("/prices/k", `,"since":1700000000000`) + sub("/prices/k", ""),
		"for room among background subs": background,
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				e, _, _ := crowdedEdge(t, func(c *wsedge.Config) { c.Anonymous = edgetest.RightsOf(t, "/one/*", "/prices/*") })
				e.Node.Filling["prices"] = make(chan struct{})
				e.DialByHand(0).Write(sub("/one/a", "") + packet)
				awaitArrival()
				if subs, held := e.Server.Stats().Subscriptions, e.Server.CPU().Held(); subs != 1 || held != 0 {
					t.Errorf("%d subscriptions, and %d permits are held", subs, held)
				}
			})
		})
	}
}

func TestThrottledReaderHoldsNoPermit(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e, _, _ := crowdedEdge(t, func(c *wsedge.Config) { c.Limits.Frames = 2 })
		const sent = 60
		var packet string
		for i := range sent {
			packet += edgetest.Masked(1, fmt.Sprintf(`{"op":"sub","subject":"/one/%d"}`, i))
		}
		e.DialByHand(0).Write(packet)
		awaitArrival()
		if subs, held := e.Server.Stats().Subscriptions, e.Server.CPU().Held(); subs == 0 || subs == sent || held != 0 {
			t.Errorf("%d subscriptions, and %d permits are held", subs, held)
		}
	})
}

// The timeout of a sub with since ran while it queued, so behind a crowd it got an error when its turn came.
func TestTimeoutOfASubBeginsWithItsTurn(t *testing.T) {
	for _, fields := range []string{"", `,"since":1700000000000`} {
		simnet.Bubble(t, func(t *testing.T) {
			e, _, permit := crowdedEdge(t, func(c *wsedge.Config) { c.ReadyTimeout, c.Backend = time.Second, emptyPast{c.Backend} })
			filled := make(chan struct{})
			e.Node.Filling["one"] = filled
			c := e.Dial()
			permit.Await(t.Context())
			c.Send(`{"op":"sub","subject":"/one/k"%s}`, fields)
			time.Sleep(2 * time.Second)
			permit.Release()
			awaitArrival()
			close(filled)
			if m := c.Next(); m.Op != "subbed" {
				t.Errorf("with %q: %s", fields, m.Raw)
			}
		})
	}
}

// emptyPast finds no record from any time on.
type emptyPast struct{ wsedge.Backend }

func (emptyPast) ResolveTime(context.Context, port.TopicPartition, int64) (port.TimeStart, error) {
	return port.TimeStart{}, nil
}

// A hold was written to Kafka although the webhook's permission had ended while it queued.
func TestPermissionThatEndsInTheQueueIsAskedAgain(t *testing.T) {
	for op, success := range map[string]string{`"op":"hold","subject":"/presence/a","data":1`: "held", `"op":"sub","subject":"/one/k"`: "subbed"} {
		for _, want := range []string{success, "error"} {
			simnet.Bubble(t, func(t *testing.T) {
				d := &edgetest.Decider{Answer: yesTo(time.Second, "/presence/a", "/one/k")}
				e, token, permit := crowdedEdge(t, func(c *wsedge.Config) { c.Decider, c.Presence = d, newPresence(t) })
				c := e.DialAs(token)
				permit.Await(t.Context())
				c.Send(`{%s}`, op)
				time.Sleep(2 * time.Second)
				if want == "error" {
					d.Says(yesTo(time.Second))
				}
				permit.Release()
				if m := c.Next(); m.Op != want {
					t.Errorf("%s: got %s, want %s", op, m.Raw, want)
				}
			})
		}
	}
}
