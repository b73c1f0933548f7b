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

// A slowUplink sends 50 KB a second.
type slowUplink struct {
	net.Conn
	closed <-chan struct{}
	cancel context.CancelFunc
}

func (c slowUplink) Close() error {
	c.cancel()
	return c.Conn.Close()
}

func (c slowUplink) Write(b []byte) (int, error) {
	select {
	case <-time.After(time.Duration(len(b)) * 20 * time.Microsecond):
	case <-c.closed:
	}
	return c.Conn.Write(b)
}

func TestPingsAreAnsweredDuringAnUpload(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := simnet.DialContext(ctx, network, addr)
			open, cancel := context.WithCancel(t.Context())
			return slowUplink{conn, open.Done(), cancel}, err
		}
		node := newScriptedNode(t, "n1")
		client, err := tidewire.New(tidewire.Config{Nodes: []string{node.URL}, HTTPClient: &http.Client{Transport: &http.Transport{DialContext: dial}}})
		must(err)
		defer client.Close()
		photo := strings.Repeat("x", 400_000)
		_, err = client.PublishAsync("/photos", tidewire.Message{Value: tidewire.Text(photo)})
		must(err)
		conn := <-node.Accepted
		must(conn.Send(t.Context(), `{"op":"welcome","version":1}`))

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
