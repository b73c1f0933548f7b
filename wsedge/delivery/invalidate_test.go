package delivery_test

import (
	"bytes"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// A deleted topic loses its state, and a list may learn of that before TopicsChanged is called. It then ended with the
// reason `state`, so its client kept the stored rows.
func TestListOfADeletedTopicEndsWithTopicGone(t *testing.T) {
	const subscribe = `{"op":"sub","subject":"/orders/*","state":true}`
	for name, deleteTopic := range map[string]func(*edgetest.Edge, *edgetest.Client){
		"live": func(e *edgetest.Edge, c *edgetest.Client) {
			c.Send(subscribe)
			new(edgetest.Holder).UntilLive(c)
			e.Node.SetTopic("orders", bridge.TopicView{})
			e.Server.Outdated("orders", nil)
		},
		"loading": func(e *edgetest.Edge, c *edgetest.Client) {
			e.Node.OnStateRead = sync.OnceFunc(func() {
				synctest.Wait() // Subscribe checks for the topic once more before it returns.
				for range 100 { // The list falls behind the cache, and so asks for the state again.
					e.Node.Put("orders", 0, []byte("b"), bytes.Repeat([]byte("1"), 10_000))
				}
				e.Node.SetTopic("orders", bridge.TopicView{})
			})
			c.Send(subscribe)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simnet.Bubble(t, func(t *testing.T) {
				e := edgetest.NewWithState(t, cache.Config{RecordBytes: 64 << 10}, nil)
				e.Node.Put("orders", 0, []byte("a"), []byte("1"))
				c := e.Dial()
				deleteTopic(e, c)
				m := c.Next()
				for m.Op != "unsubbed" {
					m = c.Next()
				}
				if m.Reason != "topic_gone" {
					t.Error(m.Raw)
				}
			})
		})
	}
}
