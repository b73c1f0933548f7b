package tidewire_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/coder/websocket"
	"github.com/coder/websocket/wsjson"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/clients/go/tidewiretest"
)

// An application that keeps a map must lose its rows with the permission, and learn why.
func TestRefusedComesAfterTheRowsAreGone(t *testing.T) {
	cluster := &tidewiretest.Cluster{}
	client := start(t, cluster, 1, nil)
	cluster.Append("/queue/1", 0, "a")
	sub := subscribe(t, client, "/queue/*", tidewire.SubOptions{State: true, KeepAsking: true})
	next[*tidewire.Record](t, sub)
	next[*tidewire.Live](t, sub)
	cluster.Node(0).Send(`{"op":"unsubbed","subject":"/queue/*","reason":"forbidden"}`)
	if r := next[*tidewire.Record](t, sub); !r.Null || r.Subject != "/queue/1" {
		t.Errorf("got %+v, want a null", r)
	}
	if _, ok := errors.AsType[*tidewire.UnsubscribedError](next[*tidewire.Refused](t, sub).Err); !ok {
		t.Error("Refused does not say that the node has ended the subscription")
	}
}

// Each round of refusals needs a fresh token, and one serves all lists.
func TestRefusedListsShareTokens(t *testing.T) {
	const lists, rounds = 60, 3
	var calls, subs atomic.Int64
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ws, err := websocket.Accept(w, r, &websocket.AcceptOptions{Subprotocols: []string{tidewire.Subprotocol}})
		if err != nil {
			return
		}
		defer ws.CloseNow()
		answer := map[string]any{"op": "welcome", "version": 1, "now": 1}
		for wsjson.Write(r.Context(), ws, answer) == nil {
			var op map[string]any
			if wsjson.Read(r.Context(), ws, &op) != nil {
				return
			}
			answer = map[string]any{"op": "authed", "id": op["id"]}
			if op["op"] == "sub" {
				subs.Add(1)
				answer["op"], answer["code"] = "error", "forbidden"
			}
		}
	}))
	defer node.Close()
	client, err := tidewire.New(tidewire.Config{Nodes: []string{node.URL}, TokenSource: func(context.Context) (string, error) {
		return fmt.Sprint("t", calls.Add(1)), nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	for i := range lists {
		subscribe(t, client, fmt.Sprint("/queue/", i, "/*"), tidewire.SubOptions{State: true, KeepAsking: true})
	}
	eventually(t, "three rounds", func() bool { return subs.Load() >= lists*rounds })
	if got := calls.Load(); got < rounds || got > 4*rounds {
		t.Errorf("%d rounds have cost %d tokens", rounds, got)
	}
}
