package wsedge_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
	"github.com/tidewire/tidewire/wsedge/limits"
)

// inHTTP2 runs a test whose streams share a connection.
func inHTTP2(t *testing.T, test func(*testing.T)) {
	edgetest.OverTLS, edgetest.OverHTTP2 = true, true
	defer func() { edgetest.OverTLS, edgetest.OverHTTP2 = false, false }()
	test(t)
}

// Streams that share a connection behave like streams with a connection each.
func TestStreamsOverHTTP2(t *testing.T) {
	for name, test := range map[string]func(*testing.T){
		"Stream": TestStream, "Refused": TestStreamRefused, "KeepsItsLines": TestStreamKeepsItsLines, "Drain": TestStreamDrain,
		"SlowReader": TestStreamSlowReader, "CutAndResume": TestStreamCutAndResume, "GapsAndTopicGone": TestStreamGapsAndTopicGone,
		"Together": streamsTogether, "Limits": streamsAreConnections, "Revoked": streamsAreRevoked, "Unread": drainsWhatIsNotRead,
	} {
		t.Run(name, func(t *testing.T) { inHTTP2(t, test) })
	}
}

// The streams of many tabs, and other requests of their pages, share one connection.
func streamsTogether(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, nil)
	var tabs []*edgetest.EventSource
	for range 30 {
		s := e.Source("", "subject", "/one/k")
		s.Want("subbed")
		s.Want("live")
		tabs = append(tabs, s)
	}
	e.Node.Put("one", 0, []byte("k"), edgetest.Value(1))
	for _, s := range tabs {
		s.Want("msg")
	}
	if s := e.Muxed("GET /history?subject=/one/k HTTP/1.1\r\nHost: x\r\n\r\n"); s.Status != 200 {
		t.Errorf("a history on the same connection: %d", s.Status)
	}
	if s := e.Muxed("POST /publish?subject=/one/k HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\n1"); s.Status != 200 {
		t.Errorf("a publish on the same connection: %d", s.Status)
	}
	// A WebSocket gets a connection of its own over HTTP/1.1, even if its client prefers HTTP/2.
	ws, _, err := websocket.Dial(t.Context(), e.URL("ws", "/ws"), &websocket.DialOptions{HTTPClient: &http.Client{Transport: &http.Transport{TLSClientConfig: e.TLS, ForceAttemptHTTP2: true}}})
	if err != nil {
		t.Fatal(err)
	}
	defer ws.CloseNow()
	if n := e.Server.Parts().Door.Connections(); n != 1+30+1 {
		t.Errorf("%d connections are counted", n)
	}
	for _, s := range tabs {
		s.Conn.Close()
	}
	edgetest.Until(t, "the slots to be free again", func() bool { return e.Server.Parts().Door.Connections() == 2 && e.Server.Stats().Connections == 1 })
}

// Each stream counts as a connection, in all and of its address.
func streamsAreConnections(t *testing.T) {
	for _, limit := range []func(*limits.Limits){
		func(l *limits.Limits) { l.Connections, l.ConnectionsPerAddress = 3, -1 }, func(l *limits.Limits) { l.ConnectionsPerAddress = 3 },
	} {
		e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { limit(&c.Limits) })
		for range 3 { // each time the slots are free again
			first, second := e.Source("", "subject", "/one/k"), e.Source("", "subject", "/one/k")
			first.Want("subbed")
			second.Want("subbed")
			s := e.Source("", "subject", "/one/k")
			if bye := s.Want("bye"); bye.Reason != "limit" || bye.RetryMS == 0 {
				t.Errorf("the third stream: %d %s", s.Status, bye.Raw)
			}
			first.Conn.Close()
			second.Conn.Close()
			edgetest.Until(t, "the slots to be free again", func() bool { return e.Server.Parts().Door.Connections() == 1 })
		}
	}
}

// Revoking a token ends its stream, even in the middle of a record that the client does not read.
// Other streams continue.
func streamsAreRevoked(t *testing.T) {
	e, a := edgetest.NewWithAuth(t, cache.Config{}, nil)
	a.Give(t, "bad", "mallory", 0, "/one/*")
	a.Give(t, "good", "alice", 0, "/one/*")
	ask := func(token string) *edgetest.EventSource {
		s := e.Muxed("GET /sse?subject=/one/* HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer " + token + "\r\n\r\n")
		s.Want("subbed")
		s.Want("live")
		return s
	}
	bad, good := ask("bad"), ask("good")
	big := []byte(fmt.Sprintf(`"%s"`, strings.Repeat("x", 512<<10)))
	e.Node.Put("one", 0, []byte("k"), big)
	good.Want("msg")
	edgetest.Until(t, "the stream that is not read to be blocked", func() bool { return e.Server.Stats().Blocked == 1 })
	e.Server.EndSessions(func(id *auth.Identity) bool { return id.Subject == "mallory" })
	edgetest.Until(t, "the stream to end", func() bool { return e.Server.Stats().Connections == 1 })
	if rest, err := io.ReadAll(bad.Body); err == nil || len(rest) >= len(big) {
		t.Errorf("%d bytes came, and then %v", len(rest), err)
	}
	e.Node.Put("one", 0, []byte("k"), edgetest.Value(2))
	good.Want("msg")
}

// A client that does not read its stream does not delay a drain.
func drainsWhatIsNotRead(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.CloseTimeout = 100 * time.Millisecond })
	s := e.Source("", "subject", "/one/*")
	s.Want("subbed")
	s.Want("live")
	e.Node.Put("one", 0, []byte("k"), []byte(`"`+strings.Repeat("x", 512<<10)+`"`))
	edgetest.Until(t, "the stream to be blocked", func() bool { return e.Server.Stats().Blocked == 1 })
	ctx, cancel := context.WithTimeout(t.Context(), edgetest.WaitTime)
	defer cancel()
	if err := e.Server.Drain(ctx); err != nil {
		t.Errorf("drain: %v", err)
	}
}

