package wsedge_test

import (
	"fmt"
	"io"
	"net/netip"
	"testing"

	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/printed"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// A proxy that uses the PROXY protocol although it should not, or does not although it should, is
// logged.
func TestProxyProtocolOnOneSide(t *testing.T) {
	for _, secure := range []bool{false, true} {
		for _, expected := range []bool{false, true} {
			t.Run(fmt.Sprintf("tls=%v expected=%v", secure, expected), func(t *testing.T) {
				edgetest.OverTLS = secure
				defer func() { edgetest.OverTLS = false }()
				var log printed.Text
				e := edgetest.New(t, cache.Config{}, func(c *wsedge.Config) {
					c.Logger = zerolog.New(&log)
					c.Limits.ProxyProtocol, c.Limits.TrustedProxies = expected, []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
				})
				for _, header := range []string{"PROXY TCP4 1.1.1.1 127.0.0.1 99 443\r\n", string(proxied("1.1.1.1", 99))} {
					if expected {
						header = ""
					}
					conn := e.Plain()
					if _, err := fmt.Fprint(conn, header+"GET /history/one/k HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
						t.Fatal(err)
					}
					_, _ = io.Copy(io.Discard, conn) // until it is closed
					conn.Close()
				}
				if n := e.Metric("tidewire_setup_refusals_total", "proxy_protocol"); n != 2 || log.Count("TIDEWIRE_PROXY_PROTOCOL") != 1 {
					t.Errorf("counted %v times: %s", n, &log)
				}
			})
		}
	}
}
