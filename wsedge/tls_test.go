package wsedge_test

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/bridge"
	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/certtest"
	"github.com/tidewire/tidewire/internal/testutil/race"
	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/auth"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
	"github.com/tidewire/tidewire/wsedge/socket"
)

// The tests of the protocol over plain connections pass over TLS too.
func TestOverTLS(t *testing.T) {
	edgetest.OverTLS = true
	defer func() { edgetest.OverTLS = false }()
	for name, test := range map[string]func(*testing.T){
		"Handshake": TestHandshake, "OpsWithTheHandshake": TestOpsWithTheHandshake, "BadInput": TestBadInput,
		"History": TestHistory, "Publish": TestPublish, "Heartbeats": TestHeartbeats, "Drain": TestDrain,
		"PingDuringBacklog":             TestPingDuringBacklog,
		"ReplaysOfOneSessionAreBounded": TestReplaysOfOneSessionAreBounded,
		"Stream":                        TestStream, "StreamRefused": TestStreamRefused, "StreamDrain": TestStreamDrain,
		"StreamSlowReader": TestStreamSlowReader, "StreamCutAndResume": TestStreamCutAndResume, "StreamAsALaterRequest": TestStreamAsALaterRequest,
	} {
		t.Run(name, test)
	}
	if !race.Enabled { // the race detector makes pools drop buffers, and encrypted bytes are in such a buffer
		t.Run("DeliveryAllocatesNothing", TestDeliveryAllocatesNothing)
	}
}

// secureEdge is an edge that speaks TLS.
func secureEdge(t testing.TB, change func(*wsedge.Config)) *edgetest.Edge {
	t.Helper()
	edgetest.OverTLS = true
	defer func() { edgetest.OverTLS = false }()
	return edgetest.New(t, cache.Config{}, change)
}

func onlySession(e *edgetest.Edge) (s *wsedge.Session) {
	e.T.Helper()
	edgetest.Until(e.T, "a session", func() bool {
		for _, s = range e.Server.AllSessions() {
			return true
		}
		return false
	})
	return s
}

// If a client stops reading, the node encrypts only one step more than the socket takes. The rest
// can be read from the cache later. The session's worker itself writes to the socket: another
// goroutine would need a copy.
func TestSealedIsBounded(t *testing.T) {
	e := secureEdge(t, func(c *wsedge.Config) { c.SendBuffer = 64 << 10 })
	c := e.DialByHand(64 << 10)
	c.Op(`{"op":"sub","subject":"/one/*"}`)
	edgetest.Until(t, "the subscription", func() bool { return e.Server.Stats().Subscriptions == 1 })
	s := onlySession(e)
	v := []byte(`"` + strings.Repeat("x", 30<<10) + `"`)
	const records = 100
	for range records {
		e.Node.Put("one", 0, []byte("k"), v)
	}
	edgetest.Until(t, "the socket to be full", func() bool { return s.Unsent().Sealed > 0 })
	if n := s.Unsent().Sealed; n > socket.SealedStep {
		t.Errorf("%d bytes are encrypted and not sent, want at most %d", n, socket.SealedStep)
	}
	for n := 0; n < records; {
		m, err := c.Message()
		if err != nil {
			t.Fatal(err)
		}
		if m.Op == "msg" {
			if n++; m.Pos[2] != uint64(n) {
				t.Fatalf("%d, want %d", m.Pos[2], n)
			}
		}
		if k := s.Unsent().Sealed; k > socket.SealedStep {
			t.Errorf("%d bytes are encrypted and not sent, want at most %d", k, socket.SealedStep)
		}
	}
}

// Old versions of TLS are refused, and the newest common one is used.
func TestTLSVersions(t *testing.T) {
	e := secureEdge(t, nil)
	for _, v := range []struct{ most, want uint16 }{{tls.VersionTLS11, 0}, {tls.VersionTLS12, tls.VersionTLS12}, {0, tls.VersionTLS13}} {
		cfg := e.TLS.Clone()
		cfg.MinVersion, cfg.MaxVersion, cfg.NextProtos = tls.VersionTLS10, v.most, []string{"h2", "http/1.1"}
		conn, err := tls.Dial("tcp", e.Addr, cfg)
		if v.want == 0 {
			if err == nil {
				t.Errorf("version %x was accepted", v.most)
			}
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		if st := conn.ConnectionState(); st.Version != v.want || st.NegotiatedProtocol != "h2" {
			t.Errorf("version %x, protocol %q", st.Version, st.NegotiatedProtocol)
		}
		conn.Close()
	}
	edgetest.Until(t, "the failure to be counted", func() bool { return e.Metric("tidewire_tls_handshakes_failed_total", "handshake") == 1 })
}

// A client that speaks plain HTTP to the port gets a complete error that says what is wrong, and is
// disconnected.
func TestPlainHTTPToATLSPort(t *testing.T) {
	e := secureEdge(t, nil)
	for _, request := range []string{
		"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
		"GET /ws HTTP/1.1\r\nHost: x\r\nA: " + strings.Repeat("a", 8000) + "\r\n\r\n",
		"POST /publish/one/k HTTP/1.1\r\nHost: x\r\nContent-Length: 3000\r\n\r\n" + strings.Repeat("a", 3000),
	} {
		conn, err := net.Dial("tcp", e.Addr)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprint(conn, request)
		_ = conn.SetDeadline(time.Now().Add(edgetest.WaitTime))
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatalf("%.20q: %v", request, err)
		}
		b, err := io.ReadAll(resp.Body)
		if err != nil || resp.StatusCode != http.StatusBadRequest || !strings.Contains(string(b), "https://") {
			t.Errorf("%.20q: %s %q %v", request, resp.Status, b, err)
		}
		if _, err := conn.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("%.20q: the connection ended with %v", request, err)
		}
		conn.Close()
	}
	if n := e.Metric("tidewire_tls_handshakes_failed_total", "plain_http"); n != 3 {
		t.Errorf("%v were counted", n)
	}
}

