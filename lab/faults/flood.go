package faults

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/internal/mono"
)

// flood is a client that publishes as fast as possible to any node, without waiting for answers.
// Its publishes have no message id, and it does not repeat those that are lost with a connection.
type flood struct {
	addrs []string
	topic string
	name  string

	sent, acked, refused, connections atomic.Int64
}

// floodKeys is the number of keys in a flood. Publishes to the same key are written one after the
// other, so with few keys the flood would be slow.
const floodKeys = 64

// run publishes until ctx ends.
func (f *flood) run(ctx context.Context) {
	n := 0
	for at := 0; ctx.Err() == nil; at++ {
		c, _, err := websocket.Dial(ctx, "ws://"+f.addrs[at%len(f.addrs)]+"/ws", nil)
		if err != nil {
			_ = mono.Sleep(ctx, 50*time.Millisecond)
			continue
		}
		f.connections.Add(1)
		c.SetReadLimit(1 << 20)
		var answers sync.WaitGroup
		answers.Go(func() { f.listen(ctx, c) })
		for err == nil {
			n++
			op := fmt.Appendf(nil, `{"op":"pub","id":%d,"subject":"/%s/flood%d","data":{"flood":%q,"n":%d}}`, n, f.topic, n%floodKeys, f.name, n)
			if err = c.Write(ctx, websocket.MessageText, op); err == nil {
				f.sent.Add(1)
			}
		}
		_ = c.CloseNow()
		answers.Wait()
	}
}

// listen counts answers, and closes the connection when it cannot read any more.
func (f *flood) listen(ctx context.Context, c *websocket.Conn) {
	for {
		_, b, err := c.Read(ctx)
		switch {
		case err != nil || bytes.Contains(b, []byte(`"op":"bye"`)):
			_ = c.CloseNow()
			return
		case bytes.Contains(b, []byte(`"op":"acked"`)):
			f.acked.Add(1)
		case bytes.Contains(b, []byte(`"op":"error"`)):
			f.refused.Add(1)
		}
	}
}

// floodWhile runs a step while clients flood the nodes, and notes how many publishes they sent.
func floodWhile(clients int, then step) step {
	return func(ctx context.Context, r *Rig) error {
		addrs, err := r.Nodes.Clients(0)
		if err != nil {
			return err
		}
		flooding, stop := context.WithCancel(ctx)
		var all sync.WaitGroup
		var floods []*flood
		for i := range clients {
			f := &flood{addrs: append(addrs[i%len(addrs):len(addrs):len(addrs)], addrs[:i%len(addrs)]...), topic: r.Topic, name: fmt.Sprintf("f%d", i)}
			floods = append(floods, f)
			all.Go(func() { f.run(flooding) })
		}
		begun := time.Now()
		err = then(ctx, r)
		stop()
		all.Wait()
		took := time.Since(begun).Seconds()
		for _, f := range floods {
			acked := f.acked.Load()
			r.Note("%s sent %d, of which %d were acknowledged and %d refused: %.0f/s, over %d connections", f.name, f.sent.Load(), acked, f.refused.Load(), float64(acked)/took, f.connections.Load())
			r.figures = append(r.figures, Figure{
				Name:   "publishes a second of " + f.name,
				Value:  fmt.Sprintf("%.0f", float64(acked)/took),
				Target: fmt.Sprintf("at least %d, or it is no flood", leastFlood),
				Missed: float64(acked)/took < leastFlood,
			})
			if acked == 0 && err == nil {
				err = fmt.Errorf("%s had no publish acknowledged in %.0f s", f.name, took)
			}
		}
		return err
	}
}

// leastFlood is the target for the publishes per second of a flood. A busy machine may miss it.
const leastFlood = 100
