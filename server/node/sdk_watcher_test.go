package node

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"testing"
	"time"

	cf "github.com/centrifugal/protocol"
	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// recordID is a header that identifies a record. Clients of Centrifugo's protocol get the values of
// records in several forms, but headers unchanged.
const recordID = "verify-id"

// watchSDK is like watch, over Centrifugo's protocol in JSON. Between connections it keeps what an
// SDK keeps: an epoch and an offset. The text of each record is its recordID. Partitions are
// unknown until checkSDK sets them.
func watchSDK(t *testing.T, channel string, addrs func(i int) string) *watcher {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	w := &watcher{t: t, subject: channel, addrs: addrs, cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(w.done)
		var at *cf.SubscribeRequest
		for i := 0; ctx.Err() == nil; i++ {
			at = w.publications(ctx, addrs(i), at)
			select {
			case <-ctx.Done():
			case <-time.After(5 * time.Millisecond):
			}
		}
	}()
	t.Cleanup(w.stop)
	eventually(t, "subscription to "+channel, func() bool { return w.subscriptions() > 0 })
	return w
}

// publications collects what one connection delivers, and returns the position from which the next
// one continues.
func (w *watcher) publications(ctx context.Context, addr string, at *cf.SubscribeRequest) *cf.SubscribeRequest {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c, _, err := websocket.Dial(ctx, "ws://"+addr+"/connection/websocket", nil)
	if err != nil {
		return at
	}
	defer c.CloseNow()
	c.SetReadLimit(16 << 20)
	w.mu.Lock()
	w.conn = &wire{c}
	w.mu.Unlock()
	send := func(command *cf.Command) {
		text, _ := json.Marshal(command)
		_ = c.Write(ctx, websocket.MessageText, text)
	}
	subscribe := func() {
		op := &cf.SubscribeRequest{Channel: w.subject}
		if at != nil {
			op.Recover, op.Epoch, op.Offset = true, at.Epoch, at.Offset
		}
		send(&cf.Command{Id: 2, Subscribe: op})
	}
	send(&cf.Command{Id: 1, Connect: &cf.ConnectRequest{}})
	subscribe()
	for {
		_, text, err := c.Read(ctx)
		if err != nil {
			return at
		}
		for line := range bytes.Lines(text) {
			var r cf.Reply
			if err := json.Unmarshal(line, &r); err != nil {
				w.told(fmt.Errorf("%w: %q", err, line))
				return at
			}
			switch {
			case r.Error != nil && r.Error.Temporary:
				return at
			case r.Error != nil:
				w.told(errors.New(r.Error.String()))
				return at
			case r.Subscribe != nil:
				if at != nil && !r.Subscribe.Recovered {
					w.told(errors.New("not recovered"))
				}
				at = &cf.SubscribeRequest{Epoch: r.Subscribe.Epoch, Offset: r.Subscribe.Offset}
				w.mu.Lock()
				w.subbed++
				w.mu.Unlock()
			case r.Push.GetPub() != nil:
				at.Offset = r.Push.Pub.Offset
				w.mu.Lock()
				w.records = append(w.records, got{subject: w.subject, text: r.Push.Pub.Tags[recordID]})
				w.mu.Unlock()
			case r.Push.GetUnsubscribe() != nil:
				subscribe()
			case r.Id == 0 && r.Push == nil: // a ping
				_ = c.Write(ctx, websocket.MessageText, []byte("{}"))
			}
		}
	}
}

func (w *watcher) told(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.problem("%v", err)
}

// checkSDK compares the records of a watcher with those in Kafka. keep selects the ones that belong
// to its channel.
func checkSDK(t *testing.T, k *aKafka, w *watcher, topic string, keep func(kafkatest.Record) bool) {
	t.Helper()
	all, n, partitions := want{}, 0, map[string]int32{}
	for _, r := range kafkatest.ReadCommitted(t, k.brokers, topic) {
		if !keep(r) {
			continue
		}
		for _, h := range r.Headers {
			if h.Key == recordID {
				all[r.Partition] = append(all[r.Partition], string(h.Value))
				partitions[string(h.Value)] = r.Partition
				n++
			}
		}
	}
	for end := time.Now().Add(waitTime); w.count() < n && time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
	}
	w.mu.Lock()
	for i := range w.records {
		w.records[i].partition = partitions[w.records[i].text]
	}
	w.mu.Unlock()
	compare(t, w, all, n)
}
