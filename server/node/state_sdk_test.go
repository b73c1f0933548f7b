package node

import (
	"bytes"
	"context"
	"encoding/json"
	"testing"
	"time"

	cf "github.com/centrifugal/protocol"
	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// sdkList is an SDK's subscription with {"state":true}, and an app that follows wsedge/protocol/centrifuge/README.md.
type sdkList struct {
	t       *testing.T
	request cf.SubscribeRequest // with the position
	held    map[string]string
	ws      *websocket.Conn
	replies chan *cf.Reply
}

// connect subscribes on a new connection, as an SDK does after a break.
func (l *sdkList) connect(addr string) {
	ws, _, err := websocket.Dial(l.t.Context(), "ws://"+addr+"/connection/websocket", nil)
	if err != nil {
		l.t.Fatal(err)
	}
	replies := make(chan *cf.Reply, 1000)
	l.ws, l.replies = ws, replies
	l.t.Cleanup(func() { _ = ws.CloseNow() })
	go func() {
		defer close(replies)
		for {
			_, text, err := ws.Read(context.Background())
			if err != nil {
				return
			}
			for line := range bytes.Lines(text) {
				r := new(cf.Reply)
				if err := json.Unmarshal(line, r); err != nil {
					l.t.Errorf("%v: %s", err, line)
				}
				replies <- r
			}
		}
	}()
	l.send(&cf.Command{Id: 1, Connect: &cf.ConnectRequest{}})
	l.send(&cf.Command{Id: 2, Subscribe: &l.request})
}

func (l *sdkList) send(command *cf.Command) {
	text, _ := json.Marshal(command)
	if err := l.ws.Write(l.t.Context(), websocket.MessageText, text); err != nil {
		l.t.Fatal(err)
	}
}

// settle applies what comes until the node has nothing more, and returns how often the app had to
// start over.
func (l *sdkList) settle() (starts int) {
	l.t.Helper()
	for answers := 0; answers < 10; {
		var r *cf.Reply
		select {
		case r = <-l.replies:
		case <-time.After(2 * time.Second):
			return starts
		}
		switch {
		case r == nil || r.Error != nil:
			l.t.Fatalf("the subscription to %s has ended: %v", l.request.Channel, r)
		case r.Subscribe != nil:
			answers++
			l.request.Recover, l.request.Epoch, l.request.Offset = true, r.Subscribe.Epoch, r.Subscribe.Offset
			if !r.Subscribe.Recovered {
				l.held = map[string]string{}
				starts++
			}
		case r.Push.GetPub() != nil:
			pub := r.Push.Pub
			subject := pub.Tags["tidewire-subject"]
			if l.request.Offset, l.held[subject] = pub.Offset, string(pub.Data); pub.Tags["tidewire-null"] == "true" {
				delete(l.held, subject)
			}
		case r.Push.GetUnsubscribe() != nil:
			l.send(&cf.Command{Id: 2, Subscribe: &l.request})
		case r.Id == 0 && r.Push == nil: // a ping
			l.send(&cf.Command{})
		}
	}
	l.t.Fatalf("the SDK subscribes to %s again and again, last from %s", l.request.Channel, l.request.Epoch)
	return starts
}

// The position that an SDK keeps names only the partitions of its last subscribe. It still learns
// what has changed in a partition that was added since.
func TestSDKHoldsTheStateOfATopicThatGrows(t *testing.T) {
	t.Parallel()
	simnet.Bubble(t, func(t *testing.T) {
		k, keys := &aKafka{brokers: kafkatest.Fake(t).Brokers()}, movers(5)
		k.create(t, "orders", 1, compacted)
		c := startCluster(t, k, 1, "orders", nil)
		want := map[string]string{}
		write := func(key, value string) {
			kafkatest.NewProducer(t, k.brokers).Produce(order(key, value)) // a new one knows all partitions
			if want["/orders/"+key] = value; value == "" {
				delete(want, "/orders/"+key)
			}
			c.waitIngested("orders")
		}
		for _, key := range keys {
			write(key, "1")
		}
		l := &sdkList{t: t, request: cf.SubscribeRequest{Channel: "/orders/*", Flag: 1, Data: []byte(`{"state":true}`)}}
		l.connect(c.addr(0))
		l.settle()
		sameState(t, l.held, want)

		if err := kafkatest.Admin(k.brokers).AddPartitions(t.Context(), "orders", 2); err != nil {
			t.Fatal(err)
		}
		write(keys[0], "2")
		write(keys[1], "")
		l.settle()
		sameState(t, l.held, want)

		// After the first break it has a position in both partitions, and need not start over.
		for i, starts := range []int{1, 0} {
			_ = l.ws.CloseNow()
			write(keys[2+i], "")
			write(keys[0], []string{"3", "4"}[i])
			l.connect(c.addr(0))
			if got := l.settle(); got != starts {
				t.Errorf("after break %d the app started over %d times, want %d", i+1, got, starts)
			}
			sameState(t, l.held, want)
		}
	})
}
