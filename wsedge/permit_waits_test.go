package wsedge_test

import (
	"fmt"
	"testing"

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
