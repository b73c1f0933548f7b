package verify

import (
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/cmd/internal/rig"
)

// A node that is killed may stop at any byte of a frame. That is a break, but a whole frame with the same
// text is a breach of the protocol.
func TestConnectionThatEndsWithinAFrame(t *testing.T) {
	const text = 1
	payload := []byte(`{"op":"msg","text":"` + strings.Repeat("x", 600) + `"}`)
	whole := rig.AppendServerFrame(nil, text, payload)
	head := len(whole) - len(payload)
	for name, c := range map[string]struct {
		last     []byte
		isBreach bool
	}{
		"within the header":         {whole[:1], false},
		"after the header":          {whole[:head], false},
		"within the payload":        {whole[:head+100], false},
		"after a buffer's length":   {whole[:head+512], false},
		"after a whole, empty one":  {rig.AppendServerFrame(nil, text, nil), true},
		"after a whole, broken one": {rig.AppendServerFrame(nil, text, payload[:512]), true},
	} {
		t.Run(name, func(t *testing.T) {
			w := dialDyingNode(t, append(rig.AppendServerFrame(nil, text, []byte(`{"op":"welcome"}`)), c.last...))
			if _, err := w.next(t.Context()); err == nil || errors.As(err, new(*errFrame)) != c.isBreach {
				t.Errorf("got %v; a breach: want %v", err, c.isBreach)
			}
		})
	}
}

// dialDyingNode connects to a server that sends some bytes after its handshake, and then closes.
func dialDyingNode(t *testing.T, bytes []byte) *wire {
	t.Helper()
	hijacked := make(chan net.Conn, 1)
	node := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ws, err := websocket.Accept(w, r, nil)
		if err != nil {
			t.Error(err)
			return
		}
		defer ws.CloseNow()
		if _, err := (<-hijacked).Write(bytes); err != nil {
			t.Error(err)
		}
	}))
	node.Config.ConnState = func(c net.Conn, state http.ConnState) {
		if state == http.StateHijacked {
			hijacked <- c
		}
	}
	node.Start()
	t.Cleanup(node.Close)
	o := Options{Dial: new(net.Dialer).DialContext}
	w, err := o.dial(t.Context(), node.Listener.Addr().String(), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.close)
	return w
}
