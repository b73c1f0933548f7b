package tcpproxy_test

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testutil/simnet"
	"github.com/tidewire/tidewire/internal/testutil/tcpproxy"
)

// The tests that use the proxy would still pass if a fault had no effect, so each fault is checked here.
func TestFaults(t *testing.T) {
	simnet.Bubble(t, func(t *testing.T) {
		server, err := simnet.Of(t).Process("server").Listen("tcp", ":0")
		if err != nil {
			t.Fatal(err)
		}
		defer server.Close()
		go func() {
			for {
				c, err := server.Accept()
				if err != nil {
					return
				}
				go func() {
					defer c.Close()
					_, _ = io.Copy(c, c)
				}()
			}
		}()
		p := tcpproxy.Start(t, tcpproxy.Config{To: server.Addr().String()})
		dial := func() net.Conn {
			t.Helper()
			c, err := simnet.DialContext(t.Context(), "tcp", p.Addr())
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = c.Close() })
			return c
		}
		want := func(c net.Conn, send, outcome string) {
			t.Helper()
			_, _ = io.WriteString(c, send)
			_ = c.SetReadDeadline(time.Now().Add(time.Second))
			b := make([]byte, 16)
			n, err := c.Read(b)
			got := string(b[:n])
			if netErr, ok := err.(net.Error); ok && netErr.Timeout() {
				got = "nothing"
			} else if err != nil {
				got = "closed"
			}
			if got != outcome {
				t.Fatalf("after sending %q: %s, want %s", send, got, outcome)
			}
		}

		c := dial()
		want(c, "a", "a")
		p.Pause()
		want(c, "b", "nothing")
		p.Resume()
		want(c, "", "b")

		p.Pause()
		want(c, "lost", "nothing")
		p.Disconnect()
		p.Resume()
		want(c, "", "closed")

		c = dial()
		want(c, "c", "c")
		if n := p.Connections(); n != 1 {
			t.Errorf("%d connections, want 1", n)
		}
		p.Refuse()
		want(c, "", "closed")
		if _, err := simnet.DialContext(t.Context(), "tcp", p.Addr()); err == nil {
			t.Error("a connection was accepted after Refuse")
		}
		p.Listen()
		want(dial(), "d", "d")
	})
}
