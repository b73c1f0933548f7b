package httpclient

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/internal/testutil/tcpproxy"
)

const testTimeout = 2 * time.Second

// A service answers behind a NAT, in virtual time. A request's path says how long the answer takes.
type service struct {
	client      *http.Client
	url         string
	connections atomic.Int64 // This counts all that were ever opened.
	forgotten   atomic.Int64 // The NAT drops what clients send on the connections up to this number.
}

func startService(t *testing.T, protocol string) *service {
	s, ca := new(service), certtest.NewCA(t)
	listener, err := simnet.Of(t).Process("service").Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if (r.ProtoMajor == 2) != (protocol == "h2") {
			t.Errorf("a request has %s", r.Proto)
		}
		delay, _ := time.ParseDuration(r.URL.Path[1:])
		select {
		case <-time.After(delay):
		case <-r.Context().Done():
		}
	})}
	secure := tls.NewListener(listener, &tls.Config{Certificates: []tls.Certificate{ca.Pair(t, 1)}, NextProtos: []string{protocol}})
	go func() { _ = server.Serve(secure) }()
	t.Cleanup(func() { _ = server.Close() })
	s.url = "https://" + tcpproxy.Start(t, tcpproxy.Config{To: listener.Addr().String(), ToServer: s.forward}).Addr()
	roots := ca.Pool()
	transport := NewTransport(Config{Roots: func() *x509.CertPool { return roots }, MaxConnections: 64, Dial: simnet.DialContext, TLS: &tls.Config{ServerName: "127.0.0.1"}})
	s.client = &http.Client{Transport: transport, Timeout: testTimeout}
	return s
}

func (s *service) forward(dst io.Writer, src io.Reader) {
	number, buffer := s.connections.Add(1), make([]byte, 4096)
	for {
		n, err := src.Read(buffer)
		if err != nil {
			return
		}
		if number > s.forgotten.Load() {
			_, _ = dst.Write(buffer[:n])
		}
	}
}

func (s *service) answers(after time.Duration) bool {
	resp, err := s.client.Post(s.url+"/"+after.String(), "", nil)
	return err == nil && resp.Body.Close() == nil
}

// Without the eviction each idle HTTP/1.1 connection fails a request, and without pings HTTP/2 fails them all.
func TestDeadConnectionsAreReplaced(t *testing.T) {
	for protocol, mayFail := range map[string]int{"http/1.1": 1, "h2": 4} {
		simnet.Bubble(t, func(t *testing.T) {
			s := startService(t, protocol)
			var burst sync.WaitGroup
			for range 16 {
				burst.Go(func() { s.answers(time.Second) })
			}
			burst.Wait()
			s.forgotten.Store(s.connections.Load())
			failed := 0
			for range 20 {
				if !s.answers(0) {
					failed++
				}
			}
			if failed == 0 || failed > mayFail {
				t.Errorf("%s: %d requests have failed, want 1 to %d", protocol, failed, mayFail)
			}
		})
	}
}

func TestSlowServiceGetsFewNewConnections(t *testing.T) {
	// With HTTP/1.1 each of the ten slow requests uses up a connection, and one more is evicted.
	for protocol, want := range map[string]int64{"http/1.1": 12, "h2": 1} {
		simnet.Bubble(t, func(t *testing.T) {
			s := startService(t, protocol)
			var slow sync.WaitGroup
			for i := range 100 {
				if !s.answers(0) {
					t.Errorf("%s: a quick request has failed", protocol)
				}
				time.Sleep(time.Millisecond)
				if i < 10 {
					slow.Go(func() { s.answers(time.Minute) })
				}
				time.Sleep(150 * time.Millisecond)
			}
			slow.Wait()
			if got := s.connections.Load(); got != want {
				t.Errorf("%s: %d connections, want %d", protocol, got, want)
			}
		})
	}
}