// Some clients offer HTTP/2 but speak HTTP/1.1, because they share a TLS configuration with clients
// that do speak HTTP/2. They are served. So are older clients that speak HTTP/2 with a cipher that
// its specification advises against.
func TestOffersHTTP2AndSpeaksAnother(t *testing.T) {
	e := secureEdge(t, nil)
	shared := e.TLS.Clone()
	shared.NextProtos = []string{"h2", "http/1.1"}
	for request, want := range map[string]int{
		"GET /ws HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n": 101,
		"GET /sse?subject=/one/k HTTP/1.1\r\nHost: x\r\n\r\n": 200,
		"GET /history/one/k HTTP/1.0\r\n\r\n":                 200,
	} {
		conn, err := tls.Dial("tcp", e.Addr, shared)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(edgetest.WaitTime))
		if _, err := io.WriteString(conn, request); err != nil {
			t.Fatal(err)
		}
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil || resp.StatusCode != want || conn.ConnectionState().NegotiatedProtocol != "h2" {
			t.Errorf("%.20q: %v %+v", request, err, resp)
		}
	}
	old := e.TLS.Clone()
	old.MaxVersion, old.CipherSuites = tls.VersionTLS12, []uint16{tls.TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA, tls.TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA}
	tr := &http.Transport{TLSClientConfig: old, ForceAttemptHTTP2: true}
	defer tr.CloseIdleConnections()
	resp, err := (&http.Client{Transport: tr, Timeout: edgetest.WaitTime}).Get("https://" + e.Addr + "/history/one/k")
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if resp.StatusCode != 200 || resp.ProtoMajor != 2 {
		t.Errorf("with an old cipher: %+v", resp)
	}
}

// A client that requests a WebSocket over HTTP/2, as curl does by default, gets an error that says
// what to do, and a page can read it.
func TestWebSocketOverHTTP2(t *testing.T) {
	e := secureEdge(t, nil)
	s := e.Muxed("GET /ws HTTP/1.1\r\nHost: x\r\nOrigin: https://x\r\n\r\n")
	if m := s.Refusal(); s.Status != 426 || !strings.Contains(m.Message, "--http1.1") || s.Header.Get("Access-Control-Allow-Origin") != "https://x" {
		t.Errorf("%d %v %s", s.Status, s.Header, m.Message)
	}
}

// A stream may end before its first byte, because the node is closing or keeps too much for its
// clients. Then the client must get no answer at all. By default net/http would send an empty one
// with status 200, after which an EventSource never reconnects.
func TestStreamOverHTTP2BeforeItsFirstByte(t *testing.T) {
	for name, end := range map[string]func(*edgetest.Edge){
		"full":   func(e *edgetest.Edge) { e.Server.Parts().Limits.Held.Add(1 << 40) },
		"closes": func(e *edgetest.Edge) { e.Server.Parts().Crew.Close() }, // the first step of Server.Close
	} {
		t.Run(name, func(t *testing.T) {
			e := secureEdge(t, nil)
			e.Node.Put("one", 0, []byte("k"), []byte(`"`+strings.Repeat("x", 100<<10)+`"`))
			if s := e.Muxed("GET /history?subject=/one/none HTTP/1.1\r\nHost: x\r\n\r\n"); s.Status != 200 {
				t.Fatal(s.Status)
			}
			end(e)
			req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+e.Addr+"/sse?subject=/one/k&history=1", nil)
			if err != nil {
				t.Fatal(err)
			}
			if resp, err := e.Mux.RoundTrip(req); err == nil {
				resp.Body.Close()
				t.Errorf("%d %v", resp.StatusCode, resp.Header)
			}
		})
	}
}

// stoppable is a client's connection that can stop reading.
type stoppable struct {
	net.Conn
	stop atomic.Bool
	done <-chan struct{}
}

func (c *stoppable) Read(p []byte) (int, error) {
	if c.stop.Load() {
		<-c.done
	}
	return c.Conn.Read(p)
}

// A client reads nothing of its connection, but still sends, so that it seems alive. The node
// closes the connection, and so frees the memory of its streams.
func TestHTTP2ConnectionThatNobodyReads(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		inHTTP2(t, testNobodyReads)
	})
}

func testNobodyReads(t *testing.T) {
	e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) { c.Heartbeat, c.SendBuffer = time.Second, 16<<10 })
	var conn *stoppable
	e.Mux = &http.Transport{TLSClientConfig: e.TLS, ForceAttemptHTTP2: true, DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
		if conn != nil {
			return nil, net.ErrClosed // only the first connection is allowed
		}
		c, err := simnet.DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		conn = &stoppable{Conn: c, done: t.Context().Done()}
		return conn, nil
	}}
	defer e.Mux.CloseIdleConnections()
	for range 5 {
		s := e.Source("", "subject", "/one/k")
		s.Want("subbed")
		s.Want("live")
	}
	conn.stop.Store(true)
	for range 10 {
		e.Node.Put("one", 0, []byte("k"), []byte(`"`+strings.Repeat("x", 200<<10)+`"`))
	}
	edgetest.Until(t, "the connection to be closed", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+e.Addr+"/history/one/none", nil)
		if err != nil {
			t.Fatal(err)
		}
		if resp, err := e.Mux.RoundTrip(req); err == nil {
			resp.Body.Close()
		}
		return e.Server.Parts().Door.Connections() == 0 && e.Server.Stats().Connections == 0
	})
}
