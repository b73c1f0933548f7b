package wsedge_test

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
	"github.com/tidewire/tidewire/wsedge/limits"
)

// A load balancer gets an answer on a connection that it has kept for its usual longest time. After
// an even longer time the connection is closed.
func TestIdleConnectionsOutliveLoadBalancers(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		e := edgetest.New(t, cache.Config{}, nil)
		conn := e.Connect()
		defer conn.Close()
		r := bufio.NewReader(conn)
		for _, idle := range []time.Duration{0, time.Minute, 10 * time.Minute, time.Hour, 4000 * time.Second} { // AWS, Google, Envoy, AWS at most
			time.Sleep(idle + time.Second)
			if _, err := fmt.Fprint(conn, "GET /history/one/k HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
				t.Fatalf("after %v: %v", idle, err)
			}
			resp, err := http.ReadResponse(r, nil)
			if err != nil || resp.StatusCode != 200 {
				t.Fatalf("after %v: %v %+v", idle, err, resp)
			}
			if _, err := io.Copy(io.Discard, resp.Body); err != nil {
				t.Fatal(err)
			}
		}
		begun := time.Now()
		if _, err := r.ReadByte(); err == nil || time.Since(begun) != limits.DefaultIdleTimeout {
			t.Errorf("closed after %v: %v", time.Since(begun), err)
		}
	})
}
