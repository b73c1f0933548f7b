package wsedge_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// Clients send a pub right after a sub, without waiting for `subbed`, and rely on getting their own record. The sub
// here waits for its topic, so a pub that overtook it would be written before the subscription's start.
func TestSubStartsBeforeALaterPubIsWritten(t *testing.T) {
	const sub, pub = `{"op":"sub","id":1,"subject":"/one/k"}`, `{"op":"pub","id":2,"subject":"/one/k","data":7}`
	for name, frames := range map[string][]string{"two frames": {sub, pub}, "one frame": {sub + "\n" + pub}} {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				e := edgetest.New(t, cache.Config{}, nil)
				filled := make(chan struct{})
				e.Node.Filling["one"] = filled
				c := e.Dial()
				for _, frame := range frames {
					c.Send("%s", frame)
				}
				time.Sleep(time.Second)
				synctest.Wait()
				close(filled)
				if m := c.Next(); m.Op != "subbed" {
					t.Fatalf("the first answer is %s", m.Raw)
				}
				for m := c.Next(); string(m.Data) != "7"; m = c.Next() {
					if m.Op != "live" && m.Op != "acked" {
						t.Fatalf("got %s", m.Raw)
					}
				}
			})
		})
	}
}
