package edgetest

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"time"
)

// OverHTTP2 makes all streams of an edge share one connection over HTTP/2. It needs overTLS.
var OverHTTP2 bool

// Muxed sends a request over the shared connection, and returns the answer as a stream.
func (e *Edge) Muxed(request string) *EventSource {
	e.T.Helper()
	if e.Mux == nil {
		e.Mux = &http.Transport{
			TLSClientConfig: e.TLS, ForceAttemptHTTP2: true, DisableCompression: true,
			HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10, MaxReceiveBufferPerConnection: 2 << 20},
		}
		e.T.Cleanup(e.Mux.CloseIdleConnections)
	}
	req, err := http.ReadRequest(bufio.NewReader(strings.NewReader(request)))
	if err != nil {
		e.T.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	req = req.WithContext(ctx)
	req.URL.Scheme, req.URL.Host, req.RequestURI = "https", e.Addr, ""
	resp, err := e.Mux.RoundTrip(req)
	if err != nil {
		cancel()
		e.T.Fatalf("%.60q: %v", request, err)
	}
	if resp.ProtoMajor != 2 {
		e.T.Errorf("%.60q: answered over %s", request, resp.Proto)
	}
	e.T.Cleanup(cancel)
	return &EventSource{T: e.T, Conn: &bodyConn{body: resp.Body, cancel: cancel}, Body: bufio.NewReader(resp.Body), Status: resp.StatusCode, Header: resp.Header}
}

// bodyConn implements the methods of a connection that an EventSource uses.
type bodyConn struct {
	net.Conn
	body   io.Closer
	cancel context.CancelFunc
	timer  *time.Timer
}

func (c *bodyConn) SetReadDeadline(t time.Time) error {
	if c.timer != nil {
		c.timer.Stop()
	}
	c.timer = time.AfterFunc(time.Until(t), c.cancel)
	return nil
}

func (c *bodyConn) Close() error {
	if c.timer != nil {
		c.timer.Stop()
	}
	c.cancel()
	return c.body.Close()
}
