package webhook

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/httpclient"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge/auth"
)

// crowdedService starts a service in virtual time that takes 300 ms for each answer. It returns the service's client,
// and how many questions have arrived.
func crowdedService(t *testing.T) (*Client, *atomic.Int32) {
	ln, err := simnet.Of(t).Process("service").Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	asked := new(atomic.Int32)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		asked.Add(1)
		time.Sleep(300 * time.Millisecond)
		_, _ = io.WriteString(w, `{"allow":true}`)
	})}
	go func() { _ = server.Serve(ln) }()
	c := New(Config{URL: &url.URL{Scheme: "http", Host: ln.Addr().String()}})
	c.http.Transport = httpclient.NewTransport(httpclient.Config{Dial: simnet.DialContext, MaxConnections: maxAsking})
	t.Cleanup(func() {
		c.Close()
		_ = server.Shutdown(context.Background())
	})
	return c, asked
}

// A crowd asks twice as fast as the service answers. The service still works only for answers that are used, and
// the permission of an earlier client is renewed without waiting behind the crowd.
func TestCrowdOfQuestions(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		c, asked := crowdedService(t)
		var crowd sync.WaitGroup
		var allowed atomic.Int32
		for i := range 2500 {
			crowd.Go(func() {
				if d, _ := c.Decide(t.Context(), auth.Question{User: fmt.Sprint("user", i)}); d.Allow {
					allowed.Add(1)
				}
			})
			time.Sleep(2300 * time.Microsecond)
		}
		began := time.Now()
		d, err := c.Decide(t.Context(), auth.Question{User: "earlier", Fresh: true})
		if took := time.Since(began); err != nil || !d.Allow || took > 700*time.Millisecond {
			t.Errorf("the renewal got %+v and %v after %v", d, err, took)
		}
		crowd.Wait()
		if n := allowed.Load(); n != asked.Load()-1 || n < 1200 || n == 2500 {
			t.Errorf("%d were allowed, of %d that the service was asked about", n, asked.Load()-1)
		}
	})
}