// Clients that begin a handshake and do not continue delay nobody, and are cut off after the time
// limit.
func TestStalledTLSHandshakes(t *testing.T) { simnet.Bubble(t, testStalledTLSHandshakes) }

func testStalledTLSHandshakes(t *testing.T) {
	e := secureEdge(t, func(c *wsedge.Config) { c.Limits.HandshakeTimeout = 3 * time.Second })
	var stalled []net.Conn
	for i := range 50 {
		conn := e.Plain()
		defer conn.Close()
		_, _ = conn.Write([]byte{22, 3, 1, 2, 0}[:i%6])
		stalled = append(stalled, conn)
	}
	c := e.Dial() // while all of them are there
	c.Send(`{"op":"ping"}`)
	c.Expect(`{"op":"pong"}`)
	for _, conn := range stalled {
		_ = conn.SetReadDeadline(time.Now().Add(edgetest.WaitTime))
		if _, err := conn.Read(make([]byte, 1)); err == nil || socket.IsTimeout(err) {
			t.Fatalf("a stalled handshake was not cut: %v", err)
		}
	}
	c.Send(`{"op":"ping"}`)
	c.Expect(`{"op":"pong"}`)
}

// After the certificate is replaced, new connections get the new one, and existing ones stay open.
func TestNewCertificate(t *testing.T) {
	var now atomic.Pointer[tls.Certificate]
	firstCA, secondCA := certtest.NewCA(t), certtest.NewCA(t)
	first, second := firstCA.Pair(t, 11), secondCA.Pair(t, 12)
	now.Store(&first)
	e := secureEdge(t, func(c *wsedge.Config) {
		c.TLS = &tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return now.Load(), nil }}
	})
	e.TLS = edgetest.Trusting(firstCA)
	before := e.Dial()
	now.Store(&second)
	if conn, err := tls.Dial("tcp", e.Addr, edgetest.Trusting(firstCA)); err == nil {
		conn.Close()
		t.Error("the old certificate is still in use")
	}
	e.TLS = edgetest.Trusting(secondCA)
	for _, c := range []*edgetest.Client{before, e.Dial()} {
		c.Send(`{"op":"ping"}`)
		c.Expect(`{"op":"pong"}`)
	}
}

// A stream over TLS ends with TLS's close message, which distinguishes an end from a cut.
func TestSealedStreamEnds(t *testing.T) {
	e := secureEdge(t, nil)
	plain, err := net.Dial("tcp", e.Addr)
	if err != nil {
		t.Fatal(err)
	}
	defer plain.Close()
	_ = plain.SetDeadline(time.Now().Add(edgetest.WaitTime))
	tap := &tapConn{Conn: plain}
	cfg := e.TLS.Clone()
	cfg.MaxVersion = tls.VersionTLS12 // which shows the types of its records
	conn := tls.Client(tap, cfg)
	fmt.Fprintf(conn, "GET /sse?subject=/one/* HTTP/1.1\r\nHost: x\r\n\r\n")
	r := bufio.NewReader(conn)
	for line := ""; !strings.Contains(line, "subbed"); {
		if line, err = r.ReadString('\n'); err != nil {
			t.Fatal(err)
		}
	}
	e.Server.SetNotServing("elsewhere")
	if rest, err := io.ReadAll(r); err != nil || !strings.Contains(string(rest), "bye") {
		t.Errorf("the stream ended with %v after %q", err, rest)
	}
	last := byte(0)
	for b := tap.read; len(b) >= 5; b = b[min(len(b), 5+int(b[3])<<8+int(b[4])):] {
		last = b[0]
	}
	if last != 21 {
		t.Errorf("the last record is of type %d, not an alert", last)
	}
}

// tapConn keeps what was read.
type tapConn struct {
	net.Conn
	read []byte
}

