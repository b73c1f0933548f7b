package verify

import (
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/coder/websocket"
)

// A node that is killed may stop at any byte of a frame. That is a break, but a whole frame with the same
// text is a breach of the protocol.
func TestConnectionThatEndsWithinAFrame(t *testing.T) {
	payload := []byte(`{"op":"msg","text":"` + strings.Repeat("x", 600) + `"}`)
	whole := textFrame(payload)
	head := len(whole) - len(payload)
	for name, c := range map[string]struct {
		last     []byte
		isBreach bool
	}{
		"within the header":         {whole[:1], false},
		"after the header":          {whole[:head], false},
		"within the payload":        {whole[:head+100], false},
		"after a buffer's length":   {whole[:head+512], false},
		"after a whole, empty one":  {textFrame(nil), true},
		"after a whole, broken one": {textFrame(payload[:512]), true},
	} {
		t.Run(name, func(t *testing.T) {
			w := dialDyingNode(t, c.last)
			if _, err := w.next(t.Context()); err == nil || errors.As(err, new(*errFrame)) != c.isBreach {
				t.Errorf("got %v; a breach: want %v", err, c.isBreach)
			}
		})
	}
}

// A node says how far it has read if the last records of a partition were not for the subscriber.
func TestRecorderTakesAt(t *testing.T) {
	for text, violations := range map[string]int{
		`{"op":"at","subject":"/t/*","at":[[0,7,200]]}`:      0,
		`{"op":"at","subject":"/t/*","at":[[0,7]]}`:          1,
		`{"op":"unknown","subject":"/t/*","at":[[0,7,200]]}`: 1,
	} {
		r := &recorder{d: &Driver{}, sub: Subscriber{Subject: "/t/*"}}
		err := r.converse(t.Context(), dialDyingNode(t, textFrame([]byte(text))), nil)
		if !errors.Is(err, errEnded) || len(r.sub.Events) != violations {
			t.Errorf("%s: %v after %+v; want %d violations", text, err, r.sub.Events, violations)
		}
	}
}

// dialDyingNode connects to a server that sends some bytes after its welcome, and then ends its side of the
// connection.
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
		c := (<-hijacked).(*net.TCPConn)
		_, err = c.Write(append(textFrame([]byte(`{"op":"welcome"}`)), bytes...))
		if err = errors.Join(err, c.CloseWrite()); err != nil {
			t.Error(err)
		}
		_, _ = io.Copy(io.Discard, c) // closing with unread bytes would reset the connection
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
