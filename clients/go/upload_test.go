package tidewire_test

import (
	"context"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	tidewire "github.com/tidewire/tidewire/clients/go"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
)

func TestPingsAreAnsweredDuringAnUpload(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		link := &simnet.SlowLink{UplinkRate: 50_000}
		dial := func(_ context.Context, _, addr string) (net.Conn, error) { return link.Dial(t.Context(), addr) }
		node := newScriptedNode(t, "n1")
		client, err := tidewire.New(tidewire.Config{Nodes: []string{node.URL}, HTTPClient: &http.Client{Transport: &http.Transport{DialContext: dial}}})
		must(err)
		defer client.Close()
		photo := strings.Repeat("x", 400_000)
		_, err = client.PublishAsync("/photos", tidewire.Message{Value: tidewire.Text(photo)})
		must(err)
		conn := <-node.Accepted
		must(conn.Send(t.Context(), `{"op":"welcome","version":1,"now":1}`))

		time.Sleep(time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		must(conn.WS.Ping(ctx))
		select {
		case got := <-conn.Ops:
			if got.Op.(map[string]any)["text"] != photo {
				t.Error("the value has changed")
			}
		case <-conn.Closed:
			t.Error("the client has closed the connection")
		}
	})
}
