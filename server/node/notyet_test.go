package node

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
	"github.com/tidewire/tidewire/server/config"
)

// This file tests what a node answers when it does not know something yet. It must not refuse a
// request for good then, because most clients do not repeat it.

// Kafka does not answer, and two of three nodes are killed and start again, so they coordinate
// partitions before they know any topic. A publish through the third node is not refused for good.
func TestPublishToACoordinatorThatHasJustStarted(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		topic := k.topic(t, 6, nil)
		c := startCluster(t, k, 3, topic, openForPublishing(t, topic))
		w, err := dialWire(t.Context(), c.addr(0))
		if err != nil {
			t.Fatal(err)
		}
		defer w.close()
		for i := range 3 {
			c.net.Hold("broker1", fmt.Sprintf("n%d", i+1), time.Minute)
		}
		c.kill(1)
		c.kill(2)
		c.start(1)
		c.start(2)
		for i := range 20 {
			f, err := w.ask(t.Context(), int64(i+1), map[string]any{"op": "pub", "subject": fmt.Sprintf("/%s/k%d", topic, i), "data": i})
			if err != nil || f.Op != "acked" && f.Code != "unavailable" {
				t.Errorf("publish %d: %+v, %v", i, f, err)
			}
		}
	})
}

// An app creates a topic and uses it at once on any node, although nodes look for new topics only
// every five seconds.
func TestNewTopicIsThereOnAllNodes(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k := &aKafka{brokers: kafkatest.Fake(t).Brokers()}
		k.create(t, "new-0", 1, nil)
		c := startCluster(t, k, 3, "/new-.*/", func(cfg *config.Config) { cfg.PublishTopics, _ = kafkaio.ParseSelectors("/new-.*/") })
		n := 0
		for _, use := range []func(node int, topic string) error{
			func(node int, topic string) error { return c.asks(node, "pub", topic, "acked") },
			func(node int, topic string) error { return c.asks(node, "sub", topic, "subbed") },
			func(node int, topic string) error {
				res, err := http.Get("http://" + c.addr(node) + "/history?subject=/" + topic + "/k")
				if err == nil {
					_ = res.Body.Close()
				}
				if err == nil && res.StatusCode != http.StatusOK {
					err = fmt.Errorf("history: %s", res.Status)
				}
				return err
			},
		} {
			for i := range c.nodes {
				n++
				time.Sleep(time.Duration(race.Less(n, 1)) * 700 * time.Millisecond) // to hit any moment between two looks
				topic := fmt.Sprintf("new-%d", n)
				k.create(t, topic, 6, nil)
				// The first node learns of the topic. The second request may reach a coordinator
				// that does not know it yet.
				for at := range 2 {
					if err := use(i+at, topic); err != nil {
						t.Errorf("%s on node %d: %v", topic, (i+at)%3+1, err)
					}
				}
			}
		}
	})
}

// asks sends an op on a new connection, and returns an error if the answer is not the wanted op.
func (c *aCluster) asks(node int, op, topic, want string) error {
	w, err := dialWire(c.t.Context(), c.addr(node))
	if err != nil {
		return err
	}
	defer w.close()
	ask := map[string]any{"op": op, "subject": "/" + topic + "/k"}
	if op == "pub" {
		ask["data"] = 1
	}
	f, err := w.ask(c.t.Context(), 1, ask)
	if err == nil && f.Op != want {
		err = fmt.Errorf("%+v", f)
	}
	return err
}
