package node

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/tidewire/tidewire/server/config"
)

// A node that is told to stop says at once that it is not ready, but serves clients until the drain
// delay is over. So load balancers have time to notice, and no client is refused. The client port
// used to close at once.
func TestNotReadyBeforeItDrains(t *testing.T) {
	t.Parallel()
	const delay = 4 * time.Second
	c, topic := protocolNode(t, 1, func(cfg *config.Config) { cfg.DrainDelay = delay })
	a := c.nodes[0]
	for range 5 { // repeated if the machine was so busy that the delay was over
		begun := time.Now()
		a.cancel()
		eventually(t, "the node to be not ready", func() bool { return a.node.stopping.Load() })
		ready, _ := a.ask("/readyz")
		healthy, _ := a.ask("/healthz")
		status, closes := 0, false
		resp, err := http.Get("http://" + a.node.Addr() + "/history?subject=/" + topic + "/k")
		if err == nil {
			status, closes = resp.StatusCode, resp.Close
			_ = resp.Body.Close()
		}
		w, werr := dialWire(context.Background(), a.node.Addr())
		inTime := time.Since(begun) < delay
		if werr == nil {
			w.close()
		}
		if err := <-a.done; err != nil {
			t.Fatal(err)
		}
		a.cancel = nil
		if !inTime {
			c.start(0)
			c.waitReady()
			continue
		}
		if ready != http.StatusServiceUnavailable || healthy != http.StatusOK || status != http.StatusOK || !closes || werr != nil {
			t.Errorf("during the delay: /readyz %d, /healthz %d, a request %d (Connection: close is %v) %v, a WebSocket %v", ready, healthy, status, closes, err, werr)
		}
		if took := time.Since(begun); took < delay {
			t.Errorf("the node stopped after %v", took)
		}
		return
	}
	t.Fatal("the machine was too busy five times")
}
