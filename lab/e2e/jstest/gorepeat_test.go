package jstest

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/kafkaio/kafkatest"
)

// The answer to a publish is lost, and the Go client repeats it only after the partition has forgotten its
// message id. Without the time of the first attempt it was written twice.
func TestGoLateRepeat(t *testing.T) {
	kafka := kafkatest.Fake(t, kfake.SeedTopics(1, "chat"))
	nodes := startNodes(t, kafka.Brokers(), "chat", "chat")
	ctx, cancel := context.WithTimeout(t.Context(), waitTime)
	defer cancel()
	var isLost atomic.Bool
	lost, back := make(chan struct{}), make(chan struct{})
	lose := func() bool {
		if isLost.Swap(true) {
			return false
		}
		close(lost)
		select {
		case <-back:
		case <-ctx.Done():
		}
		return true
	}
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := (&net.Dialer{}).DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return ackLoser{conn, lose}, nil
	}
	late := goClient(t, tidewire.Config{Nodes: nodes, HTTPClient: &http.Client{Transport: &http.Transport{DialContext: dial}}})
	pending, err := late.PublishAsync("/chat/late", tidewire.Message{Value: tidewire.Text("once")})
	if err != nil {
		t.Fatal(err)
	}
	select {
	case <-lost:
	case <-ctx.Done():
		t.Fatal("the publish got no answer")
	}
	for range 22 { // a connection may publish only so much at once
		other := goClient(t, tidewire.Config{Nodes: nodes})
		for range 50 {
			if _, err := other.Publish(ctx, "/chat/other", tidewire.Message{Value: tidewire.Text("x"), Ack: tidewire.AckReplicated}); err != nil {
				t.Fatal(err)
			}
		}
	}
	close(back)
	if acked, err := pending.Wait(ctx); err != nil || !acked.Duplicate || acked.Offset != 0 {
		t.Fatalf("the repeat is not known as the first record: %+v, %v", acked, err)
	}
}

// ackLoser breaks in place of an acknowledgement if lose says so.
type ackLoser struct {
	net.Conn
	lose func() bool
}

func (c ackLoser) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if bytes.Contains(b[:n], []byte(`"acked"`)) && c.lose() {
		return 0, io.ErrUnexpectedEOF
	}
	return n, err
}
