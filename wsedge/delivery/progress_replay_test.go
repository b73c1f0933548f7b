package delivery_test

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
)

// A replay cannot tell which nulls are needless, so it must not go back before the client's vector.
func TestReplayBeginsAfterReportedProgress(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := newListEdge(t, cache.Config{Budget: 16 << 10, SegmentBytes: 2 << 10}, func(c *wsedge.Config) { c.Heartbeat = time.Second })
		put := func(key, value string) { e.Node.Put("prices", 0, []byte(key), []byte(value)) }
		put("left", `{"open":true}`)
		p := dialPhone(t, e, fastLink)
		p.subscribe(priceList + `,"filter":"open=true","conflate_ms":10000`)
		put("left", `{"open":false}`)
		p.await("msg")
		put("left", `{"open":false}`)
		p.await("at")
		before := len(p.all("msg"))
		for range 500 { // The first of these is evicted while the cursor waits for its interval.
			put("other", `{"open":true}`)
			time.Sleep(time.Millisecond)
		}
		p.await("msg")
		next := p.all("msg")[before]
		if next.Subject != "/prices/other" {
			t.Errorf("%s at %v came after %v", next.Subject, next.Pos, p.all("at")[0].At)
		}
	})
}
