package wsedge_test

import (
	"net/http"
	"net/netip"
	"testing"

	"github.com/coder/websocket"
	"github.com/rs/zerolog"

	"github.com/tidewire/tidewire/cache"
	"github.com/tidewire/tidewire/internal/testutil/printed"
	"github.com/tidewire/tidewire/wsedge"
	"github.com/tidewire/tidewire/wsedge/internal/edgetest"
)

// If a token comes unencrypted, in a header or in an auth, the node counts it, and now and then
// logs its client, but never the token.
func TestPlaintextTokensAreLogged(t *testing.T) {
	var log printed.Text
	e, a := edgetest.NewWithAuth(t, cache.Config{}, func(c *wsedge.Config) {
		c.Logger = zerolog.New(&log)
		c.Limits.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	})
	a.Give(t, "secret-token", "u", 0, "/one")
	for _, c := range []struct {
		what, proto string
		inHeader    bool
		want        int64
	}{
		{"a header over TLS", "https", true, 0},
		{"an auth over TLS", "https", false, 0},
		{"a header", "http", true, 1},
		{"an auth", "http", false, 2},
	} {
		opts := &websocket.DialOptions{HTTPHeader: http.Header{"X-Forwarded-For": {"192.0.2.1"}, "X-Forwarded-Proto": {c.proto}}}
		if c.inHeader {
			opts.HTTPHeader.Set("Authorization", "Bearer secret-token")
		}
		client := e.DialRaw(opts)
		client.Next() // welcome
		if !c.inHeader {
			client.Send(`{"op":"auth","token":"secret-token"}`)
			if m := client.Next(); m.Op != "authed" {
				t.Fatalf("%s: %s", c.what, m.Raw)
			}
		}
		if n := e.Server.Parts().API.PlaintextTokens.Count.Load(); n != c.want {
			t.Errorf("%s: counted %d, want %d", c.what, n, c.want)
		}
	}
	if log.Count("Use TLS between the proxy") != 1 || log.Count(`"client":"192.0.2.1"`) != 1 || log.Count("secret-token") != 0 {
		t.Errorf("the log: %s", &log)
	}
}