func (c *tapConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.read = append(c.read, p[:n]...)
	return n, err
}

// An ACME authority only needs the certificate: the node closes the connection after the handshake,
// and reads no request.
func TestACMEQuestion(t *testing.T) {
	e := secureEdge(t, func(c *wsedge.Config) { c.TLS.NextProtos = []string{"http/1.1", "acme-tls/1"} })
	cfg := e.TLS.Clone()
	cfg.NextProtos = []string{"acme-tls/1"}
	conn, err := tls.Dial("tcp", e.Addr, cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if p := conn.ConnectionState().NegotiatedProtocol; p != "acme-tls/1" {
		t.Errorf("protocol %q", p)
	}
	fmt.Fprint(conn, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
	_ = conn.SetReadDeadline(time.Now().Add(edgetest.WaitTime))
	if b, err := io.ReadAll(conn); len(b) > 0 || err != nil && socket.IsTimeout(err) {
		t.Errorf("%q, %v", b, err)
	}
	e.Dial() // other clients are still served
}

// A client may request TLS key updates again and again, and not read the answers. It is
// disconnected before these fill the memory.
func TestKeyUpdatesAreBounded(t *testing.T) {
	sock := &socket.Conn{Conn: discardConn{}}
	sock.Hold()
	n := 0
	for ; n < 1<<20; n++ {
		if _, err := sock.Write(make([]byte, 40)); err != nil {
			break
		}
	}
	if n == 0 || n*40 > socket.MaxSealed {
		t.Errorf("%d bytes were kept", n*40)
	}
}

type discardConn struct{ net.Conn }

// Encrypted bytes that the socket has not taken are not sent after the client has lost the right to
// them, neither by the worker nor with the bye at the end of the connection. A record is as long as
// what TLS encrypts in one step, so that no rest of it waits unencrypted.
func TestRightsLostOverTLS(t *testing.T) {
	for _, how := range []string{"renewed", "revoked"} {
		t.Run(how, func(t *testing.T) {
			edgetest.OverTLS = true
			defer func() { edgetest.OverTLS = false }()
			e, a := edgetest.NewWithAuth(t, cache.Config{}, func(c *wsedge.Config) {
				c.SendBuffer, c.CloseTimeout = 4<<10, 200*time.Millisecond
			})
			a.Give(t, "more", "alice", time.Hour, "/one/*", "/prices/*")
			a.Give(t, "less", "alice", time.Hour, "/prices/*")
			c := e.DialByHand(4 << 10)
			c.Op(`{"op":"auth","token":"more"}`)
			c.Op(`{"op":"sub","subject":"/one/*"}`)
			read := func(want string) {
				for op := ""; op != want; {
					m, err := c.Message()
					if err != nil {
						t.Fatal(err)
					}
					op = m.Op
				}
			}
			read("live")
			e.Node.Put("one", 0, []byte("k"), []byte("1"))
			read("msg")
			s := onlySession(e)
			value := []byte(`"` + strings.Repeat("x", socket.SealStep) + `"`)
			frame := e.Node.Encoder.AppendMsg(nil, bridge.TopicPartition{Topic: "one"}, bridge.Record{Timestamp: time.Now().UnixMilli(), Key: []byte("k"), Value: value},
				bridge.Position{Epoch: 1, Seqno: 2}, bridge.Position{Epoch: 1, Seqno: 1}, true)
			value = append(value[:len(value)-1-(len(frame)-socket.SealStep)], '"')
			for range 8 { // all of the same length, up to position 9
				e.Node.Put("one", 0, []byte("k"), value)
			}
			edgetest.Until(t, "the socket to be full", func() bool { return e.Server.Stats().Blocked > 0 && s.Unsent().Sealed > 0 })
			settled(t, e)
			if n := s.Unsent().Rest; n > 0 {
				t.Errorf("%d bytes are not encrypted", n)
			}
			if how == "renewed" {
				c.Op(`{"op":"auth","token":"less"}`)
			} else {
				e.Server.EndSessions(func(*auth.Identity) bool { return true })
			}
			lostAll(t, s)
			sealed := e.Server.Stats().Bytes
			if n := s.Unsent().Sealed; n > 0 {
				t.Errorf("%d bytes are still to be sent", n)
			}
			// The client reads again. It may not see the reset of its connection, because its
			// socket was full. So close it when the node has ended the session.
			var reading sync.WaitGroup
			var all []byte
			reading.Go(func() { all, _ = io.ReadAll(onlyReader{c.R}) })
			edgetest.Until(t, "the session to be gone", func() bool { return e.Server.Stats().Connections == 0 })
			c.Conn.Close()
			reading.Wait()
			if first := sealed % socket.SealStep; int64(len(all)) > sealed-first-socket.SealStep { // what was encrypted last must not come
				t.Errorf("%d bytes came of %d that were encrypted, %d of them read before", len(all), sealed, first)
			}
		})
	}
}
